//! Random operations on one file through two mounts, compared with an array of bytes.
//!
//! Like fsx (Apple, 1991), but each operation uses a random side, and the other side must show the result at once.
//! Mappings follow their own rule: a side reads the attributes before it maps the file, and syncs what it has stored
//! before another side reads it. `KEELFS_SEED` and `KEELFS_POSIX_OPERATIONS` repeat or lengthen a run. A failure prints
//! both, and the last operations.

use crate::common::kernel::SHARED_MAPPINGS;
use crate::common::random::{self, Rng};
use crate::common::system::{Map, allocate};
use crate::common::{rounds, skip};
use crate::fixture::{Fixture, content, difference};
use rustix::fs::copy_file_range;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::{Debug, Formatter};
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

/// Largest file, in bytes. It is small, so that operations overlap.
const FILE_MAX: usize = 256 << 10;
/// Longest operation, in bytes.
const LENGTH_MAX: usize = 32 << 10;
/// How many operations a failure prints.
const SHOWN: usize = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Write,
    Append,
    Read,
    Truncate,
    Extend,
    Reserve,
    Punch,
    Zero,
    ZeroKeepingSize,
    Copy,
    MapRead,
    MapWrite,
    Reopen,
}

/// The relative frequency of each kind.
const WEIGHTS: [(Kind, u64); 13] = [
    (Kind::Write, 20),
    (Kind::Append, 8),
    (Kind::Read, 15),
    (Kind::Truncate, 8),
    (Kind::Extend, 3),
    (Kind::Reserve, 2),
    (Kind::Punch, 6),
    (Kind::Zero, 4),
    (Kind::ZeroKeepingSize, 3),
    (Kind::Copy, 8),
    (Kind::MapRead, 10),
    (Kind::MapWrite, 10),
    (Kind::Reopen, 3),
];

struct Step {
    side: usize,
    kind: Kind,
    /// The bytes of the file, or for a truncation its new end.
    range: Range<usize>,
    /// The target of a copy.
    to: usize,
}

impl Debug for Step {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        let side = ["here", "there"][self.side];
        write!(f, "{:?} {side} {:?}", self.kind, self.range)?;
        if self.kind == Kind::Copy { write!(f, " to {}", self.to) } else { Ok(()) }
    }
}

impl Kind {
    fn random(rng: &mut Rng) -> Kind {
        let mut left = rng.u64(..WEIGHTS.iter().map(|(_, weight)| weight).sum::<u64>());
        for (kind, weight) in WEIGHTS {
            if left < weight {
                return kind;
            }
            left -= weight;
        }
        Kind::Read
    }
}

struct Exerciser {
    paths: [PathBuf; 2],
    /// For all operations except appends.
    files: [File; 2],
    appenders: [File; 2],
    model: Vec<u8>,
    rng: Rng,
    uses_mappings: bool,
    /// Operations that this file system does not support, and how often they were tried.
    unsupported: BTreeMap<Kind, usize>,
}

pub fn random_operations_agree_with_a_model(fixture: &Fixture) {
    let operations = rounds("KEELFS_POSIX_OPERATIONS", 2000);
    let seed = rounds("KEELFS_SEED", 1);
    fixture.note(format!("{operations} operations, KEELFS_SEED={seed}"));
    let mut exerciser = Exerciser::new(fixture, seed as u64);
    if let Some(reason) = fixture.lacks(SHARED_MAPPINGS) {
        skip(&reason);
        exerciser.uses_mappings = false;
    }
    let mut history: VecDeque<String> = VecDeque::new();
    for number in 0..operations {
        let step = exerciser.choose();
        history.push_back(format!("{number}: size {}, {step:?}", exerciser.model.len()));
        history.drain(..history.len().saturating_sub(SHOWN));
        if let Err(why) = exerciser.execute(&step).and_then(|()| exerciser.compare(number, operations)) {
            let shown = Vec::from(history).join("\n");
            panic!("KEELFS_SEED={seed}, operation {number} of {operations}: {why}\n{shown}");
        }
    }
    for (kind, times) in exerciser.unsupported {
        fixture.note(format!("{kind:?} is not supported and was skipped {times} times"));
    }
}

impl Exerciser {
    fn new(fixture: &Fixture, seed: u64) -> Exerciser {
        let (here, there) = fixture.both("file");
        File::create_new(&here).expect("a new file");
        let paths = [here, there];
        let files = paths.each_ref().map(|path| open(path, false));
        let appenders = paths.each_ref().map(|path| open(path, true));
        Exerciser {
            paths,
            files,
            appenders,
            model: Vec::new(),
            rng: Rng::with_seed(seed),
            uses_mappings: true,
            unsupported: BTreeMap::new(),
        }
    }

    fn choose(&mut self) -> Step {
        let rng = &mut self.rng;
        let (side, mut kind) = (rng.usize(..2), Kind::random(rng));
        let size = self.model.len();
        if size == 0 && matches!(kind, Kind::Read | Kind::Copy | Kind::MapRead | Kind::MapWrite) {
            kind = Kind::Write;
        }
        let length = rng.usize(1..=LENGTH_MAX);
        let within = matches!(kind, Kind::Copy | Kind::MapRead | Kind::MapWrite);
        let start = rng.usize(..if within { size } else { FILE_MAX - length });
        let mut range = start..start + length;
        if within {
            range.end = range.end.min(size);
        }
        let to = rng.usize(..FILE_MAX - range.len());
        Step { side, kind, range, to }
    }

    /// Execute a step on the file and on the model.
    fn execute(&mut self, step: &Step) -> Result<(), String> {
        let (file, range) = (&self.files[step.side], step.range.clone());
        let failed = |error: std::io::Error| format!("{step:?}: {error}");
        match step.kind {
            Kind::Write => {
                let bytes = random::bytes(&mut self.rng, range.len());
                file.write_all_at(&bytes, range.start as u64).map_err(failed)?;
                put(&mut self.model, range.start, &bytes);
            }
            Kind::Append => self.append(step)?,
            Kind::Read => return self.read(step),
            Kind::Truncate => {
                file.set_len(range.start as u64).map_err(failed)?;
                self.model.resize(range.start, 0);
            }
            Kind::Extend | Kind::Reserve | Kind::Punch | Kind::Zero | Kind::ZeroKeepingSize => self.allocate(step)?,
            Kind::Copy => self.copy(step)?,
            Kind::MapRead | Kind::MapWrite if !self.uses_mappings => {}
            Kind::MapRead => return self.map_read(step),
            Kind::MapWrite => self.map_write(step),
            Kind::Reopen => {
                self.files[step.side] = open(&self.paths[step.side], false);
                self.appenders[step.side] = open(&self.paths[step.side], true);
            }
        }
        Ok(())
    }

    fn append(&mut self, step: &Step) -> Result<(), String> {
        let space = FILE_MAX.saturating_sub(self.model.len());
        let bytes = random::bytes(&mut self.rng, step.range.len().min(space));
        self.appenders[step.side].write_all(&bytes).map_err(|error| format!("{step:?}: {error}"))?;
        self.model.extend_from_slice(&bytes);
        Ok(())
    }

    fn read(&self, step: &Step) -> Result<(), String> {
        let mut found = vec![0; step.range.len()];
        let mut length = 0;
        // A read may be short; at the end of the file it is empty.
        while length < found.len() {
            let at = (step.range.start + length) as u64;
            match self.files[step.side].read_at(&mut found[length..], at) {
                Ok(0) => break,
                Ok(more) => length += more,
                Err(error) => return Err(format!("{step:?}: {error}")),
            }
        }
        let size = self.model.len();
        let expected = &self.model[step.range.start.min(size)..step.range.end.min(size)];
        difference(&found[..length], expected).map_or(Ok(()), Err)
    }

    fn allocate(&mut self, step: &Step) -> Result<(), String> {
        let keep = libc::FALLOC_FL_KEEP_SIZE;
        let (mode, zeros, grows) = match step.kind {
            Kind::Extend => (0, false, true),
            Kind::Reserve => (keep, false, false),
            Kind::Punch => (libc::FALLOC_FL_PUNCH_HOLE | keep, true, false),
            Kind::Zero => (libc::FALLOC_FL_ZERO_RANGE, true, true),
            _ => (libc::FALLOC_FL_ZERO_RANGE | keep, true, false),
        };
        let (start, length) = (step.range.start as i64, step.range.len() as i64);
        match allocate(&self.files[step.side], mode, start, length) {
            Err(libc::EOPNOTSUPP) => {
                *self.unsupported.entry(step.kind).or_default() += 1;
                return Ok(());
            }
            Err(error) => return Err(format!("{step:?}: {}", std::io::Error::from_raw_os_error(error))),
            Ok(()) => {}
        }
        if grows && self.model.len() < step.range.end {
            self.model.resize(step.range.end, 0);
        }
        let size = self.model.len();
        if zeros {
            self.model[step.range.start.min(size)..step.range.end.min(size)].fill(0);
        }
        Ok(())
    }

    /// Copy within the file. A copy onto itself must fail.
    fn copy(&mut self, step: &Step) -> Result<(), String> {
        let (file, mut from, mut to) = (&self.files[step.side], step.range.start as u64, step.to as u64);
        let outcome = copy_file_range(file, Some(&mut from), file, Some(&mut to), step.range.len());
        let overlaps = step.to < step.range.end && step.range.start < step.to + step.range.len();
        let copied = match (outcome, overlaps) {
            (Err(rustix::io::Errno::INVAL), true) => return Ok(()),
            (Ok(copied), true) => return Err(format!("{step:?} onto itself copied {copied} bytes")),
            (Err(error), _) => return Err(format!("{step:?}: {error}")),
            (Ok(copied), false) => copied,
        };
        if copied == 0 || copied > step.range.len() {
            return Err(format!("{step:?} copied {copied} bytes"));
        }
        let bytes = self.model[step.range.start..step.range.start + copied].to_vec();
        put(&mut self.model, step.to, &bytes);
        Ok(())
    }

    fn map(&self, step: &Step) -> Map {
        let file = &self.files[step.side];
        file.metadata().expect("its attributes");
        Map::shared(file, self.model.len())
    }

    fn map_read(&self, step: &Step) -> Result<(), String> {
        let found = self.map(step).read(step.range.start, step.range.len());
        difference(&found, &self.model[step.range.clone()]).map_or(Ok(()), Err)
    }

    fn map_write(&mut self, step: &Step) {
        let bytes = random::bytes(&mut self.rng, step.range.len());
        let map = self.map(step);
        map.write(step.range.start, &bytes);
        map.sync();
        put(&mut self.model, step.range.start, &bytes);
    }

    /// Compare the size on both sides after every step, and the content from time to time and at the end.
    fn compare(&self, number: usize, operations: usize) -> Result<(), String> {
        for (file, side) in self.files.iter().zip(["here", "there"]) {
            let size = file.metadata().map_err(|error| format!("a stat {side}: {error}"))?.len();
            if size != self.model.len() as u64 {
                return Err(format!("the size {side} is {size}, expected {}", self.model.len()));
            }
            if (number.is_multiple_of(16) || number + 1 == operations)
                && let Some(difference) = difference(&content(file), &self.model)
            {
                return Err(format!("the content {side}: {difference}"));
            }
        }
        Ok(())
    }
}

fn open(path: &PathBuf, append: bool) -> File {
    OpenOptions::new().read(true).write(true).append(append).open(path).expect("an open")
}

fn put(model: &mut Vec<u8>, at: usize, bytes: &[u8]) {
    if model.len() < at + bytes.len() {
        model.resize(at + bytes.len(), 0);
    }
    model[at..at + bytes.len()].copy_from_slice(bytes);
}
