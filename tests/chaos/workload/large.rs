//! Large files: written in one call, read through another mount, and compared again at the end.

use crate::client::Worker;
use crate::final_tree::FinalTree;
use crate::history::{Answer, Call, History, Op, Outcome};
use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::Write;
use std::path::Path;

/// How many files each client keeps.
const KEPT: usize = 3;
const BYTES_MIN: u64 = 300 << 10;
const BYTES_MAX: u64 = 2 << 20;

/// Bytes that depend on their position and on the seed.
pub fn pattern(bytes: u64, seed: u64) -> Vec<u8> {
    (0..bytes).map(|at| (at.wrapping_mul(31) ^ (at >> 9) ^ seed.wrapping_mul(57)) as u8).collect()
}

pub fn run(worker: &mut Worker) {
    let mut kept = VecDeque::new();
    while worker.running() {
        let seed = worker.unique();
        let (file, bytes) = (format!("large/{seed}"), worker.rng.u64(BYTES_MIN..=BYTES_MAX));
        let path = worker.own().join(&file);
        let content = pattern(bytes, seed);
        let stored = worker.call(Call::Store { file: file.clone(), bytes, seed }, || {
            let mut open = File::create(&path)?;
            open.write_all(&content)?;
            open.sync_all()?;
            Ok(Answer::Done)
        });
        if matches!(stored, Outcome::Ok(_)) {
            let there = worker.any().join(&file);
            read_back(worker, &there, &content);
            kept.push_back(file);
        }
        if kept.len() > KEPT
            && let Some(file) = kept.pop_front()
        {
            let path = worker.own().join(&file);
            worker.call(Call::Remove { file }, || std::fs::remove_file(&path).map(|()| Answer::Done));
        }
        worker.pause(1500, 4000);
    }
}

fn read_back(worker: &Worker, path: &Path, content: &[u8]) {
    worker.call(Call::Do { what: format!("read {}", path.display()) }, || {
        if std::fs::read(path)? != content {
            worker.violation(format!("{} does not have the content that was written", path.display()));
        }
        Ok(Answer::Done)
    });
}

pub fn check(history: &History, final_tree: &FinalTree) -> Vec<String> {
    let mut stored: BTreeMap<&str, &Op> = BTreeMap::new();
    for op in history.of("large") {
        match &op.call {
            Call::Store { file, .. } if op.answer().is_some() => drop(stored.insert(file, op)),
            // Removed, or possibly removed.
            Call::Remove { file } if !op.failed() => drop(stored.remove(file.as_str())),
            _ => {}
        }
    }
    let lost = stored.iter().filter(|(file, op)| match &op.call {
        Call::Store { bytes, seed, .. } => {
            final_tree.sum(file) != Some((*bytes, crc32c::crc32c(&pattern(*bytes, *seed))))
        }
        _ => false,
    });
    lost.map(|(file, op)| format!("{file} was acknowledged, but has other content: {op:?}")).collect()
}
