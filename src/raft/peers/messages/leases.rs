//! The headers of the messages by which a node gets a [lease](crate::leases) from the leader.

use serde::{Deserialize, Serialize};

/// A node reports what it has heard, and asks for a lease or returns it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeaseRequest {
    /// Identifies the sender's process among those of its node.
    pub run: u64,
    /// The leader's term, as the sender knows it.
    pub term: u64,
    /// The sender has heard the entries up to this index: neither it nor its clients give answers that these entries
    /// outdate. 0 if the sender has received no entry of the term `term` yet: its log may then end with entries that
    /// the leader will replace.
    pub heard: u64,
    /// The sender gives its lease back.
    pub ends: bool,
}

/// The lease that the leader of `term` grants. The default value grants none.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LeaseAnswer {
    pub term: u64,
    /// The leader's last entry. The holder of a new lease answers nothing before it has applied that entry.
    pub first: u64,
    /// How long the lease lasts, from when the request arrived at the leader. 0: no lease is granted.
    pub micros: u64,
}
