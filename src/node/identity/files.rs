//! Reads and durably writes the small files of a data directory, and describes their errors.

use crate::exit::{Exit, ExitError};
use std::fs::File;
use std::path::Path;

pub(super) fn sync_directory(path: &Path) -> std::io::Result<()> {
    File::open(path)?.sync_all()
}

/// A failure ends the process as a failure of the disk.
pub(super) fn write_synced(file: &Path, bytes: &[u8]) -> Result<(), ExitError> {
    replace_synced(file, bytes).map_err(|e| not_written(file, &e))
}

/// Replace the content of a file atomically and durably. Only the owner may access the file.
pub(super) fn replace_synced(file: &Path, bytes: &[u8]) -> std::io::Result<()> {
    keelfs_base::durable::replace(file, bytes, 0o600)
}

pub(super) fn not_written(file: &Path, error: &std::io::Error) -> ExitError {
    ExitError { exit: Exit::StorageFailed, ..failed("write", file, error) }
}

/// Bytes that are not UTF-8 are replaced, so that they count as wrong content, and not as a failed read.
pub(super) fn read_text(file: &Path) -> std::io::Result<String> {
    Ok(String::from_utf8_lossy(&std::fs::read(file)?).into_owned())
}

pub(super) fn failed(what: &str, path: &Path, why: &dyn std::fmt::Display) -> ExitError {
    ExitError::failed(format!("cannot {what} {}: {why}", path.display()))
}
