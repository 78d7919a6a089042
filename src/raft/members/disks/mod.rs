//! How much space the disks of the members have, and what that means for commands.
//!
//! No change may be left half done because a disk is full. The state machine cannot refuse a command for lack of space:
//! it must return the same on all replicas, and their disks differ. So the leader predicts the space on each disk
//! ([`estimates`]), and refuses a command that would not fit before proposing it ([`leader`]).
//!
//! Commands that do not make the tree grow are proposed even on full disks. Most important are deletions, by which a
//! full cluster can be emptied. These commands use the log's reserve ([`keelfs_log::FreeSpace`]). If a leader's reserve
//! is used up too, it proposes nothing until there is space or another node leads.

mod estimates;
mod follower;
mod leader;

pub use follower::EntryContents;
pub use leader::{Decision, TransferAttempt};

use crate::peers::messages::DiskReport;
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_log::{FreeSpace, Log};
use keelfs_net::NodeId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// About how many bytes a record of the log needs in addition to its command and body.
pub const RECORD_BYTES: usize = 168;
/// A disk with less space than the largest body counts as full.
const FULL_BYTES: u64 = BODY_BYTES_MAX as u64;
/// The last part of the reserve, which only votes and the few entries that Raft itself creates may use.
const VOTES_BYTES: u64 = 1 << 20;
const MEASURE_AGAIN: Duration = Duration::from_millis(50);
/// A disk with less space is nearly full: no measurement is reused, and unused bodies are freed as soon as possible.
const NEARLY_FULL_BYTES: u64 = 256 << 20;
/// A peer whose last report is older than this counts as unreachable.
pub const SILENT_AFTER: Duration = Duration::from_secs(5);

pub struct Disks {
    own: NodeId,
    log: Log,
    measured: Mutex<Option<(Instant, FreeSpace)>>,
    /// Bytes of entries that were accepted from a leader and may not be written yet.
    accepted: AtomicU64,
    known: Mutex<KnownSpace>,
    /// Notified when this node has had no space for entries or a Raft snapshot of the leader.
    shortage: Notify,
}

#[derive(Default)]
struct KnownSpace {
    peers: BTreeMap<NodeId, (Instant, DiskReport)>,
    witnesses: BTreeSet<NodeId>,
    /// When this node last refused entries. `None`: it never has, or has accepted entries since.
    refused: Option<Instant>,
    /// Since when this node, as the leader, tries to transfer leadership.
    transferring_since: Option<Instant>,
    /// When this node, as the leader, first decided about a command. It stands for the start of the leadership.
    first_decision: Option<Instant>,
}

impl Disks {
    pub fn new(own: NodeId, log: Log) -> Disks {
        Disks {
            own,
            log,
            measured: Mutex::default(),
            accepted: AtomicU64::new(0),
            known: Mutex::default(),
            shortage: Notify::new(),
        }
    }

    pub fn free_space(&self) -> FreeSpace {
        let mut measured = self.measured.lock();
        match *measured {
            Some((at, space)) if at.elapsed() < MEASURE_AGAIN && space.free > NEARLY_FULL_BYTES => space,
            _ => {
                let space = self.log.free_space();
                *measured = Some((Instant::now(), space));
                space
            }
        }
    }

    /// The leader subtracts the size of the entries after `durable` from `free`. Therefore `durable` is read first: an
    /// entry that is written between the two reads is then counted twice, whereas in the other order it would not be
    /// counted at all.
    pub fn report(&self) -> DiskReport {
        let durable = self.log.state().durable.map_or(0, |id| id.index);
        DiskReport { free: self.free_space().free, durable }
    }

    pub fn is_full(&self) -> bool {
        self.free_space().free < FULL_BYTES
    }

    /// Whether the largest write of a user would be refused. The leader accepts a write only if [`FULL_BYTES`] remain
    /// after it, so this is true one body earlier than [`Disks::is_full`].
    pub fn refuses_writes(&self) -> bool {
        self.free_space().free < FULL_BYTES + BODY_BYTES_MAX as u64
    }

    /// Whether even the reserve is used up, so that this leader must not append any more. `in_flight` is the bytes of
    /// the proposals in progress.
    pub fn is_exhausted(&self, in_flight: u64) -> bool {
        self.free_space().all < VOTES_BYTES + in_flight
    }

    pub fn is_nearly_full(&self) -> bool {
        self.free_space().free < NEARLY_FULL_BYTES
    }
}

#[cfg(test)]
mod tests;
