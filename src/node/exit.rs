//! The exit codes of keelfs processes, and the error that carries one.

use crate::log::StorageError;
use std::fmt;

/// Exit codes, for scripts and supervisors. A restart does not help after `Usage`, `StorageFailed`, `Damaged` and
/// `Setup`. After any other code it may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    Done = 0,
    Failed = 1,
    Usage = 2,
    /// The file does not have the expected version.
    VersionMismatch = 3,
    NotFound = 4,
    /// No majority, no response or result in time, or a lock was lost. The message names the cause.
    Unavailable = 5,
    /// Somebody else holds the lock.
    LockBusy = 6,
    /// No node has the events that a watcher needs.
    HistoryGone = 7,
    /// Another process uses the data directory. That process may be about to end.
    InUse = 73,
    /// The disk failed.
    StorageFailed = 74,
    /// Acknowledged data is damaged, or replicas diverged.
    Damaged = 75,
    /// `serve` only: the node is not set up, or its setup is wrong.
    Setup = 78,
}

impl From<Exit> for std::process::ExitCode {
    fn from(exit: Exit) -> std::process::ExitCode {
        std::process::ExitCode::from(exit as u8)
    }
}

/// An error that ends a process: a message for the user, and an exit code for scripts and supervisors.
///
/// The message says what failed, on what, why, and what to do: lower case, no full stop, no Rust types.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExitError {
    pub exit: Exit,
    pub message: String,
}

impl fmt::Display for ExitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for ExitError {}

impl ExitError {
    pub fn new(exit: Exit, message: impl Into<String>) -> ExitError {
        ExitError { exit, message: message.into() }
    }

    /// Exit 78: the node's setup is missing or wrong.
    pub fn setup(message: impl Into<String>) -> ExitError {
        ExitError::new(Exit::Setup, message)
    }

    /// Exit 2: the arguments are invalid.
    pub fn usage(message: impl Into<String>) -> ExitError {
        ExitError::new(Exit::Usage, message)
    }

    /// Exit 1.
    pub fn failed(message: impl Into<String>) -> ExitError {
        ExitError::new(Exit::Failed, message)
    }
}

impl From<&StorageError> for ExitError {
    fn from(error: &StorageError) -> ExitError {
        let exit = match error {
            StorageError::Io { .. } => Exit::StorageFailed,
            StorageError::Damaged { .. } | StorageError::NoBody { .. } => Exit::Damaged,
            StorageError::Format { .. } => Exit::Setup,
            StorageError::InUse { .. } => Exit::InUse,
        };
        ExitError::new(exit, format!("{error}{}", advice(error)))
    }
}

/// What to do, where the error itself does not say so.
fn advice(error: &StorageError) -> &'static str {
    match error {
        StorageError::Io { .. } if error.is_full() => {
            "; the disk and the space that was held in reserve are full. No acknowledged data is lost: free space on that file \
             system, then start the node again"
        }
        StorageError::Io { .. } => {
            "; the data being written was not acknowledged, and all other data is kept. Check the disk (dmesg, smartctl): if it \
             is sound, start the node again; if not, replace the node (docs/membership.md)"
        }
        StorageError::InUse { .. } => "; stop that process, or name another data directory",
        StorageError::Format { .. } => "; start it with a build that reads this format",
        StorageError::Damaged { .. } | StorageError::NoBody { .. } => {
            ". This node must not continue with damaged data. A new node fetches its \
             data from the others; keep this directory until then"
        }
    }
}

impl From<StorageError> for ExitError {
    fn from(error: StorageError) -> ExitError {
        ExitError::from(&error)
    }
}
