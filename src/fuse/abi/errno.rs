//! The error number that a program gets for a refusal, or for another failure of a call to the cluster.
//!
//! Decision: a deleted inode is `ESTALE`, not `ENOENT`. The kernel sends separate requests to look up a name and to
//! open the inode. If another machine replaces the file in between, `ESTALE` makes the kernel resolve the path again,
//! so a file that is replaced atomically is never reported as missing.
//!
//! The matches have no wildcard, so a new refusal does not compile until it has a number.

use fuser::Errno;
use keelfs_fs::{BadName, Refusal};
use keelfs_proxy::Failure;

/// The error of a change whose time has run out before the cluster got it. The change has certainly had no effect,
/// whereas `ETIMEDOUT` leaves that open.
pub const NOT_APPLIED: Errno = Errno::EROFS;

pub fn of_refusal(refusal: &Refusal) -> Errno {
    match refusal {
        Refusal::NoSuchName => Errno::ENOENT,
        Refusal::NoSuchInode => Errno::ESTALE,
        Refusal::NameTaken => Errno::EEXIST,
        Refusal::NotDirectory => Errno::ENOTDIR,
        Refusal::IsDirectory => Errno::EISDIR,
        Refusal::NotEmpty => Errno::ENOTEMPTY,
        Refusal::IntoItself => Errno::EINVAL,
        Refusal::WrongKind => Errno::EINVAL,
        Refusal::TooManyLinks => Errno::EMLINK,
        Refusal::FileTooLarge => Errno::EFBIG,
        Refusal::NoSpace | Refusal::NoSnapshot(_) => Errno::ENOSPC,
        Refusal::Invalid => Errno::EINVAL,
        Refusal::NotPermitted => Errno::EPERM,
        Refusal::NoSuchXattr => Errno::ENODATA,
        Refusal::XattrExists => Errno::EEXIST,
        Refusal::XattrTooLarge => Errno::E2BIG,
        Refusal::XattrsFull => Errno::ENOSPC,
        // Not EAGAIN: the VFS turns that into EOPNOTSUPP when it comes from setxattr.
        Refusal::VersionMismatch { .. } => Errno::EBUSY,
        Refusal::LockConflict => Errno::EAGAIN,
        Refusal::Deadlock => Errno::EDEADLK,
        Refusal::TooManyLocks => Errno::ENOLCK,
        // The mount retries this refusal, so a program gets it only if the name kept changing until the deadline. Not
        // EBUSY, which would look like a version mismatch.
        Refusal::Raced => Errno::ETIMEDOUT,
        Refusal::SessionEnded | Refusal::SessionEndedBefore => Errno::EIO,
        // No waiting program gets these: the client no longer awaits the first, and the node does not pass the second
        // on.
        Refusal::GivenUp | Refusal::Delegated(_) => Errno::ETIMEDOUT,
        Refusal::TooManySessions => Errno::EUSERS,
        Refusal::TooManyOutstanding => Errno::ENOBUFS,
        Refusal::Unsupported => Errno::EOPNOTSUPP,
        Refusal::ReadOnly => Errno::EROFS,
        Refusal::QuotaExceeded => Errno::EDQUOT,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallKind {
    Change,
    Query,
}

pub fn of_failure(failure: &Failure, kind: CallKind) -> Errno {
    match failure {
        Failure::Refused(refusal) => of_refusal(refusal),
        // The cluster has certainly not executed the call.
        Failure::NoMajority | Failure::Borrowed | Failure::Backlog => match kind {
            CallKind::Change => NOT_APPLIED,
            CallKind::Query => Errno::ETIMEDOUT,
        },
        Failure::Unknown => Errno::ETIMEDOUT,
        Failure::Damaged(_) => Errno::EIO,
        Failure::Stopped(_) => Errno::EIO,
    }
}

pub fn of_bad_name(bad: BadName) -> Errno {
    match bad {
        BadName::TooLong => Errno::ENAMETOOLONG,
        BadName::Empty | BadName::BadByte | BadName::Dots => Errno::EINVAL,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_fs::LogIndex;

    /// The numbers that SEMANTICS.md and the documentation name.
    #[test]
    fn documented_numbers() {
        let mismatch = Refusal::VersionMismatch { current: LogIndex(7) };
        assert_eq!(of_refusal(&mismatch), Errno::EBUSY);
        assert_eq!(of_refusal(&Refusal::NoSuchXattr), Errno::ENODATA);
        assert_eq!(of_refusal(&Refusal::LockConflict), Errno::EAGAIN);
        assert_eq!(of_failure(&Failure::NoMajority, CallKind::Change), Errno::EROFS);
        assert_eq!(of_failure(&Failure::NoMajority, CallKind::Query), Errno::ETIMEDOUT);
        for kind in [CallKind::Change, CallKind::Query] {
            assert_eq!(of_failure(&Failure::Unknown, kind), Errno::ETIMEDOUT);
            assert_eq!(of_failure(&Failure::Damaged(String::new()), kind), Errno::EIO);
            assert_eq!(of_failure(&Failure::Refused(Refusal::FileTooLarge), kind), Errno::EFBIG);
        }
    }
}
