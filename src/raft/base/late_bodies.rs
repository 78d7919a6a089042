//! Keeps the data, or *body*, of a write that the leader has refused as too late, so that the client need not send the
//! data again.
//!
//! A delayed write must not take effect after its sender has lost a lock. So the leader refuses an attempt that was
//! sent before the last [*barrier*](super::barrier), a moment at which a lock may have been taken from its holder. The
//! client then sends the command again. But on a slow link, a large body may travel for longer than the time between
//! two barriers, so every attempt would be late. The leader therefore keeps the body of a late attempt. The client
//! repeats only the command, which is small and arrives quickly.

use bytes::Bytes;
use keelfs_fs::{Request, Sequence, SessionId};
use parking_lot::Mutex;
use std::collections::VecDeque;

/// Beyond these limits, the oldest bodies are dropped. A body is needed only until the client's next attempt arrives.
const BODIES_MAX: usize = 256;
const BYTES_MAX: usize = 16 << 20;

/// The kept bodies, oldest first.
#[derive(Default)]
pub struct LateBodies(Mutex<VecDeque<LateBody>>);

struct LateBody {
    session: SessionId,
    sequence: Sequence,
    body: Bytes,
}

impl LateBodies {
    /// Keep the body of a request that was refused as late.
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

    /// Remove and return the body that was kept for this request. `None`: there is none of the right length.
    pub fn remove(&self, request: &Request) -> Option<Bytes> {
        let mut all = self.0.lock();
        let is_of_request = |kept: &LateBody| kept.session == request.session && kept.sequence == request.sequence;
        let position = all.iter().position(is_of_request)?;
        let body = all.remove(position)?.body;
        (body.len() as u64 == request.command.body_length()).then_some(body)
    }
}
