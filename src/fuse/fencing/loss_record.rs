//! The record of a mount's [losses](super::losses) and present writers, which the mount stores in its [queue
//! marker](super::queue_marker). If the mount is killed, the next mount counts the kill as one more loss for those
//! writers.

use crate::callers::process::{Process, Ticks};
use crate::callers::program::Program;
use keelfs_fs::Ino;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Beyond this number, the two oldest losses are merged.
const LOSSES_MAX: usize = 16;
const WRITERS_MAX: usize = 256;

/// The content of a queue marker, as JSON. The format must stay readable: the next mount may be of another release.
#[derive(Default, Serialize, Deserialize)]
pub struct LossRecord {
    /// Oldest first.
    pub losses: Vec<Loss>,
    pub writers: Writers,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Loss {
    pub at: Ticks,
    pub writers: Writers,
    /// The inodes with lost changes. `None`: they are unknown, as for a merged loss or a loss of an earlier mount.
    #[serde(skip)]
    pub inodes: Option<BTreeSet<Ino>>,
    /// The mount need not search `/proc` for the writers again.
    #[serde(skip)]
    pub have_writers_ended: bool,
}

/// A set of programs.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Writers {
    #[serde(rename = "sessions")]
    pub sids: BTreeSet<u32>,
    /// The hashes of the programs' cgroups.
    #[serde(default)]
    cgroups: BTreeSet<u64>,
    /// Any program may belong to the set, because a writer could not be identified, or there were too many.
    includes_all: bool,
}

impl Writers {
    pub fn of<'a>(programs: impl Iterator<Item = &'a Program>) -> Writers {
        let mut writers = Writers::default();
        for program in programs {
            let is_unidentified = program.first_process().is_none();
            let sids = program.sids().collect();
            writers.add(Writers { sids, cgroups: [program.cgroup].into(), includes_all: is_unidentified });
        }
        writers
    }

    pub fn includes(&self, sid: u32) -> bool {
        self.includes_all || self.sids.contains(&sid)
    }

    fn are_unrelated_to(&self, program: &Program) -> bool {
        let may_share_cgroup = self.includes_all || self.cgroups.contains(&program.cgroup);
        program.is_service && !may_share_cgroup
    }

    fn is_empty(&self) -> bool {
        self.sids.is_empty() && !self.includes_all
    }

    fn add(&mut self, more: Writers) {
        if more.includes_all || self.sids.len() + more.sids.len() > WRITERS_MAX {
            self.includes_all = true;
        } else {
            self.sids.extend(more.sids);
            self.cgroups.extend(more.cgroups);
        }
    }
}

impl Loss {
    pub fn new(at: Ticks, writers: Writers, inodes: Option<BTreeSet<Ino>>) -> Loss {
        Loss { at, writers, inodes, have_writers_ended: false }
    }

    pub(crate) fn is_same_as(&self, other: &Loss) -> bool {
        self.at == other.at && self.writers == other.writers
    }

    /// Whether this program may have lost changes of its own.
    pub(crate) fn may_have_hit(&self, program: &Program) -> bool {
        program.may_have_run(self.at, |sid| self.writers.includes(sid))
    }

    pub(crate) fn has_lost_changes_of(&self, ino: Ino) -> bool {
        self.inodes.as_ref().is_some_and(|inodes| inodes.contains(&ino))
    }

    /// Whether a sync of this inode must fail for a program that has lost nothing itself. Such a program may sync on
    /// behalf of a writer, and a success would tell the writer that its changes are durable.
    pub(crate) fn fails_sync(&self, program: &Program, ino: Ino, is_directory: bool) -> bool {
        let is_older_than_loss = program.may_have_run(self.at, |_any_sid| true);
        if !is_older_than_loss {
            return false;
        }
        if self.has_lost_changes_of(ino) {
            return true;
        }

        if self.writers.are_unrelated_to(program) {
            return false;
        }
        // The sync of any directory may be meant to cover the lost changes.
        let are_inodes_unknown = self.inodes.is_none();
        is_directory || are_inodes_unknown
    }
}

impl LossRecord {
    pub fn add(&mut self, loss: Loss) {
        self.losses.push(loss);
        self.losses.sort_by_key(|loss| loss.at);
        if self.losses.len() > LOSSES_MAX {
            // With the later time and the writers of both, the merged loss concerns every program that either loss
            // concerned.
            let oldest = self.losses.remove(0);
            let merged = &mut self.losses[0];
            merged.inodes = None;
            merged.have_writers_ended &= oldest.have_writers_ended;
            merged.writers.add(oldest.writers);
        }
    }

    /// Add the losses from the text of an earlier mount's marker. Returns the writers with changes in that mount's
    /// queue.
    pub fn import_losses(&mut self, marker: &str) -> Writers {
        // If the marker is damaged, any program may have had changes.
        let damaged = LossRecord { losses: Vec::new(), writers: Writers { includes_all: true, ..Writers::default() } };
        let LossRecord { mut losses, writers } = serde_json::from_str(marker).unwrap_or(damaged);

        // After a lazy unmount, the earlier mount may still run, and its marker is read again and again.
        losses.retain(|new| !self.losses.iter().any(|old| old.is_same_as(new)));
        for loss in losses {
            self.add(loss);
        }
        writers
    }

    /// An earlier mount that has ended with `writers` in its queue was killed.
    pub fn add_loss_if_killed(&mut self, writers: Writers) {
        if !writers.is_empty() {
            tracing::error!(
                "the previous mount here was killed, and may have lost its last changes; restart the programs that have \
                 made them, and repeat their work"
            );
            // The time of the kill is unknown, so the start of this process stands in for it. The present time would
            // also include programs that have started since and wait for this mount, although they have lost nothing.
            let at = Process::read(std::process::id()).map_or_else(Ticks::now, |own| own.started);
            self.add(Loss::new(at, writers, None));
        }
    }
}
