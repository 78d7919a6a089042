//! A `Flush` request with entries of the queue, and the cluster's final answer to it.
//!
//! With write-behind, a client queues its changes, and the [sender](super) later sends the queue in `Flush` requests. A
//! request or its response may get lost. So the sender keeps each request, and repeats it until the answer is *final*:
//! the cluster has either confirmed the entries, or refused them for good.

use crate::behind::borrower::SendTime;
use crate::behind::queue::{Batch, Payload};
use crate::session::Session;
use bytes::Bytes;
use keelfs_base::uptime::since_boot;
use keelfs_fs::{DelegationStatus, Queued, Refusal};
use keelfs_protocol::Flush;
use std::time::Instant;

/// The cluster's final answer to a request. After a refusal, the queue cannot continue.
pub(super) type FlushResult = Result<DelegationStatus, Refusal>;

/// A request that the cluster has not confirmed yet.
pub(super) struct PendingFlush {
    pub(super) flush: Flush,
    /// The concatenated data of the entries.
    pub(super) body: Bytes,
    /// The sizes of the changes, and the inodes and names that they touch. Until the final answer, the sizes count
    /// towards the queue's limit, and the cache treats what is touched as outdated.
    pub(super) payload: Payload,
    /// When the request was first sent, by two clocks. `at` measures the round trip. `since_boot` continues while the
    /// machine sleeps, and is the moment from which a confirmation extends the client's right to write behind.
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

/// The request for these entries. Each try sets its own `wait_ms`, the time for which the client waits.
///
/// Like a command, the request carries `first_outstanding`, the session's lowest sequence number that still awaits a
/// reply. The cluster then no longer executes commands with lower numbers. Otherwise a command that the client has
/// given up could arrive late, and be executed after these newer entries.
pub(super) fn flush_request(session: &Session, entries: Vec<Queued>) -> Flush {
    Flush { session: session.id, first_outstanding: session.first_outstanding(), entries, wait_ms: 0 }
}
