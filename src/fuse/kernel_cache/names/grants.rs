//! The names that the kernel may have cached. Nothing here reads a clock, so a model can drive it.

use crate::callers::threads::Progress;
use keelfs_fs::{Attributes, Ino, Name, Object};
use std::time::Duration;

/// Each request searches all grants. A busy program has about ten.
const GRANTS_MAX: usize = 128;

/// One reply that lets the kernel cache the name of a directory.
struct NameGrant {
    number: u64,
    /// An [`Object::Name`].
    name: Object,
    directory: Ino,
    /// The name is right at least as long as the parent has these attributes.
    parent: Attributes,
    /// The lease has reported a change of the name, or has ended.
    is_touched: bool,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Unsent { caller: Progress },
    Sent { caller: Progress },
    Processed { expires: Duration },
}

pub struct NameGrants {
    grants: Vec<NameGrant>,
    last_number: u64,
    /// The longest time for which the kernel uses a name after the reply was processed.
    lifetime: Duration,
}

impl NameGrants {
    pub fn new(lifetime: Duration) -> NameGrants {
        NameGrants { grants: Vec::new(), last_number: 0, lifetime }
    }

    /// Returns the number of the new grant. `None`: there are too many.
    pub fn add(&mut self, parent: Attributes, name: Name, directory: Ino, caller: Progress) -> Option<u64> {
        if self.grants.len() >= GRANTS_MAX {
            return None;
        }
        self.last_number += 1;
        self.grants.push(NameGrant {
            number: self.last_number,
            name: Object::Name(parent.ino, name),
            directory,
            parent,
            is_touched: false,
            stage: Stage::Unsent { caller },
        });
        Some(self.last_number)
    }

    /// The reply does not let the kernel cache the name after all.
    pub fn withdraw(&mut self, number: u64) {
        self.grants.retain(|grant| grant.number != number);
    }

    pub fn note_sent(&mut self, number: u64) {
        if let Some(grant) = self.find(number)
            && let Stage::Unsent { caller } = grant.stage
        {
            grant.stage = Stage::Sent { caller };
        }
    }

    pub fn note_processed(&mut self, number: u64, now: Duration) {
        let expires = now + self.lifetime;
        if let Some(grant) = self.find(number)
            && let Stage::Sent { .. } = grant.stage
        {
            grant.stage = Stage::Processed { expires };
        }
    }

    /// A thread that sends a request has processed its last reply, even if the sender has not recorded it as sent yet.
    pub fn note_request(&mut self, tid: u32, now: Duration) {
        for grant in &mut self.grants {
            if matches!(grant.stage, Stage::Unsent { caller } | Stage::Sent { caller } if caller.tid == tid) {
                grant.stage = Stage::Processed { expires: now + self.lifetime };
            }
        }
    }

    /// Forget the names that have expired by this tick of the kernel's clock.
    pub fn expire(&mut self, last_tick: Duration) {
        self.grants.retain(|grant| !matches!(grant.stage, Stage::Processed { expires } if expires <= last_tick));
    }

    /// `None`: the name has expired.
    pub fn stage(&mut self, number: u64) -> Option<Stage> {
        self.find(number).map(|grant| grant.stage)
    }

    /// These objects are about to change; `None`: any. Returns the grants that this affects for the first time.
    pub fn touch(&mut self, objects: Option<&[Object]>) -> Vec<u64> {
        let mut touched = Vec::new();
        for grant in &mut self.grants {
            if !grant.is_touched && objects.is_none_or(|objects| objects.contains(&grant.name)) {
                grant.is_touched = true;
                touched.push(grant.number);
            }
        }
        touched
    }

    /// The grants that a path through this parent must not use. Without a lease, no change of a name is reported. After a
    /// change of permissions, lookups must reach the mount, which checks them again.
    pub fn outdated(&self, parent: &Attributes, has_lease: bool) -> Vec<u64> {
        let permissions = |inode: &Attributes| (inode.mode, inode.uid, inode.gid);
        self.grants
            .iter()
            .filter(|grant| grant.parent.ino == parent.ino && grant.parent != *parent)
            .filter(|grant| grant.is_touched || !has_lease || permissions(&grant.parent) != permissions(parent))
            .map(|grant| grant.number)
            .collect()
    }

    /// The numbers of the grants of any name of this directory.
    pub fn of_directory(&self, directory: Ino) -> Vec<u64> {
        self.grants.iter().filter(|grant| grant.directory == directory).map(|grant| grant.number).collect()
    }

    /// The number and the thread of each reply that was sent, but may be unprocessed.
    pub fn unprocessed(&self) -> Vec<(u64, Progress)> {
        let sent = |grant: &NameGrant| match grant.stage {
            Stage::Sent { caller } => Some((grant.number, caller)),
            Stage::Unsent { .. } | Stage::Processed { .. } => None,
        };
        self.grants.iter().filter_map(sent).collect()
    }

    fn find(&mut self, number: u64) -> Option<&mut NameGrant> {
        self.grants.iter_mut().find(|grant| grant.number == number)
    }
}
