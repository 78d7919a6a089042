//! Lets the retry of a request wait for the entry of an earlier attempt.
//!
//! For example, the leader's link is slow, and a small write waits for 12 s behind large ones. The client's attempt
//! ends after 8 s. If the retry got an entry of its own, it would wait at the end of the queue again, and so would each
//! further retry: the write would be executed, but its client would never learn that. With this module, the retry gets
//! the outcome of the first entry, which to the client is only a slow response.

use crate::base::types::Stamped;
use futures_util::future::{BoxFuture, Shared};
use keelfs_fs::{Outcome, Request, Sequence, SessionId};
use keelfs_protocol::TryError;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The result of a proposal, for any number of attempts.
pub(super) type SharedResult = Shared<BoxFuture<'static, Result<Outcome, TryError>>>;

/// The proposals that openraft is not done with. [`PROPOSED_BYTES_MAX`](super::PROPOSED_BYTES_MAX) limits their number.
#[derive(Default)]
pub(crate) struct Pending(Mutex<BTreeMap<(SessionId, Sequence), (Arc<Stamped>, SharedResult)>>);

impl Pending {
    pub(super) fn insert(&self, stamped: Arc<Stamped>, result: SharedResult) {
        let Request { session, sequence, .. } = stamped.request;
        // Equal requests without a session are no retries of each other.
        if session != SessionId(0) {
            self.0.lock().insert((session, sequence), (stamped, result));
        }
    }

    pub(super) fn remove(&self, request: &Request) {
        self.0.lock().remove(&(request.session, request.sequence));
    }

    /// The result of an earlier attempt of this request, if that attempt is pending.
    pub(super) fn result_of(&self, request: &Request) -> Option<SharedResult> {
        let pending = self.0.lock();
        let (earlier, result) = pending.get(&(request.session, request.sequence))?;
        (earlier.request == *request).then(|| result.clone())
    }
}
