//! A `Flush` request with entries of the queue, which the sender keeps until the final answer.

use crate::behind::borrower::SendTime;
use crate::behind::queue::{Batch, Payload};
use crate::session::Session;
use bytes::Bytes;
use keelfs_base::uptime::since_boot;
use keelfs_fs::{DelegationStatus, Queued, Refusal};
use keelfs_protocol::Flush;
use std::time::Instant;

pub(super) type FlushResult = Result<DelegationStatus, Refusal>;

pub(super) struct PendingFlush {
    pub(super) flush: Flush,
    /// The concatenated data of the entries.
    pub(super) body: Bytes,
    pub(super) payload: Payload,
    pub(super) sent: SendTime,
}

impl PendingFlush {
    pub(super) fn new(session: &Session, Batch { entries, payload }: Batch) -> PendingFlush {
        let body = match &payload.bodies[..] {
            [only] => only.clone(),
            several => several.concat().into(),
        };
        let sent = SendTime { at: Instant::now(), since_boot: since_boot() };
        PendingFlush { flush: flush_request(session, entries), body, payload, sent }
    }
}

/// Each try sets its own `wait_ms`.
///
/// Like a command, the request carries `first_outstanding`. Otherwise a command that the client has given up could
/// arrive late, and be executed after these newer entries.
pub(super) fn flush_request(session: &Session, entries: Vec<Queued>) -> Flush {
    Flush { session: session.id, first_outstanding: session.first_outstanding(), entries, wait_ms: 0 }
}
