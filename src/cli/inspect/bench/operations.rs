//! What `keelfs bench` measures: the operations that most programs wait for.

use keelfs_machine::error::{Context, ExitResult};
use rustix::fs::{FlockOperation, flock};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

/// The number of small files is fixed, and does not depend on how many a file system can create in time: a smaller
/// directory would make the later operations faster.
const FILES: usize = 500;
pub const FILE_BYTES: usize = 4096;
/// The largest size of the large file.
const LARGE_MIB: usize = 256;

/// The report compares this operation with the [floor](super::floor).
pub const DURABLE_CHANGE: &str = "write and sync 4 KiB";

/// `run` repeats the operation, and returns how many units it has done.
pub struct Operation {
    pub name: &'static str,
    pub unit: &'static str,
    pub run: fn(&WorkDirectory, &TimeLimit) -> io::Result<usize>,
}

/// Later operations use the files of earlier ones.
pub const OPERATIONS: [Operation; 16] = [
    Operation {
        name: "create files",
        unit: "files",
        run: |work, time| work.each_file(time, |path| File::create_new(path)?.write_all(&[0; FILE_BYTES])),
    },
    Operation { name: "list with attributes", unit: "files", run: list },
    Operation {
        name: "lstat",
        unit: "calls",
        run: |work, time| time.repeat(|step| fs::symlink_metadata(work.file(step))),
    },
    Operation { name: "fstat", unit: "calls", run: fstat },
    Operation {
        name: "open and read a file",
        unit: "files",
        run: |work, time| time.repeat(|step| fs::read(work.file(step))),
    },
    Operation { name: "read 4 KiB", unit: "calls", run: read },
    Operation { name: DURABLE_CHANGE, unit: "calls", run: |work, time| time.repeat(|_| work.write_synced()) },
    Operation { name: "lock and unlock", unit: "pairs", run: lock },
    Operation { name: "rename", unit: "calls", run: rename },
    Operation { name: "write and sync a large file", unit: "MiB", run: write_large },
    Operation { name: "read a large file", unit: "MiB", run: read_large },
    Operation {
        name: "make directories",
        unit: "calls",
        run: |work, time| time.repeat(|step| fs::create_dir(work.path.join(format!("d{step}")))),
    },
    Operation { name: "delete files", unit: "files", run: |work, time| work.each_file(time, fs::remove_file) },
    Operation { name: "unpack a tree, as tar", unit: "files", run: unpack },
    Operation { name: "append lines to a log", unit: "lines", run: append },
    Operation { name: "commit, as SQLite", unit: "commits", run: commit },
];

pub struct TimeLimit<'t> {
    pub end: Instant,
    pub is_stopped: &'t AtomicBool,
}

impl TimeLimit<'_> {
    fn remains(&self) -> bool {
        Instant::now() < self.end && !self.is_stopped.load(Ordering::Relaxed)
    }

    /// Calls `step` with 0, 1, 2, … until the time is over. Returns the number of steps, which is at least one.
    pub fn repeat<T>(&self, mut step: impl FnMut(usize) -> io::Result<T>) -> io::Result<usize> {
        let mut done = 0;
        while done == 0 || self.remains() {
            step(done)?;
            done += 1;
        }
        Ok(done)
    }
}

pub struct WorkDirectory {
    path: PathBuf,
}

impl WorkDirectory {
    pub fn new(parent: &Path) -> ExitResult<WorkDirectory> {
        let path = parent.join(format!(".keelfs-bench-{}", uuid::Uuid::new_v4().simple()));
        fs::create_dir(&path).context(|| format!("cannot create a directory in {}", parent.display()))?;
        Ok(WorkDirectory { path })
    }

    fn file(&self, number: usize) -> PathBuf {
        self.path.join(format!("f{}", number % FILES))
    }

    /// This goes on when the time is over, because later operations expect that all files were handled.
    fn each_file(&self, time: &TimeLimit, step: impl Fn(PathBuf) -> io::Result<()>) -> io::Result<usize> {
        for number in 0..FILES {
            if time.is_stopped.load(Ordering::Relaxed) {
                break;
            }
            step(self.file(number))?;
        }
        Ok(FILES)
    }

    pub fn write_synced(&self) -> io::Result<()> {
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(self.path.join("synced"))?;
        file.write_all_at(&[1; FILE_BYTES], 0)?;
        file.sync_data()
    }
}

impl Drop for WorkDirectory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.path);
    }
}

fn list(work: &WorkDirectory, time: &TimeLimit) -> io::Result<usize> {
    let mut listed = 0;
    time.repeat(|_| {
        for entry in fs::read_dir(&work.path)? {
            entry?.metadata()?;
            listed += 1;
        }
        Ok(())
    })?;
    Ok(listed)
}

fn fstat(work: &WorkDirectory, time: &TimeLimit) -> io::Result<usize> {
    let file = File::open(work.file(0))?;
    time.repeat(|_| file.metadata())
}

fn read(work: &WorkDirectory, time: &TimeLimit) -> io::Result<usize> {
    let file = File::open(work.file(0))?;
    let mut buffer = [0; FILE_BYTES];
    time.repeat(|_| file.read_exact_at(&mut buffer, 0))
}

fn lock(work: &WorkDirectory, time: &TimeLimit) -> io::Result<usize> {
    let file = File::open(work.file(0))?;
    time.repeat(|_| {
        flock(&file, FlockOperation::LockExclusive)?;
        Ok(flock(&file, FlockOperation::Unlock)?)
    })
}

fn rename(work: &WorkDirectory, time: &TimeLimit) -> io::Result<usize> {
    let names = [work.file(0), work.path.join("renamed")];
    let steps = time.repeat(|step| fs::rename(&names[step % 2], &names[(step + 1) % 2]))?;
    // Later operations expect the file under its first name.
    if steps % 2 == 1 {
        fs::rename(&names[1], &names[0])?;
    }
    Ok(steps)
}

fn write_large(work: &WorkDirectory, time: &TimeLimit) -> io::Result<usize> {
    let mut file = File::create_new(work.path.join("large"))?;
    let mebibyte = vec![7; 1 << 20];
    let mut written = 0;
    while written == 0 || (written < LARGE_MIB && time.remains()) {
        file.write_all(&mebibyte)?;
        written += 1;
    }
    file.sync_data()?;
    Ok(written)
}

fn read_large(work: &WorkDirectory, time: &TimeLimit) -> io::Result<usize> {
    let mut buffer = vec![0; 1 << 20];
    let mut file = File::open(work.path.join("large"))?;
    time.repeat(|_| match file.read_exact(&mut buffer) {
        Err(why) if why.kind() == io::ErrorKind::UnexpectedEof => {
            file = File::open(work.path.join("large"))?;
            file.read_exact(&mut buffer)
        }
        read => read,
    })
}

fn unpack(work: &WorkDirectory, time: &TimeLimit) -> io::Result<usize> {
    let files = time.repeat(|step| {
        let directory = work.path.join(format!("tree{}", step / 10));
        if step % 10 == 0 {
            fs::create_dir(&directory)?;
        }
        let mut file = File::create_new(directory.join(step.to_string()))?;
        file.write_all(&[0; FILE_BYTES])?;
        file.set_modified(std::time::UNIX_EPOCH)?;
        file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o644))
    })?;
    // With write-behind, the changes may still be queued, and sending them must be measured too.
    File::open(&work.path)?.sync_all()?;
    Ok(files)
}

/// Appends as `>>` in a shell does. The final sync makes the time include the lines that are still queued or cached.
fn append(work: &WorkDirectory, time: &TimeLimit) -> io::Result<usize> {
    let open = || OpenOptions::new().append(true).create(true).open(work.path.join("log"));
    let lines = time.repeat(|_| open()?.write_all(b"a line\n"))?;
    open()?.sync_data()?;
    Ok(lines)
}

/// Imitates a commit of SQLite with a rollback journal.
fn commit(work: &WorkDirectory, time: &TimeLimit) -> io::Result<usize> {
    let database = File::create_new(work.path.join("database"))?;
    let journal = work.path.join("journal");
    time.repeat(|_| {
        flock(&database, FlockOperation::LockExclusive)?;
        for file in [&File::create_new(&journal)?, &database] {
            for page in 0..3 {
                file.write_all_at(&[1; FILE_BYTES], page * FILE_BYTES as u64)?;
            }
            file.sync_data()?;
        }
        fs::remove_file(&journal)?;
        Ok(flock(&database, FlockOperation::Unlock)?)
    })
}
