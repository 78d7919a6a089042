//! A log with the segments and bodies of 4 TiB, each of them small, under a limit of 64 open files.
//!
//! `cargo bench --bench segments` needs 2 GiB in the directory for temporary files.

use bytes::Bytes;
use keelfs_log::disk::RealDisk;
use keelfs_log::{Body, Done, Entry, EntryId, Log, Options};
use rustix::process::{Resource, Rlimit, setrlimit};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

const BODIES: u64 = 4 << 20;
const BATCH_ENTRIES: u64 = 4096;
const BODY: [u8; 120] = [7; 120];
/// Holds about 64 bodies, as a real segment does.
const SEGMENT_BYTES: u64 = 15 << 10;
const OPEN_FILES: Option<u64> = Some(64);

fn main() -> anyhow::Result<()> {
    setrlimit(Resource::Nofile, Rlimit { current: OPEN_FILES, maximum: OPEN_FILES })?;
    let directory = tempfile::tempdir()?;
    timed("write", || fill(&open(directory.path())?))?;
    println!("{} segments", directory.path().read_dir()?.count());
    let log = timed("start", || open(directory.path()))?;
    timed("first count of the used space", || log.bytes_on_disk());
    timed("housekeeping without work", || log.reclaim(&|_| true))?;
    timed("a read from each segment", || (0..BODIES).step_by(64).try_for_each(|at| log.read_body(at, 0, 1).map(drop)))?;
    timed("housekeeping after half was deleted", || log.reclaim(&|index| index >= BODIES / 2))?;
    Ok(())
}

fn open(directory: &Path) -> anyhow::Result<Log> {
    let options = Options { segment_bytes: SEGMENT_BYTES, ..Options::default() };
    Ok(Log::open_on(Arc::new(RealDisk::open(directory)?), options)?)
}

fn fill(log: &Log) -> anyhow::Result<()> {
    let id = |index| EntryId { term: 1, node: 1, index };
    let entry = |index| Entry { id: id(index), command: Bytes::new(), body: Body::Bytes(Bytes::from_static(&BODY)) };
    for first in (0..BODIES).step_by(BATCH_ENTRIES as usize) {
        let last = first + BATCH_ENTRIES - 1;
        durable(|done| log.append((first..=last).map(entry).collect(), done))?;
        durable(|done| log.purge(id(last), done))?;
    }
    Ok(())
}

fn durable(change: impl FnOnce(Done)) -> anyhow::Result<()> {
    let (send, result) = std::sync::mpsc::channel();
    change(Box::new(move |done| drop(send.send(done))));
    Ok(result.recv()??)
}

fn timed<T>(what: &str, work: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let result = work();
    println!("{what}: {:.3} s", began.elapsed().as_secs_f64());
    result
}
