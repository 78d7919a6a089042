//! `chmod`, `chown`, `truncate` and `utimensat`. They are one command, because the kernel sends them as one request.

use crate::state::inode::{Inode, MODE_BITS};
use crate::state::{Entry, State};
use crate::{AttributeChanges, EventKind, Ino, NANOS_PER_SECOND, Outcome, Refusal, TimeChange, Timestamp};
use keelfs_base::limits::FILE_BYTES_MAX;

impl State {
    pub(super) fn set_attributes(&mut self, entry: &Entry, ino: Ino, changes: &AttributeChanges) -> Outcome {
        // All checks precede the truncation, which is the first change.
        self.inode(ino)?;
        changes.check_times()?;
        if let Some(size) = changes.size {
            self.file(ino)?;
            check_size(size)?;
            self.resize(entry, ino, size);
        }
        let changes_anything = *changes != AttributeChanges::default();
        if changes_anything {
            self.update_metadata(entry, ino, |inode| apply_changes(inode, entry, changes));
        }
        if changes.sets_owner() {
            self.drop_capabilities(ino);
        }
        if changes.mode.is_some() {
            self.apply_mode_to_acl(ino);
        }

        // A truncation has recorded a `Write` event already, so the times that are set with a size need no further
        // event.
        let sets_times = changes.size.is_none() && (changes.atime.is_some() || changes.mtime.is_some());
        if sets_times || changes.mode.is_some() || changes.sets_owner() {
            self.record_event(EventKind::Attributes, ino);
        }
        self.attributes_reply(ino)
    }
}

impl AttributeChanges {
    /// A restore calls this before it creates an inode, so that `set_attributes` cannot fail afterwards.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
        self.check_times()?;
        self.size.map_or(Ok(()), check_size)
    }

    fn sets_owner(&self) -> bool {
        self.uid.is_some() || self.gid.is_some()
    }

    fn check_times(&self) -> Result<(), Refusal> {
        if is_valid_time(self.atime) && is_valid_time(self.mtime) { Ok(()) } else { Err(Refusal::Invalid) }
    }
}

fn check_size(size: u64) -> Result<(), Refusal> {
    if size <= FILE_BYTES_MAX { Ok(()) } else { Err(Refusal::FileTooLarge) }
}

fn apply_changes(inode: &mut Inode, entry: &Entry, changes: &AttributeChanges) {
    // As on Linux, a change of the owner clears the setuid and setgid bits, even if root makes it. This comes first, so
    // that a mode in the same command can set the bits again.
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

fn is_valid_time(change: Option<TimeChange>) -> bool {
    !matches!(change, Some(TimeChange::To(time)) if time.nanos >= NANOS_PER_SECOND)
}
