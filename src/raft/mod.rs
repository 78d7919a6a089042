//! One node's replica of the file system. This is the only user of openraft.
//!
//! This crate gives openraft a log, a state machine and a network, and adds what Raft lacks: leases for reads, the
//! admission of nodes, the handling of full disks, and the repair of damage.
//!
//! Other crates use a [`Replica`]. For example, [`Replica::propose`] on the leader stamps a command with the time, and
//! passes it to openraft. `storage` appends the entry, `transport` sends it to the followers, and `storage` applies it
//! when it is committed.
//!
//! Each layer uses only itself and the layers with lower numbers.
//!
//! | layer | modules | contents |
//! |---|---|---|
//! | 1 | `base` | openraft's type parameters, formats, times, errors, the newest state, its events, and the states that backups read |
//! | 2 | `peers` | connections to the other nodes, and the messages |
//! | 3 | `members` | majorities, admission, the rules for changes of the membership, space on the members' disks, the bodies that a node keeps |
//! | 4 | `leases` | nodes and mounts answer reads by themselves |
//! | 5 | `parts` | what all later layers share |
//! | 6 | `storage` | openraft's log storage and state machine, Raft snapshots, freeing disk space |
//! | 7 | `repair` | damaged data is replaced with copies of peers; replicas are compared |
//! | 8 | `transport` | the requests of Raft that a node sends, and the entries that it receives |
//! | 9 | `replica` | the interface for other modules: propose, read, respond to peers, change the membership, replace a leader, defragment files, let witnesses free data |
//! | 10 | `start` `recover` `stored` | the start of a replica; a new cluster from the log of a lost one; the files of a stopped node |
//!
//! Deliberately absent: a replica never founds a cluster by itself, and never retries a proposal. The client repeats
//! its request instead (`proxy::client`).
//!
//! Decisions:
//!
//! * A restarted leader does not resume its term, although openraft could do that. It would lead at once, before the
//!   other members have checked that its disk is not an old copy (`members::admission`).
//! * Pre-vote is on.
//! * A proposal is in memory only once. The log's writer, its cache of recent entries and the messages to all peers
//!   share that copy. At most 64 MiB of proposals are in flight.
//! * A storage error, a panic in openraft, or an entry that cannot be decoded ends the replica for good
//!   ([`Replica::failed`]). The process must then end, and its next start recovers from the log.
//!
//! Sources: Ongaro's thesis (chapters 4 to 6); openraft 0.10.2. The workspace's `Cargo.toml` lists what we assume of
//! that version, and comments name the places in its source.

mod base;
mod leases;
mod members;
mod parts;
mod peers;
mod recover;
mod repair;
mod replica;
mod start;
mod storage;
mod stored;
mod transport;

pub use base::blocking::compute;
pub use base::clock::wall as wall_clock;
pub use base::errors::ReplicaFailure;
pub use base::history::History;
#[doc(hidden)]
pub use base::hold::is_format_held;
pub use base::pauses;
pub use base::payload::{Recorded, StoredVote, decode_vote, recorded};
pub use base::settings::{Timing, Tuning};
/// The error of [`Replica::read_body`].
pub use keelfs_log::StorageError;
pub use keelfs_protocol::{
    Comparison, Events, FailureTolerance, Finding, Gap, Invalidation, Member, MemberChange, MemberChanged, NodeKind,
    ReplicaStatus, Roster, RosterEntry, ScrubStatus, TargetRole, TryError,
};
pub use leases::{FarClient, FarReaders, LeaseCounts, LocalAnswer};
pub use members::catching_up::CatchUp;
pub use members::changes::IN_PROGRESS as CHANGE_IN_PROGRESS;
pub use members::changes::{MemberError, member_name};
#[doc(hidden)]
pub use recover::LostData;
pub use recover::{LogEnd, lead_alone, log_end};
pub use replica::Replica;
pub use replica::gauges::Gauges;
pub use replica::rewriter::Rewriting;
pub use storage::entries::supply;
pub use stored::StoredTree;

/// The default log filter of a node. openraft's messages are for its developers: it warns several times a second about
/// an unreachable peer, and reports calls that fail during a stop as errors.
pub const LOG_FILTER: &str = "info,openraft=error,openraft::raft=off";

/// For fuzz tests: whether these bytes are the command of an entry with a body of this length.
#[doc(hidden)]
pub fn fuzz_command(command: &bytes::Bytes, body_length: u32) -> bool {
    base::payload::decode(command, keelfs_log::Body::Absent(body_length)).is_ok()
}

/// For fuzz tests: whether this message of a peer can be decoded.
#[doc(hidden)]
pub fn fuzz_message(message: &keelfs_net::Message) -> bool {
    peers::messages::is_decodable(message)
}

#[cfg(test)]
mod tests;
