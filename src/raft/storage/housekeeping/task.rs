//! The task of housekeeping, and what it remembers from one round to the next.

use crate::base::settings::Tuning;
use crate::parts::Parts;
use crate::storage::machine::Raft;
use keelfs_fs::LogIndex;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(super) const INTERVAL: Duration = Duration::from_millis(500);
/// Writes have paused if the log has grown by less than `PAUSE_BYTES` within `PAUSE_TIME`.
pub(super) const PAUSE_BYTES: u64 = 1 << 20;
pub(super) const PAUSE_TIME: Duration = Duration::from_secs(10);

pub struct Housekeeping {
    pub raft: Raft,
    pub parts: Arc<Parts>,
    pub tuning: Tuning,
}

pub(super) struct LastRounds {
    /// The last purged entry that a round has seen. A further purge makes reclaiming due.
    pub(super) purged: u64,
    pub(super) reclaimed: LastReclaim,
    /// When a snapshot was last triggered.
    pub(super) snapshot_at: Instant,
    /// Since when a snapshot has been due, if one is.
    pub(super) due_since: Option<Instant>,
    /// The last snapshot and membership that were found to have the same address for this node
    /// ([`Housekeeping::leads_with_stale_snapshot`]).
    pub(super) same_address: Option<ComparedIndexes>,
    pub(super) is_full: bool,
    pub(super) is_space_short: bool,
    /// When the log had last grown by [`PAUSE_BYTES`].
    pub(super) grown_at: Instant,
    /// The index that was applied at `grown_at`.
    pub(super) grown_to: u64,
}

impl LastRounds {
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

pub(super) struct LastReclaim {
    pub(super) at: Instant,
    /// The index of the state that told which bodies are needed.
    pub(super) applied: LogIndex,
    /// No body below this index was needed. This is 0, except on a witness.
    pub(super) first_needed: LogIndex,
    pub(super) took: Duration,
    pub(super) work_left: WorkLeft,
}

/// What a later reclaiming can do even without any new entry.
#[derive(Clone, Copy, Default)]
pub(super) struct WorkLeft {
    /// Compaction moves only a limited number of bytes at a time, and has left some.
    pub(super) can_compact_more: bool,
    /// Some bodies were kept only because backups read them.
    pub(super) kept_for_backups: bool,
}
