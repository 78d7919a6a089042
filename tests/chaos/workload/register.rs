//! Registers: files of sixteen digits that five mounts read, overwrite and compare-and-swap. The history of each file
//! must be linearizable; the checker does not use the log.

use super::EPOCHS;
use crate::client::Worker;
use crate::common::linearizability::register::{self, Input, Output, State};
use crate::common::linearizability::{self, Verdict};
use crate::common::xattr;
use crate::final_tree::FinalTree;
use crate::history::{Answer, Call, History, Op, Outcome};
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// How many files are used at the same time, and for how long.
const FILES: u64 = 3;
const EPOCH_S: u64 = 4;
/// When the search gives up.
const CONFIGURATIONS_MAX: usize = 3_000_000;

fn name(epoch: u64, number: u64) -> String {
    format!("register/{epoch}-{number}")
}

pub fn prepare(root: &Path) -> io::Result<()> {
    for epoch in 0..EPOCHS {
        for number in 0..FILES {
            std::fs::write(root.join(name(epoch, number)), spelled(0))?;
        }
    }
    Ok(())
}

pub fn spelled(value: u64) -> String {
    format!("{value:016x}")
}

pub fn run(worker: &mut Worker) {
    while worker.running() {
        let file = name(worker.epoch(EPOCH_S), worker.rng.u64(..FILES));
        let path = worker.own().join(&file);
        match worker.rng.u64(..10) {
            0..5 => drop(read(worker, &path, file)),
            5..8 => write(worker, &path, file),
            _ => swap(worker, &path, file),
        }
        worker.pause(20, 120);
    }
}

fn write(worker: &mut Worker, path: &Path, file: String) {
    let value = worker.unique();
    // Open the file first, because an error then certainly had no effect.
    let Some(open) = worker.opened(&file, OpenOptions::new().write(true).open(path)) else { return };
    worker.call(Call::Write { file, value }, || {
        open.write_all_at(spelled(value).as_bytes(), 0)?;
        Ok(Answer::Done)
    });
}

/// The value, and its version if that did not change during the read.
fn read(worker: &mut Worker, path: &Path, file: String) -> Option<(u64, u64)> {
    let outcome = worker.call(Call::Read { file }, || {
        let before = xattr::version(path)?;
        let mut text = [0; 16];
        File::open(path)?.read_exact_at(&mut text, 0)?;
        let value = std::str::from_utf8(&text).ok().and_then(|text| u64::from_str_radix(text, 16).ok());
        let value = value.ok_or_else(|| io::Error::other(format!("not a number: {}", text.escape_ascii())))?;
        Ok(Answer::Value(value, (xattr::version(path)? == before).then_some(before)))
    });
    match outcome {
        Outcome::Ok(Answer::Value(value, Some(version))) => Some((value, version)),
        _ => None,
    }
}

fn swap(worker: &mut Worker, path: &Path, file: String) {
    let Some((_, expected)) = read(worker, path, file.clone()) else { return };
    let value = worker.unique();
    worker.call(Call::Cas { file, expected, value }, || match xattr::cas(path, expected, &spelled(value)) {
        Ok(()) => Ok(Answer::Done),
        Err(Errno::BUSY) => Ok(Answer::Refused),
        Err(error) => Err(error.into()),
    });
}

pub fn check(history: &History, final_tree: &FinalTree) -> Vec<String> {
    let mut files: BTreeMap<&str, Vec<&Op>> = BTreeMap::new();
    for op in history.of("register") {
        if let Call::Read { file } | Call::Write { file, .. } | Call::Cas { file, .. } = &op.call {
            files.entry(file).or_default().push(op);
        }
    }
    files.iter().filter_map(|(file, ops)| check_one(file, ops, final_tree)).collect()
}

fn check_one(file: &str, ops: &[&Op], final_tree: &FinalTree) -> Option<String> {
    let mut calls: Vec<linearizability::Call<Input, Output>> = ops.iter().filter_map(|op| call(op)).collect();
    let Some(last) = final_tree.text(file).and_then(|text| u64::from_str_radix(&text, 16).ok()) else {
        return Some(format!("{file}: its final content is not a number"));
    };
    let after = ops.iter().filter_map(|op| op.end).max().unwrap_or_default() + 1;
    let end = Some((u64::MAX, Output::Value(last, None)));
    calls.push(linearizability::Call { client: 0, begin: after.max(final_tree.at), input: Input::Read, end });
    let initial = State { value: 0, version: None, at_least: 0 };
    match register::check(initial, &calls, CONFIGURATIONS_MAX) {
        Verdict::Linearizable => None,
        Verdict::Violated(why) => Some(format!("{file} is not linearizable: {why}")),
        Verdict::Undecided(after) => {
            Some(format!("{file}: {} calls, undecided after {after} configurations: void", calls.len()))
        }
    }
}

/// `None` if the call cannot matter.
fn call(op: &Op) -> Option<linearizability::Call<Input, Output>> {
    let (input, output) = match (&op.call, &op.outcome) {
        (_, Outcome::Failed(_)) | (Call::Read { .. }, Outcome::Unknown(_)) => return None,
        (Call::Read { .. }, Outcome::Ok(Answer::Value(value, version))) => {
            (Input::Read, Some(Output::Value(*value, *version)))
        }
        (Call::Write { value, .. }, outcome) => (Input::Write(*value), answered(outcome)),
        (Call::Cas { expected, value, .. }, Outcome::Ok(Answer::Refused)) => {
            (Input::Cas { expected: *expected, new: *value }, Some(Output::Mismatch(None)))
        }
        (Call::Cas { expected, value, .. }, outcome) => {
            (Input::Cas { expected: *expected, new: *value }, answered(outcome))
        }
        _ => return None,
    };
    let end = output.map(|output| (op.ended(), output));
    Some(linearizability::Call { client: op.client, begin: op.begin, input, end })
}

fn answered(outcome: &Outcome) -> Option<Output> {
    matches!(outcome, Outcome::Ok(_)).then_some(Output::Written(None))
}
