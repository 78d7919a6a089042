//! How failed calls and IO errors become an [`ExitError`].

use crate::client::{self, ErrorKind};
use crate::net::keys::KeysError;
use crate::proxy::Failure;
use crate::text::plain;
use std::fmt;

pub use crate::node::exit::{Exit, ExitError};

/// The result of a subcommand, or of one of its steps.
pub type ExitResult<T = ()> = Result<T, ExitError>;

impl ExitError {
    /// The error for a call on `path` that the cluster refused or did not complete.
    pub fn call(action: &str, path: impl fmt::Display, failure: &Failure) -> ExitError {
        client::Error::call(action, &path, failure).into()
    }
}

impl From<client::Error> for ExitError {
    fn from(error: client::Error) -> ExitError {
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

/// Adds to an error what failed, and on what: `cannot open FILE`.
pub trait Context<T> {
    fn context(self, what: impl FnOnce() -> String) -> ExitResult<T>;
}

impl<T, E: fmt::Display> Context<T> for Result<T, E> {
    fn context(self, what: impl FnOnce() -> String) -> ExitResult<T> {
        self.map_err(|why| ExitError::failed(format!("{}: {}", what(), plain(&why))))
    }
}

impl From<KeysError> for ExitError {
    fn from(error: KeysError) -> ExitError {
        ExitError::failed(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::{LogIndex, Refusal};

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

    #[test]
    fn an_io_error_reports_what_failed_without_a_number() {
        let error = std::fs::read("/no/such/file").context(|| "cannot read /no/such/file".into()).unwrap_err();
        assert_eq!(error.message, "cannot read /no/such/file: no such file or directory");
    }
}
