//! Answers the retry of a request without a second entry.
//!
//! For example, the leader's link is slow, and a small write waits for 12 s behind large ones. The client's attempt
//! ends after 8 s. If the retry got an entry of its own, it would wait at the end of the queue again, and so would each
//! further retry: the write would be executed, but its client would never learn that. So the retry waits for the first
//! entry, and then gets the reply that the state has kept.

use crate::replica::Replica;
use keelfs_base::timing::READ_INDEX_TIME;
use keelfs_fs::{Command, Outcome, Request, Sequence, SessionId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Instant;
use tokio_util::sync::CancellationToken;

/// The proposals that openraft is not done with. Each has a token that is cancelled when it is done.
/// [`PROPOSED_BYTES_MAX`](super::PROPOSED_BYTES_MAX) limits their number.
#[derive(Default)]
pub(crate) struct Pending(Mutex<BTreeMap<(SessionId, Sequence), CancellationToken>>);

impl Pending {
    pub(super) fn begin(&self, request: &Request) {
        if let Some(key) = key_of(request) {
            self.0.lock().entry(key).or_default();
        }
    }

    pub(super) fn end(&self, request: &Request) {
        if let Some(done) = key_of(request).and_then(|key| self.0.lock().remove(&key)) {
            done.cancel();
        }
    }

    async fn until_done(&self, request: &Request) {
        if let Some(done) = key_of(request).and_then(|key| self.0.lock().get(&key).cloned()) {
            done.cancelled().await;
        }
    }
}

/// What all attempts of a request share. `None`: the request has no session, or is `Queued`, which has its own numbers.
fn key_of(request: &Request) -> Option<(SessionId, Sequence)> {
    let has_sequence = request.session != SessionId(0) && !matches!(request.command, Command::Queued(_));
    has_sequence.then_some((request.session, request.sequence))
}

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
