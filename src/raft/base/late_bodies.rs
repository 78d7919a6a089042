//! Keeps the body of a write that the leader has refused as [late](super::barrier).
//!
//! On a slow link, a large body may travel for longer than the time between two barriers, so every attempt would be
//! late. With the body kept here, the client repeats only the command, which is small and arrives quickly.

use bytes::Bytes;
use keelfs_fs::{Request, Sequence, SessionId};
use parking_lot::Mutex;
use std::collections::VecDeque;

/// Beyond these limits, the oldest bodies are dropped. A body is needed only until the client's next attempt arrives.
const BODIES_MAX: usize = 256;
const BYTES_MAX: usize = 16 << 20;

/// Oldest first.
#[derive(Default)]
pub struct LateBodies(Mutex<VecDeque<LateBody>>);

struct LateBody {
    session: SessionId,
    sequence: Sequence,
    body: Bytes,
}

impl LateBodies {
    pub fn insert(&self, request: &Request, body: Bytes) {
        if body.is_empty() {
            return;
        }
        let mut all = self.0.lock();
        all.push_back(LateBody { session: request.session, sequence: request.sequence, body });
        while all.len() > BODIES_MAX || all.iter().map(|kept| kept.body.len()).sum::<usize>() > BYTES_MAX {
            all.pop_front();
        }
    }

    /// `None`: no body of the right length was kept for this request.
    pub fn remove(&self, request: &Request) -> Option<Bytes> {
        let mut all = self.0.lock();
        let is_of_request = |kept: &LateBody| kept.session == request.session && kept.sequence == request.sequence;
        let position = all.iter().position(is_of_request)?;
        let body = all.remove(position)?.body;
        (body.len() as u64 == request.command.body_length()).then_some(body)
    }
}
