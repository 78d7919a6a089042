//! Small files that survive a power failure.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{Error, ErrorKind, Result, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// A holder needs milliseconds, unless it is suspended.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_INTERVAL: Duration = Duration::from_millis(10);

/// Create or replace a file. After an error or a power failure, it has the old content or the new one.
pub fn replace(file: &Path, bytes: &[u8], mode: u32) -> Result<()> {
    let new = file.with_extension("new");
    let mut to = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&new)?;
    to.write_all(bytes)?;
    to.sync_all()?;
    std::fs::rename(&new, file)?;
    sync_name(file)
}

/// Sync the directory that contains this path.
pub fn sync_name(path: &Path) -> Result<()> {
    crate::telemetry::stalls::before_disk();
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

/// Wait for other processes that change files in this directory, and keep them out until the result is dropped.
pub fn lock(directory: &Path) -> Result<File> {
    // With the dot, anything but a directory is an error. Opening a FIFO would block.
    let directory = File::open(directory.join("."))?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    while Instant::now() < deadline {
        match directory.try_lock() {
            Ok(()) => return Ok(directory),
            Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_INTERVAL),
            Err(TryLockError::Error(why)) => return Err(why),
        }
    }
    Err(Error::new(ErrorKind::TimedOut, "another process has locked it (see `lslocks`); try again after its end"))
}
