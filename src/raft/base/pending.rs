//! The leader's proposals that openraft is not done with, so that a retry can wait for the entry of its first attempt.

use keelfs_fs::{Command, Request, Sequence, SessionId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio_util::sync::CancellationToken;

/// Each proposal has a token that is cancelled when openraft is done with it. The limit on the proposals in flight bounds
/// their number.
#[derive(Default)]
pub struct Pending(Mutex<BTreeMap<(SessionId, Sequence), CancellationToken>>);

impl Pending {
    pub fn begin(&self, request: &Request) {
        if let Some(key) = key_of(request) {
            self.0.lock().entry(key).or_default();
        }
    }

    pub fn end(&self, request: &Request) {
        if let Some(done) = key_of(request).and_then(|key| self.0.lock().remove(&key)) {
            done.cancel();
        }
    }

    pub(crate) async fn until_done(&self, request: &Request) {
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
