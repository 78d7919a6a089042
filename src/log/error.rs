//! What can go wrong when a node uses its disk.

use std::io;

/// An error of the disk, or damage on it. After a failed write or sync the log is closed for writing: the process must
/// end.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// Exit 74: a write, sync or read failed. `operation` is a verb: "write", "sync".
    #[error("cannot {operation} {file}: {source}")]
    Io { operation: &'static str, file: String, source: io::Error },
    /// Exit 75: acknowledged data is damaged. `index` is the log index of the entry, if it is known.
    #[error("{file} is damaged at offset {offset}{}: {what}", index.map(|i| format!(" (entry {i})")).unwrap_or_default())]
    Damaged { file: String, offset: u64, index: Option<u64>, what: String },
    #[error("{file}: format {found}, this build reads {reads}")]
    Format { file: String, found: u32, reads: u32 },
    /// Exit 73
    #[error("{directory} is in use by process {holder}")]
    InUse { directory: String, holder: String },
    /// This node never received the body of this entry, or has reclaimed it.
    #[error("the body of entry {index} is not stored here")]
    NoBody { index: u64 },
}

impl StorageError {
    /// A copy. Of an [`io::Error`] it keeps kind and text, but not the error number.
    pub fn again(&self) -> StorageError {
        match self {
            StorageError::Io { operation, file, source } => StorageError::Io {
                operation,
                file: file.clone(),
                source: io::Error::new(source.kind(), source.to_string()),
            },
            StorageError::Damaged { file, offset, index, what } => {
                StorageError::Damaged { file: file.clone(), offset: *offset, index: *index, what: what.clone() }
            }
            StorageError::Format { file, found, reads } => {
                StorageError::Format { file: file.clone(), found: *found, reads: *reads }
            }
            StorageError::InUse { directory, holder } => {
                StorageError::InUse { directory: directory.clone(), holder: holder.clone() }
            }
            StorageError::NoBody { index } => StorageError::NoBody { index: *index },
        }
    }

    /// Whether the disk is full, as opposed to failing.
    pub fn is_full(&self) -> bool {
        matches!(self, StorageError::Io { source, .. } if is_full(source))
    }
}

/// Whether an error means that the disk or a quota is full, as opposed to a failing disk.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
