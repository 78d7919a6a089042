//! Small files that survive a power failure, and the lock that keeps their writers apart.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{Error, ErrorKind, Result, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// How long [`lock`] waits. The holder of a lock needs it for milliseconds, unless its process is suspended.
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

/// Make the name of a file durable, by syncing the directory that contains it.
pub fn sync_name(path: &Path) -> Result<()> {
    crate::telemetry::stalls::before_disk();
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

/// Lock a directory until the result is dropped. `None`: another process has locked it.
pub fn try_lock(directory: &Path) -> Result<Option<File>> {
    // With the dot, anything but a directory is an error. Opening a FIFO would block.
    let directory = File::open(directory.join("."))?;
    match directory.try_lock() {
        Ok(()) => Ok(Some(directory)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(why)) => Err(why),
    }
}

/// Lock a directory until the result is dropped. If another process has locked it, wait for up to 30 seconds.
pub fn lock(directory: &Path) -> Result<File> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    while Instant::now() < deadline {
        if let Some(lock) = try_lock(directory)? {
            return Ok(lock);
        }
        std::thread::sleep(LOCK_INTERVAL);
    }
    Err(Error::new(ErrorKind::TimedOut, "another process has locked it (see `lslocks`); try again after its end"))
}
