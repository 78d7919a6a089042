//! The rules by which entries are applied, in each format of the state.
//!
//! The log stores commands, and not their effects. So a stored entry must be replayed by the rules of its time, and no
//! method here may be deleted.

use crate::{CORRECTED_CLOCK_FORMAT, COURTESY_FORMAT, UNCHANGED_FORMAT};

/// The rules of the format with this number.
#[derive(Clone, Copy)]
pub struct Rules(pub u32);

impl Rules {
    /// The names of an inode's attributes must fit into one result of `listxattr(2)`.
    pub fn limits_xattr_list(self) -> bool {
        self.0 >= 3
    }

    /// A directory records when it was moved, so that an incremental backup can save everything below it.
    pub fn records_moves(self) -> bool {
        self.0 >= 5
    }

    /// A fencing token is at least the log index of its grant. Earlier, it was the number of exclusive grants on its
    /// inode. Each of those needed a log entry, so tokens still rise across the upgrade.
    pub fn has_global_tokens(self) -> bool {
        self.0 >= 6
    }

    /// The session of a `keelfs lock` keeps no orphan except the file that it has locked.
    pub fn lock_sessions_hold_few_orphans(self) -> bool {
        self.0 >= 8
    }

    /// A silent borrower gets courtesy, and the state lists the lost delegations.
    pub fn has_courtesy(self) -> bool {
        self.0 >= COURTESY_FORMAT
    }

    pub fn snapshots_omit_orphans(self) -> bool {
        self.0 >= 11
    }

    /// The wall-clock time of the state falls with a clock that is set back.
    pub fn follows_corrected_clock(self) -> bool {
        self.0 >= CORRECTED_CLOCK_FORMAT
    }

    /// A merge compares files by their fingerprints. Earlier, it compared the extents themselves.
    pub fn compares_fingerprints(self) -> bool {
        self.0 >= 13
    }

    pub fn has_drafts(self) -> bool {
        self.0 >= 16
    }

    /// A merge keeps the deadlines below a directory that stays in a folder for temporary files.
    pub fn merge_keeps_deadlines(self) -> bool {
        self.0 >= UNCHANGED_FORMAT
    }

    /// An expiry that can wait recalls a delegation with `Cause::Expiry`.
    pub fn has_expiry_cause(self) -> bool {
        self.0 >= UNCHANGED_FORMAT
    }

    /// The newest snapshot of a schedule is not deleted early, and early deletions are recorded.
    pub fn spares_newest_snapshots(self) -> bool {
        self.0 >= 17
    }

    /// A full list refuses a snapshot whatever its verdict, which may be older than the last snapshot.
    pub fn keeps_snapshots(self) -> bool {
        self.0 >= 18
    }

    /// The reply to a copy says whether the copy has reached the end of its source.
    pub fn reports_whole_copies(self) -> bool {
        self.0 >= 18
    }

    /// Links and moves obey the rules for expiries.
    pub fn checks_new_names(self) -> bool {
        self.0 >= 18
    }

    /// A file keeps its expiry when a transaction writes it.
    pub fn transactions_keep_expiry(self) -> bool {
        self.0 >= 18
    }

    /// Directories with entries and hard links cannot enter a folder for temporary files.
    pub fn folders_refuse_names(self) -> bool {
        self.0 == 18
    }

    /// An expiry removes only the names that it was meant for: a folder deadline those in folders, and a file with
    /// several names gets no expiry of its own.
    pub fn expires_names(self) -> bool {
        self.0 >= 19
    }

    /// New snapshots show the files that have a deadline, and a merge accepts the rounded deadlines of their copies.
    pub fn snapshots_have_expiring(self) -> bool {
        self.0 >= 19
    }
}
