//! The error of all operations.

use keelfs_fs::{Refusal, Shortage};
use keelfs_net::DateError;
use keelfs_proxy::{Failure, NoAddress};
use std::{fmt, io};

/// The result of an operation.
pub type Result<T = (), E = Error> = std::result::Result<T, E>;

/// Why an operation has failed. Its text says what failed, on what, why, and what to do.
///
/// Unless the [kind](Error::kind) is [`ErrorKind::Unknown`], the change was not made and never will be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    kind: ErrorKind,
    /// What has failed, such as `write /a`. Empty if `why` says it.
    what: String,
    why: String,
    /// Whether the error comes from a call to the cluster, and not from a check in this client.
    is_of_call: bool,
    /// Set if a certificate was refused because it has expired, or is not valid yet. The cause may be a wrong clock,
    /// so a mount that starts can decide to wait and try again.
    #[doc(hidden)]
    pub date_error: Option<DateError>,
}

/// The kinds of errors that a program may want to tell apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The path, or a directory above it, does not exist.
    NotFound,
    /// The path exists.
    AlreadyExists,
    /// The file does not have the expected version.
    VersionMismatch {
        /// The version that the file has; 0 if it does not exist.
        ///
        /// A write that expects version 0 demands that the file does not exist. Even such a write can get 0 here: it
        /// fails because the file exists, and somebody removes the file before this client has looked up its version.
        current: u64,
    },
    /// The file changed while it was read. The bytes that were returned so far are the beginning of the older version.
    Changed,
    /// Somebody else holds the lock.
    LockBusy,
    /// The lock is no longer held, or may end at any moment.
    LockLost,
    /// No node has the events that a watcher needs next.
    HistoryGone {
        /// Watching can continue after this entry.
        oldest: u64,
    },
    /// A directory was needed.
    NotADirectory,
    /// The operation is not for directories.
    IsADirectory,
    /// The operation does not fit this kind of file, for example a symbolic link.
    WrongKind,
    /// The directory has entries.
    DirectoryNotEmpty,
    /// The certificate is missing or refused, or does not allow this.
    PermissionDenied,
    /// The disks of the cluster are full.
    StorageFull,
    /// The quota of a directory, or a limit of snapshots, would be exceeded.
    QuotaExceeded,
    /// An argument is invalid.
    InvalidInput,
    /// The nodes run a release without this feature.
    Unsupported,
    /// No majority of the nodes answered in time, or a mount with write-behind has not given up its delegation.
    /// **Nothing was changed**, so it is safe to try again.
    Unavailable,
    /// The change was sent, and no answer came in time. **It may have been made, or may still be.**
    Unknown,
    /// No node can read the stored data intact.
    Damaged,
    /// The source or the destination of the data has failed.
    Io(io::ErrorKind),
    /// Any other reason.
    Other,
}

impl Error {
    /// What a program may want to react to.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    #[doc(hidden)]
    pub fn new(kind: ErrorKind, why: impl Into<String>) -> Error {
        Error { kind, what: String::new(), why: why.into(), is_of_call: false, date_error: None }
    }

    #[doc(hidden)]
    pub fn other(why: impl Into<String>) -> Error {
        Error::new(ErrorKind::Other, why)
    }

    #[doc(hidden)]
    pub fn denied(why: &dyn fmt::Display, date_error: Option<DateError>) -> Error {
        Error { date_error, ..Error::new(ErrorKind::PermissionDenied, why.to_string()) }
    }

    #[doc(hidden)]
    pub fn call(action: &str, on: &dyn fmt::Display, failure: &Failure) -> Error {
        Error::from(failure.clone()).during(action, on)
    }

    pub(crate) fn of_rename(failure: Failure) -> Error {
        let why = match failure {
            Failure::Refused(Refusal::TooManyLinks) => {
                "a hard link with an expiry cannot replace a file that lasts longer"
            }
            Failure::Refused(Refusal::MUST_COPY) => "this move needs format 19, which the cluster does not use yet",
            _ => return failure.into(),
        };
        Error {
            is_of_call: true,
            ..Error::new(ErrorKind::WrongKind, format!("{why}; copy it, and remove the original"))
        }
    }

    /// For a command that may set an expiry.
    pub(crate) fn of_expiry(failure: Failure) -> Error {
        let (kind, why) = match failure {
            Failure::Refused(Refusal::TooManyLinks) => (
                ErrorKind::Other,
                "it has several hard links, and an expiry would delete all of them; remove the other names, or copy it",
            ),
            Failure::Refused(Refusal::NotEmpty) => (
                ErrorKind::DirectoryNotEmpty,
                "an expiry does not delete the entries of a directory; move it into a directory that has the attribute \
                 keelfs.default-ttl, such as '1h unchanged'",
            ),
            _ => return failure.into(),
        };
        Error { is_of_call: true, ..Error::new(kind, why) }
    }

    /// Whether this client has found an argument invalid by itself. A subcommand then ends with the exit code for wrong
    /// usage.
    #[doc(hidden)]
    pub fn is_usage(&self) -> bool {
        self.kind == ErrorKind::InvalidInput && !self.is_of_call
    }

    /// With the action `write` on `/a`, the text becomes `cannot write /a: …`.
    #[doc(hidden)]
    pub fn during(self, action: &str, on: &dyn fmt::Display) -> Error {
        Error { what: format!("{action} {on}"), ..self }
    }

    #[doc(hidden)]
    pub fn and(self, remark: &str) -> Error {
        Error { why: format!("{}; {remark}", self.why), ..self }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.what.is_empty() { f.write_str(&self.why) } else { write!(f, "cannot {}: {}", self.what, self.why) }
    }
}

impl std::error::Error for Error {}

#[doc(hidden)]
impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        let (kind, advice) = match &failure {
            Failure::Refused(refusal) => (kind_of(refusal), ""),
            Failure::NoMajority | Failure::Backlog => {
                (ErrorKind::Unavailable, "; not sent. See `keelfs status`, then try again")
            }
            Failure::Borrowed => (ErrorKind::Unavailable, ". See `keelfs sessions`, then try again"),
            Failure::Unknown => (ErrorKind::Unknown, ". Check with `keelfs stat` before you try again"),
            Failure::Damaged(_) => (ErrorKind::Damaged, ""),
            Failure::Stopped(_) => (ErrorKind::Other, ""),
        };
        Error { is_of_call: true, ..Error::new(kind, format!("{failure}{advice}")) }
    }
}

#[doc(hidden)]
impl From<NoAddress> for Error {
    fn from(why: NoAddress) -> Error {
        Error::new(ErrorKind::InvalidInput, why.to_string())
    }
}

fn kind_of(refusal: &Refusal) -> ErrorKind {
    match refusal {
        Refusal::NoSuchName | Refusal::NoSuchInode | Refusal::NoSuchXattr => ErrorKind::NotFound,
        Refusal::NameTaken => ErrorKind::AlreadyExists,
        Refusal::VersionMismatch { current } => ErrorKind::VersionMismatch { current: current.0 },
        Refusal::LockConflict => ErrorKind::LockBusy,
        Refusal::NotDirectory => ErrorKind::NotADirectory,
        Refusal::IsDirectory => ErrorKind::IsADirectory,
        Refusal::WrongKind => ErrorKind::WrongKind,
        Refusal::NotEmpty => ErrorKind::DirectoryNotEmpty,
        Refusal::NotPermitted | Refusal::ReadOnly => ErrorKind::PermissionDenied,
        Refusal::NoSpace | Refusal::NoSnapshot(Shortage::Disks) => ErrorKind::StorageFull,
        Refusal::QuotaExceeded | Refusal::NoSnapshot(_) => ErrorKind::QuotaExceeded,
        Refusal::Invalid | Refusal::IntoItself => ErrorKind::InvalidInput,
        Refusal::Unsupported => ErrorKind::Unsupported,
        _ => ErrorKind::Other,
    }
}

/// The kind of the `io::Error` is the one that a mount gives in the same case, if there is one. So
/// [`ErrorKind::Unknown`] becomes `TimedOut`, and [`ErrorKind::VersionMismatch`] becomes `ResourceBusy`.
/// `io::Error::downcast` returns the original error.
impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        let kind = match error.kind {
            ErrorKind::NotFound => io::ErrorKind::NotFound,
            ErrorKind::AlreadyExists => io::ErrorKind::AlreadyExists,
            ErrorKind::VersionMismatch { .. } | ErrorKind::Changed | ErrorKind::LockLost => io::ErrorKind::ResourceBusy,
            ErrorKind::LockBusy => io::ErrorKind::WouldBlock,
            ErrorKind::NotADirectory => io::ErrorKind::NotADirectory,
            ErrorKind::IsADirectory => io::ErrorKind::IsADirectory,
            ErrorKind::WrongKind | ErrorKind::InvalidInput => io::ErrorKind::InvalidInput,
            ErrorKind::DirectoryNotEmpty => io::ErrorKind::DirectoryNotEmpty,
            ErrorKind::PermissionDenied => io::ErrorKind::PermissionDenied,
            ErrorKind::StorageFull => io::ErrorKind::StorageFull,
            ErrorKind::QuotaExceeded => io::ErrorKind::QuotaExceeded,
            ErrorKind::Unsupported => io::ErrorKind::Unsupported,
            ErrorKind::Unavailable => io::ErrorKind::NotConnected,
            ErrorKind::Unknown => io::ErrorKind::TimedOut,
            ErrorKind::Damaged => io::ErrorKind::InvalidData,
            ErrorKind::Io(kind) => kind,
            ErrorKind::HistoryGone { .. } | ErrorKind::Other => io::ErrorKind::Other,
        };
        io::Error::new(kind, error)
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        Error::new(ErrorKind::Io(error.kind()), keelfs_base::text::plain(&error))
    }
}
