//! Appends from five mounts to one file, and reads of it. Every acknowledged record must be in the file once, an
//! unknown one at most once. Records must not be interleaved, and must be in the order of real time. Every read must
//! see a prefix of the final file with everything that had been acknowledged.

use super::{EPOCHS, out_of_order};
use crate::client::Worker;
use crate::common::random::Choose;
use crate::final_tree::FinalTree;
use crate::history::{Answer, Call, History, Op};
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;

const EPOCH_S: u64 = 10;

fn name(epoch: u64) -> String {
    format!("append/{epoch}")
}

pub fn prepare(root: &Path) -> io::Result<()> {
    (0..EPOCHS).try_for_each(|epoch| File::create(root.join(name(epoch))).map(drop))
}

pub fn run(worker: &mut Worker) {
    while worker.running() {
        let file = name(worker.epoch(EPOCH_S));
        let path = worker.own().join(&file);
        if worker.rng.percent(25) {
            worker.call(Call::ReadAll { file }, || {
                let bytes = std::fs::read(&path)?;
                Ok(Answer::Bytes(bytes.len() as u64, crc32c::crc32c(&bytes)))
            });
        } else {
            append(worker, &path, file);
        }
        worker.pause(60, 300);
    }
}

fn append(worker: &mut Worker, path: &Path, file: String) {
    let record = worker.unique().to_string();
    let Some(mut open) = worker.opened(&file, OpenOptions::new().append(true).open(path)) else { return };
    // Records of up to several pages, so that interleaving would show.
    let longest = if worker.rng.percent(10) { 20_000 } else { 200 };
    let fill = worker.rng.u64(..longest);
    let line = format!("{record} {}\n", "x".repeat(fill as usize));
    worker.call(Call::Append { file, record }, || match open.write(line.as_bytes())? {
        length if length == line.len() => Ok(Answer::Done),
        length => Err(io::Error::other(format!("{length} bytes of {} were appended", line.len()))),
    });
}

pub fn check(history: &History, final_tree: &FinalTree) -> Vec<String> {
    let mut files: BTreeMap<&str, Vec<&Op>> = BTreeMap::new();
    for op in history.of("append") {
        if let Call::Append { file, .. } | Call::ReadAll { file } = &op.call {
            files.entry(file).or_default().push(op);
        }
    }
    files.iter().flat_map(|(file, ops)| check_one(file, ops, final_tree)).collect()
}

fn check_one(file: &str, ops: &[&Op], final_tree: &FinalTree) -> Vec<String> {
    let Some(text) = final_tree.text(file) else { return vec![format!("{file} is missing at the end")] };
    let appends: BTreeMap<&str, &Op> = ops.iter().filter_map(|op| Some((record(op)?, *op))).collect();
    let mut wrong = Vec::new();
    // The offset at which each record ends.
    let (mut ends, mut order, mut at) = (BTreeMap::new(), Vec::new(), 0);
    for line in text.split_inclusive('\n') {
        at += line.len();
        let whole = line.strip_suffix('\n').and_then(|line| line.split_once(' '));
        match whole.filter(|(_, fill)| fill.bytes().all(|byte| byte == b'x')).map(|(record, _)| record) {
            Some(record) if appends.get(record).is_some_and(|op| !op.failed()) => {
                order.extend(appends.get(record));
                if ends.insert(record, at).is_some() {
                    wrong.push(format!("{file}: record {record} appears twice"));
                }
            }
            _ => wrong
                .push(format!("{file}: at byte {at} ends a line that no client appended: {:.60}", line.escape_debug())),
        }
    }
    for (record, op) in &appends {
        if op.answer().is_some() && !ends.contains_key(record) {
            wrong.push(format!("{file}: the acknowledged record {record} is lost"));
        }
    }
    if let Some((before, after)) = out_of_order(order) {
        wrong.push(format!("{file}: {after:?} ended before {before:?} began, but comes after it"));
    }
    let reads = ops.iter().filter_map(|op| stale(op, &text, &appends, &ends));
    wrong.extend(reads.map(|what| format!("{file}: {what}")));
    wrong
}

fn record(op: &Op) -> Option<&str> {
    match &op.call {
        Call::Append { record, .. } => Some(record),
        _ => None,
    }
}

/// The violation of a stale or wrong read.
fn stale(read: &Op, text: &str, appends: &BTreeMap<&str, &Op>, ends: &BTreeMap<&str, usize>) -> Option<String> {
    let Some(Answer::Bytes(length, sum)) = read.answer() else { return None };
    let seen = text.as_bytes().get(..*length as usize);
    if seen.map(crc32c::crc32c) != Some(*sum) {
        return Some(format!("a read by client {} saw {length} bytes that are not a prefix of it", read.client));
    }
    let missed = appends
        .iter()
        .find(|(record, op)| op.ended() < read.begin && ends.get(*record).is_some_and(|end| *end as u64 > *length));
    missed.map(|(record, _)| {
        format!("a read by client {} missed record {record}, which was acknowledged before", read.client)
    })
}
