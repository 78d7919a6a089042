//! The headers of the messages by which a node gets a [lease](crate::leases) from the leader.

use bytes::Bytes;
use keelfs_net::Message;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A node reports what it has heard, and asks for a lease or returns it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeaseRequest {
    /// A number that changes with each start of the sender, and with each lease that it returns.
    pub run: u64,
    /// The leader's term, as the sender knows it.
    pub term: u64,
    /// The sender has heard the entries up to this index. 0 if it has received no entry of `term` yet.
    pub heard: u64,
    /// The sender gives its lease back.
    pub ends: bool,
}

/// The lease that the leader of `term` grants. The default value grants none.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LeaseAnswer {
    pub term: u64,
    /// The index of the leader's last entry, which a new leaseholder must apply before it answers any read.
    pub first: u64,
    /// How long the lease lasts on the leader, from when the request arrived there. 0: no lease is granted.
    pub micros: u64,
}

/// Add to a [`LeaseAnswer`] how much longer each change takes while the receiver has a lease. The time travels in the
/// message body, in microseconds (u32, little endian), where earlier releases ignore it.
pub fn with_lease_delay(response: Message, delay: Duration) -> Message {
    let micros = u32::try_from(delay.as_micros()).unwrap_or(u32::MAX);
    Message { body: Bytes::copy_from_slice(&micros.to_le_bytes()), ..response }
}

/// Zero if the leader runs an earlier release, which sends no delay.
pub fn lease_delay(body: &[u8]) -> Duration {
    let micros = body.first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes));
    Duration::from_micros(micros.into())
}
