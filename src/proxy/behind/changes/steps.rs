//! A command on its way into the queue: what must happen next, and what was found out so far.

use crate::behind::policy::Reason;
use crate::behind::walk::Forecast;
use bytes::Bytes;
use keelfs_fs::{Answer, Command, Credentials, FileKind, Ino, Location, Refusal, Reply, SessionId};
use keelfs_protocol::Failure;

#[derive(Clone, Copy)]
pub(crate) struct CommandCall<'a> {
    /// The only session that may execute the command; `None`: any.
    pub within: Option<SessionId>,
    pub credentials: Credentials,
    pub command: &'a Command,
    pub body: &'a Bytes,
}

pub(crate) enum Queueing {
    Queued(Reply),
    /// The caller must send the command itself. No earlier change is left in the queue.
    Synchronous,
}

pub(super) enum NextStep {
    /// The shadow has executed or refused the command.
    Done(Result<Reply, Refusal>),
    /// Find out which inode has this name, so that a grant can ask for it.
    LookUp(Location),
    LookAhead(Forecast),
    Synchronous(Reason),
    /// A queue was lost meanwhile, so the caller may be fenced by now.
    RepeatFenceCheck,
}

/// What was found out for a command that the shadow cannot execute yet.
#[derive(Default)]
pub(super) struct Preparation {
    /// The names of the command that were looked up, each with its inode. `None`: the name does not exist.
    pub(super) found: Vec<(Location, Option<Ino>)>,
    /// [`NextStep::LookAhead`] is done at most once for a command.
    pub(super) has_looked_ahead: bool,
}

impl Preparation {
    /// Forget each lookup whose grant has come. `is_borrowed` tells whether the shadow has an inode.
    ///
    /// A lookup only says what a grant should ask for, and another client can outdate it:
    ///
    /// 1. The lookup of `b` finds inode 7.
    /// 2. The other client gives the name `b` to inode 8.
    /// 3. The grant brings inode 7, which no longer has that name. So the shadow still does not know `b`.
    ///
    /// Once the old lookup is forgotten, `b` is looked up again.
    pub(super) fn forget_granted(&mut self, is_borrowed: impl Fn(Ino) -> bool) {
        self.found.retain(|(at, ino)| {
            let is_granted = match ino {
                Some(ino) => is_borrowed(*ino),
                // For a name that does not exist, the shadow needs only the directory.
                None => is_borrowed(at.parent),
            };
            !is_granted
        });
    }
}

pub(super) enum LookupResult {
    Exists(Ino),
    NoSuchName,
    PreventsQueueing,
}

impl LookupResult {
    pub(super) fn new(command: &Command, answer: Result<Answer, Failure>) -> Result<LookupResult, Failure> {
        let is_rename = matches!(command, Command::Rename { .. });
        Ok(match answer {
            // The move of a directory is never queued.
            Ok(Answer::Attributes(found)) if is_rename && found.kind == FileKind::Directory => Self::PreventsQueueing,
            Ok(Answer::Attributes(found)) => Self::Exists(found.ino),
            Err(Failure::Refused(Refusal::NoSuchName)) => Self::NoSuchName,
            Ok(_) | Err(Failure::Refused(_)) => Self::PreventsQueueing,
            Err(failure) => return Err(failure),
        })
    }
}
