//! The hash of the whole state, by which replicas find out whether they have diverged.
//!
//! Nodes of different releases compare their hashes, so a new part of the state must not change the hash of a state
//! that an earlier release can have. Most parts therefore count only from the format that has introduced them. A few
//! count only while they are present.

use super::State;
use super::hash::hash_of;
use crate::{DELEGATIONS_FORMAT, FORMAT_MIN, OUTAGES_FORMAT, SNAPSHOTS_FORMAT};

impl State {
    /// Cheap, because each map maintains its digest. Replicas with equal `applied` have equal hashes.
    pub fn hash(&self) -> u128 {
        let mut hash = self.hash_by_format();
        if let Some(witnesses) = &self.witnesses {
            hash = hash_of(&(hash, witnesses));
        }
        if let Some(deletion) = self.snapshots.early_deletion {
            hash = hash_of(&(hash, deletion));
        }
        if let Some(index) = self.snapshots.expiring_shown_since {
            hash = hash_of(&(hash, index));
        }
        hash
    }

    /// The formula of a released format never changes.
    fn hash_by_format(&self) -> u128 {
        let format = self.format;

        let oldest_parts = self.hash_of_oldest_parts();
        let quotas = self.quotas.digest();
        let next_token = self.locks.next_token();
        let base = match format {
            FORMAT_MIN => oldest_parts,
            3..=4 => hash_of(&(oldest_parts, format)),
            5 => hash_of(&(oldest_parts, format, quotas)),
            6 => hash_of(&(oldest_parts, format, quotas, next_token)),
            _ => hash_of(&(oldest_parts, format, [quotas, self.lifetimes.digest()], next_token)),
        };

        // The last arm is for format 11 and all later ones.
        let delegations = self.delegations.digests();
        match format {
            ..DELEGATIONS_FORMAT => base,
            DELEGATIONS_FORMAT => hash_of(&(base, delegations)),
            SNAPSHOTS_FORMAT => hash_of(&(base, delegations, self.snapshots.digest())),
            _ => {
                let losses = self.delegations.losses.digest();
                let hash = self.with_corrections(hash_of(&(base, delegations, self.snapshots.digest(), losses)));
                if format < OUTAGES_FORMAT { hash } else { hash_of(&(hash, self.outages.digests())) }
            }
        }
    }

    /// Without corrections, the hash stays as it was in the formats before them.
    pub(super) fn with_corrections(&self, hash: u128) -> u128 {
        if self.corrections.len() == 0 { hash } else { hash_of(&(hash, self.corrections.digest())) }
    }

    fn hash_of_oldest_parts(&self) -> u128 {
        hash_of(&(
            (self.applied, self.cluster, self.wall, self.next_ino, self.next_node),
            [
                self.inodes.digest(),
                self.dentries.digest(),
                self.extents.digest(),
                self.xattrs.digest(),
                self.sessions.digest(),
                self.replies.digest(),
                self.orphans.digest(),
                self.holds.digest(),
                self.nodes.digest(),
            ],
            self.locks.hash(),
        ))
    }
}
