//! Sends a lock command, unless the lock is polled, and a query shows that it is still taken.
//!
//! Leaving the command out changes nothing. The query is linearizable, so it finds only conflicts that would refuse the
//! command. The query also has the command's side effect: if the holder's mount has been silent beyond its session's
//! lifetime, asking for the lock ends that session.

use crate::locks::WantedLock;
use crate::mounted::Mounted;
use bytes::Bytes;
use keelfs_fs::{Answer, Command, Credentials, Query, Refusal, Reply, SessionId};
use keelfs_proxy::Failure;
use std::time::Instant;

impl Mounted {
    pub(super) async fn submit_lock(
        &self,
        session: SessionId,
        credentials: Credentials,
        command: Command,
        deadline: Instant,
    ) -> Result<Reply, Failure> {
        let submit = |command| self.proxy.submit_within(session, credentials, command, Bytes::new(), deadline);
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
                // The query has timed out, and the command has the same deadline.
                Err(failure @ (Failure::Borrowed | Failure::Backlog)) => return Err(failure),
                // `Unknown` would tell the caller that it may have got the lock. But no command was sent.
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
