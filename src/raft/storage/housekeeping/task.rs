//! The task of housekeeping, and what it remembers from one round to the next.
//!
//! Without [housekeeping](super), the log would only grow. In each *round*, the task checks which of three steps is
//! due:
//!
//! 1. Write a Raft snapshot, here just called a *snapshot*.
//! 2. *Purge* the entries that the snapshot covers. Their *bodies*, which hold the data of files, stay on the disk.
//! 3. *Reclaim* the space of the bodies to which no file refers.
//!
//! What is due depends on when each step last ran, on the free space, and on whether writes have paused. [`LastRounds`]
//! remembers these facts.

use crate::base::settings::Tuning;
use crate::parts::Parts;
use crate::storage::machine::Raft;
use keelfs_fs::LogIndex;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often the task checks what is due.
pub(super) const INTERVAL: Duration = Duration::from_millis(500);
/// Writes have paused if the log has grown by less than `PAUSE_BYTES` within `PAUSE_TIME`.
pub(super) const PAUSE_BYTES: u64 = 1 << 20;
pub(super) const PAUSE_TIME: Duration = Duration::from_secs(10);

/// The task that keeps house for one replica.
pub struct Housekeeping {
    pub raft: Raft,
    pub parts: Arc<Parts>,
    pub tuning: Tuning,
}

/// What the earlier rounds of the task have found and done.
pub(super) struct LastRounds {
    /// The last purged entry that a round has seen. A further purge makes reclaiming due.
    pub(super) purged: u64,
    pub(super) reclaimed: LastReclaim,
    /// When a snapshot was last triggered.
    pub(super) snapshot_at: Instant,
    /// Since when a snapshot has been due, if one is. With a large state, each node waits for its own slot of time to
    /// write a snapshot, so that the nodes are not all slowed down at once.
    pub(super) due_since: Option<Instant>,
    /// The last snapshot and membership that were found to have the same address for this node. A leader needs a new
    /// snapshot if the addresses differ ([`Housekeeping::leads_with_stale_snapshot`]). The comparison reads the disk,
    /// so it is not repeated for this pair.
    pub(super) same_address: Option<ComparedIndexes>,
    /// The disk was full at the last check.
    pub(super) is_full: bool,
    /// The disk was full or nearly full at the last check.
    pub(super) is_space_short: bool,
    /// When the log had last grown by [`PAUSE_BYTES`].
    pub(super) grown_at: Instant,
    /// The index that was applied at `grown_at`.
    pub(super) grown_to: u64,
}

impl LastRounds {
    /// For a task that starts at the time `at`, when the entry `applied` is applied.
    pub(super) fn new(at: Instant, applied: LogIndex) -> LastRounds {
        let work_left = WorkLeft::default();
        let reclaimed = LastReclaim { at, applied, first_needed: LogIndex(0), took: Duration::ZERO, work_left };
        LastRounds {
            purged: 0,
            reclaimed,
            snapshot_at: at,
            due_since: None,
            same_address: None,
            is_full: false,
            is_space_short: false,
            grown_at: at,
            grown_to: applied.0,
        }
    }

    pub(super) fn have_writes_paused(&self) -> bool {
        self.grown_at.elapsed() >= PAUSE_TIME
    }
}

/// The log indexes of a snapshot and of a later membership.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct ComparedIndexes {
    pub(super) snapshot: u64,
    pub(super) membership: u64,
}

/// The last time that space was reclaimed.
pub(super) struct LastReclaim {
    pub(super) at: Instant,
    /// The index of the state that told which bodies are needed.
    pub(super) applied: LogIndex,
    /// No body below this index was needed. This is 0, except on a *witness*: a voter that keeps a body only until
    /// enough other nodes have it.
    pub(super) first_needed: LogIndex,
    pub(super) took: Duration,
    pub(super) work_left: WorkLeft,
}

/// What a later reclaiming can do even without any new entry.
#[derive(Clone, Copy, Default)]
pub(super) struct WorkLeft {
    /// Reclaiming also *compacts* nearly empty segments, by moving their remaining bodies. It moves only a limited
    /// number of bytes at a time, and has left some for the next time.
    pub(super) can_compact_more: bool,
    /// Some bodies were kept only because backups read them. They can be reclaimed when those backups have ended.
    pub(super) kept_for_backups: bool,
}
