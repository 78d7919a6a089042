//! Answers the retry of a request without a second entry.
//!
//! For example, the leader's link is slow, and a small write waits for 12 s behind large ones. The client's attempt
//! ends after 8 s. If the retry got an entry of its own, it would wait at the end of the queue again, and so would each
//! further retry: the write would be executed, but its client would never learn that. So the retry waits for the first
//! entry, and then gets the reply that the state has kept.

use crate::replica::Replica;
use keelfs_base::timing::READ_INDEX_TIME;
use keelfs_fs::{Outcome, Request};
use std::time::Instant;

impl Replica {
    /// The outcome of an earlier attempt of this request. `None`: the request needs an entry.
    pub(super) async fn earlier_outcome(&self, request: &Request) -> Option<Outcome> {
        self.pending.until_done(request).await;
        let kept = || self.state().kept_reply(request).cloned();
        let outcome = kept()?;
        if !request.command.delivery().ends_with_session {
            return Some(outcome);
        }

        // This node may have been deposed unawares. Its successor may have ended the session, and given the session's
        // lock to another client. So read the state as a query does.
        let index = self.read_index().await.ok()?;
        let is_current = self.wait_applied(index, Instant::now() + READ_INDEX_TIME).await;
        if is_current { kept() } else { None }
    }
}
