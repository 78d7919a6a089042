//! The exit codes of keelfs processes, and the error that carries one.

use keelfs_client::ErrorKind;
use keelfs_log::StorageError;
use keelfs_net::keys::KeysError;
use keelfs_proxy::Failure;
use std::fmt;

/// Exit codes, for scripts and supervisors. A restart does not help after `Usage`, `StorageFailed`, `Damaged` and
/// `Setup`. After any other code it may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    Done = 0,
    Failed = 1,
    Usage = 2,
    VersionMismatch = 3,
    NotFound = 4,
    /// No majority, no response or result in time, or a lock was lost. The message names the cause.
    Unavailable = 5,
    LockBusy = 6,
    /// No node has the events that a watcher needs.
    HistoryGone = 7,
    /// Another process uses the data directory. That process may be about to end.
    InUse = 73,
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

    pub fn setup(message: impl Into<String>) -> ExitError {
        ExitError::new(Exit::Setup, message)
    }

    pub fn usage(message: impl Into<String>) -> ExitError {
        ExitError::new(Exit::Usage, message)
    }

    pub fn failed(message: impl Into<String>) -> ExitError {
        ExitError::new(Exit::Failed, message)
    }

    /// The error for a call on `path` that the cluster refused or did not complete.
    pub fn call(action: &str, path: impl fmt::Display, failure: &Failure) -> ExitError {
        keelfs_client::Error::call(action, &path, failure).into()
    }
}

impl From<keelfs_client::Error> for ExitError {
    fn from(error: keelfs_client::Error) -> ExitError {
        let exit = match error.kind() {
            ErrorKind::NotFound => Exit::NotFound,
            // Both mean that the condition of a change has failed: the expected version, or the lock of `--if-token`.
            ErrorKind::VersionMismatch { .. } | ErrorKind::LockLost => Exit::VersionMismatch,
            ErrorKind::LockBusy => Exit::LockBusy,
            ErrorKind::HistoryGone { .. } => Exit::HistoryGone,
            ErrorKind::Unavailable | ErrorKind::Unknown => Exit::Unavailable,
            ErrorKind::Damaged => Exit::Damaged,
            _ if error.is_usage() => Exit::Usage,
            _ => Exit::Failed,
        };
        ExitError::new(exit, error.to_string())
    }
}

impl From<KeysError> for ExitError {
    fn from(error: KeysError) -> ExitError {
        ExitError::failed(error.to_string())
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

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_fs::{LogIndex, Refusal};

    #[test]
    fn a_failure_reports_whether_the_command_was_sent() {
        let not_sent = ExitError::call("write", "/a", &Failure::NoMajority);
        let unknown = ExitError::call("write", "/a", &Failure::Unknown);
        assert_eq!((not_sent.exit, unknown.exit), (Exit::Unavailable, Exit::Unavailable));
        assert!(not_sent.message.contains("not sent"), "{not_sent}");
        assert_eq!(unknown.message.matches("unknown").count(), 1, "{unknown}");
    }

    #[test]
    fn refusals_have_documented_exit_codes() {
        let exit = |refusal: Refusal| ExitError::call("cas", "/a", &Failure::Refused(refusal)).exit;
        assert_eq!(exit(Refusal::VersionMismatch { current: LogIndex(7) }), Exit::VersionMismatch);
        assert_eq!(exit(Refusal::NoSuchName), Exit::NotFound);
        assert_eq!(exit(Refusal::IntoItself), Exit::Failed);
        assert_eq!(exit(Refusal::NotEmpty), Exit::Failed);
    }
}
