//! Sends a lock command, and saves the log entries of programs that poll a lock.
//!
//! A refused command costs a log entry too, and a standby program may ask for a lock for ever. So after many refusals a
//! lock counts as *polled*, and each request for it begins with a query. The query is linearizable, so it refuses only
//! what the command would refuse. It also has the command's side effect: the cluster extends the session of a silent
//! mount only until another client asks for one of its locks (*courtesy* in docs/architecture-features.md).
//!
//! A lock no longer counts as polled once it was found free. Its holder may lock again right after each unlock. A
//! command alone can arrive in between, but a command that first waits for a query would always come too late.

use crate::locks::WantedLock;
use crate::mounted::Mounted;
use bytes::Bytes;
use keelfs_fs::{Answer, Command, Credentials, Query, Refusal, Reply, SessionId};
use keelfs_proxy::Failure;
use std::time::Instant;

impl Mounted {
    /// Submit a lock command, unless a query shows that it would be refused.
    pub(super) async fn submit_lock(
        &self,
        session: SessionId,
        credentials: Credentials,
        command: Command,
        deadline: Instant,
    ) -> Result<Reply, Failure> {
        let submit = |command| self.proxy.submit_within(session, credentials, command, Bytes::new(), deadline);
        // Only a request that does not wait can be polled.
        let Command::Lock { ino, owner, range, mode, wait: false, .. } = command else {
            return submit(command).await;
        };

        let lock = WantedLock { ino, range, mode };
        if self.locks.is_polled(lock) {
            match self.proxy.query(Query::TestLock { ino, session, owner, range, mode }, deadline).await {
                Ok(Answer::Lock(Some(_))) => return Err(Refusal::LockConflict.into()),
                Ok(_) => self.locks.note_free(lock),
                // The query has told nothing about the lock, so let the command decide.
                Err(Failure::Refused(_) | Failure::Stopped(_) | Failure::Damaged(_)) => {}
                Err(failure @ (Failure::Borrowed | Failure::Backlog)) => return Err(failure),
                // No command was sent, so the lock must not count as perhaps held.
                Err(Failure::NoMajority | Failure::Unknown) => return Err(Failure::NoMajority),
            }
        }

        let reply = submit(command).await;
        match reply {
            Ok(_) => self.locks.note_free(lock),
            Err(Failure::Refused(Refusal::LockConflict)) => self.locks.note_refused(lock),
            Err(_) => {}
        }
        reply
    }
}
