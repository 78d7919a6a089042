//! What all requests and responses share: their message kinds, and the encoding of deadlines.

use keelfs_base::codec::{self, CodecError};
use keelfs_net::Message;
use serde::de::DeserializeOwned;
use std::time::{Duration, Instant};

/// The lowest message kind of this protocol. Lower kinds belong to `raft`.
pub const KIND_FIRST: u8 = 64;
pub(crate) const KIND_REQUEST: u8 = KIND_FIRST;
pub(crate) const KIND_RESPONSE: u8 = KIND_FIRST + 1;

/// The longest time that a node works on one request, even if the sender allows more.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// `what` names the message in errors.
pub(crate) fn decode<T: DeserializeOwned>(what: &'static str, message: &Message, kind: u8) -> Result<T, CodecError> {
    if message.kind == kind {
        codec::decode(what, &message.header)
    } else {
        Err(CodecError::Undecodable { what, why: format!("message kind {}, not {kind}", message.kind) })
    }
}

pub fn wait_ms(deadline: Instant) -> u32 {
    deadline.saturating_duration_since(Instant::now()).min(WAIT_MAX).as_millis() as u32
}

/// The deadline of a request that has just arrived.
pub fn deadline(wait_ms: u32) -> Instant {
    Instant::now() + Duration::from_millis(wait_ms.into()).min(WAIT_MAX)
}
