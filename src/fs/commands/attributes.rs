//! `chmod`, `chown`, `truncate` and `utimensat`. They are one command, because the kernel sends them as one request.

use super::contents::checked_end;
use crate::state::inode::{Inode, MODE_BITS};
use crate::state::{Entry, State};
use crate::{AttributeChanges, EventKind, Ino, NANOS_PER_SECOND, Outcome, Refusal, TimeChange, Timestamp};

impl State {
    pub(super) fn set_attributes(&mut self, entry: &Entry, ino: Ino, changes: &AttributeChanges) -> Outcome {
        self.inode(ino)?;
        changes.check_times()?;
        if let Some(size) = changes.size {
            self.file(ino)?;
            checked_end(size, 0)?;
            self.resize(entry, ino, size);
        }
        if *changes != AttributeChanges::default() {
            self.update_metadata(entry, ino, |inode| apply_changes(inode, entry, changes));
        }
        if changes.sets_owner() {
            self.drop_capabilities(ino);
        }
        if changes.mode.is_some() {
            self.apply_mode_to_acl(ino);
        }

        // A truncation has recorded a `Write` event, which also stands for the times that come with it.
        let sets_times = changes.size.is_none() && (changes.atime.is_some() || changes.mtime.is_some());
        if sets_times || changes.mode.is_some() || changes.sets_owner() {
            self.record(EventKind::Attributes, ino);
        }
        self.attributes_reply(ino)
    }
}

impl AttributeChanges {
    /// Check that a file can get these attributes: the times are valid, and the size is not too large.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
        self.check_times()?;
        checked_end(self.size.unwrap_or(0), 0).map(drop)
    }

    fn sets_owner(&self) -> bool {
        self.uid.is_some() || self.gid.is_some()
    }

    fn check_times(&self) -> Result<(), Refusal> {
        if is_valid(self.atime) && is_valid(self.mtime) { Ok(()) } else { Err(Refusal::Invalid) }
    }
}

/// A change of the owner clears the setuid and setgid bits, even if made by root (as on Linux), unless the same command
/// sets the mode.
fn apply_changes(inode: &mut Inode, entry: &Entry, changes: &AttributeChanges) {
    if changes.sets_owner() && !inode.is_directory() {
        inode.drop_privileges(entry.credentials);
    }
    inode.mode = changes.mode.map_or(inode.mode, |mode| mode & MODE_BITS);
    inode.uid = changes.uid.unwrap_or(inode.uid);
    inode.gid = changes.gid.unwrap_or(inode.gid);
    inode.atime = new_time(inode.atime, changes.atime, entry);
    inode.mtime = new_time(inode.mtime, changes.mtime, entry);
}

fn new_time(time: Timestamp, change: Option<TimeChange>, entry: &Entry) -> Timestamp {
    match change {
        None => time,
        Some(TimeChange::Now) => entry.wall,
        Some(TimeChange::To(time)) => time,
    }
}

fn is_valid(change: Option<TimeChange>) -> bool {
    !matches!(change, Some(TimeChange::To(time)) if time.nanos >= NANOS_PER_SECOND)
}
