//! What can go wrong when a node uses its disk.

use std::io;

/// An error of the disk, or damage on it.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// A write, sync or read failed (exit code 74). `operation` is a verb.
    #[error("cannot {operation} {file}: {source}")]
    Io { operation: &'static str, file: String, source: io::Error },
    /// Acknowledged data is damaged (exit code 75). `index` is the log index of the entry.
    #[error("{file} is damaged at offset {offset}{}: {what}", index.map(|i| format!(" (entry {i})")).unwrap_or_default())]
    Damaged { file: String, offset: u64, index: Option<u64>, what: String },
    #[error("{file}: format {found}, this build reads {reads}")]
    Format { file: String, found: u32, reads: u32 },
    /// Another process has locked the data directory (exit code 73). `holder` is its process id.
    #[error("{directory} is in use by process {holder}")]
    InUse { directory: String, holder: String },
    /// This node never received the body of this entry, or has freed its space.
    #[error("the body of entry {index} is not stored here")]
    NoBody { index: u64 },
}

impl StorageError {
    /// [`io::Error`] cannot be cloned: its copy has the same kind and text, but no error number.
    pub fn duplicate(&self) -> StorageError {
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

    pub fn is_full(&self) -> bool {
        matches!(self, StorageError::Io { source, .. } if is_full(source))
    }
}

pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
