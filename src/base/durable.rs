//! Small files that survive a power failure.
//!
//! The temporary file of [`replace`] has a fixed name, so two processes must not replace the same file at once. They
//! can prevent that with a [`lock`] on the directory.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{Error, ErrorKind, Result, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// The holder of a lock needs it for milliseconds, unless its process is suspended.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_INTERVAL: Duration = Duration::from_millis(10);

/// Create or replace a file. After an error or a power failure, it has the old content or the new one. The umask
/// applies to `mode`.
pub fn replace(file: &Path, bytes: &[u8], mode: u32) -> Result<()> {
    let temporary_path = file.with_extension("new");
    let mut temporary = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&temporary_path)?;
    temporary.write_all(bytes)?;
    temporary.sync_all()?;
    std::fs::rename(&temporary_path, file)?;
    sync_name(file)
}

/// Make the name of a file durable.
pub fn sync_name(path: &Path) -> Result<()> {
    crate::telemetry::stalls::before_disk();
    // The parent of a bare file name is the empty path.
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

/// Lock a directory until the result is dropped. `None`: another process has locked it.
pub fn try_lock(directory: &Path) -> Result<Option<File>> {
    // If the path were a FIFO, opening it would block. With `/.` appended, opening anything but a directory fails.
    let opened = File::open(directory.join("."))?;
    match opened.try_lock() {
        Ok(()) => Ok(Some(opened)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(why)) => Err(why),
    }
}

/// Like [`try_lock`], but waits for up to 30 seconds.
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
