//! Recording the events that `keelfs watch` prints.
//!
//! A command records an event when it changes something, so refused and repeated requests have no events. For example,
//! a write to a file with the names `/a` and `/b` records a `Write` event for each name.
//!
//! An event contains a [`Site`]: the directory of the name, and its path as it is at that entry. Finding the path costs
//! a walk to the root, so the work is bounded: if a path is too long, or a file has too many names, the events of the
//! entry are marked as *incomplete*. Instead of these events, watchers then get one that tells them to rescan the whole
//! tree.

use crate::interface::description::ImpliedEvent;
use crate::state::State;
use crate::{Command, Event, EventKind, Ino, Name, Outcome, Refusal, Reply, Site};
use keelfs_base::limits::{CLOSED_FILES_MAX, EVENT_NAMES_MAX, PATH_BYTES_MAX};

impl State {
    /// The events of the last call of [`State::apply`].
    pub fn take_events(&mut self) -> Vec<Event> {
        self.events.take(self.applied)
    }

    /// Execute [`Command::Closed`], by which a mount reports the files that programs have changed and then closed.
    pub(super) fn record_closed_files(&mut self, inodes: &[Ino]) -> Outcome {
        if inodes.len() > CLOSED_FILES_MAX {
            return Err(Refusal::Invalid);
        }
        for ino in inodes {
            self.record_event(EventKind::Close, *ino);
        }
        Ok(Reply::Done)
    }

    /// Record the event that a successful command implies by its kind. For example, `SetXattr` implies `Attributes`.
    /// `Replace` writes a whole file, and so implies `Close`, which tells watchers that the writer has finished.
    pub(super) fn record_implied_event(&mut self, command: &Command, reply: &Reply) {
        match (command.describe().event, reply) {
            (ImpliedEvent::Close, Reply::Attributes(file)) => self.record_event(EventKind::Close, file.ino),
            (ImpliedEvent::AttributesOf(ino), _) => self.record_event(EventKind::Attributes, ino),
            (ImpliedEvent::Close | ImpliedEvent::NoEvent, _) => {}
        }
    }

    /// Record an event at each name of an inode. If the inode has too many names, mark the events of the entry as
    /// incomplete instead. The loop then records nothing, because [`State::event_site`] returns `None`.
    pub(super) fn record_event(&mut self, kind: EventKind, ino: Ino) {
        // The root has no name in any directory, so the loop below would record nothing for it.
        if ino == Ino::ROOT {
            return self.record_event_at_site(kind, Site::ROOT, ino, None);
        }
        // One name more than the limit is enough to tell that the limit is exceeded.
        let names: Vec<_> = self.links_of(ino).take(EVENT_NAMES_MAX.saturating_add(1)).collect();
        self.events.is_incomplete |= names.len() > EVENT_NAMES_MAX;
        for (parent, name) in &names {
            self.record_event_at(kind.clone(), *parent, name, ino);
        }
    }

    /// Record that an inode is about to lose this name.
    pub(super) fn record_removal(&mut self, parent: Ino, name: &Name, ino: Ino) {
        let deleted = self.has_one_name(ino).then_some(ino);
        self.record_event_with_deleted(EventKind::Remove, parent, name, ino, deleted);
    }

    /// Record that an inode is about to lose `names`, which are all its names. The event for the last name also says
    /// that the inode is deleted.
    pub(super) fn record_removals(&mut self, names: &[(Ino, Name)], ino: Ino) {
        self.events.is_incomplete |= names.len() > EVENT_NAMES_MAX;
        for (position, (parent, name)) in names.iter().enumerate() {
            let is_last = position.saturating_add(1) == names.len();
            self.record_event_with_deleted(EventKind::Remove, *parent, name, ino, is_last.then_some(ino));
        }
    }

    /// Give the events of this entry the current versions of their inodes. An event has the version that its inode had
    /// when the event was recorded. So a command that sets a version afterwards must call this. An example is a
    /// truncation to the same size, which gives the file its old version back.
    pub(super) fn update_recorded_versions(&mut self) {
        for event in &mut self.events.list {
            event.version = self.inodes.get(&event.ino).map_or(event.version, |inode| inode.version);
        }
    }

    /// Whether an inode, which must not be an orphan, has exactly one name. That is true of every directory, although
    /// its link count is higher.
    pub(super) fn has_one_name(&self, ino: Ino) -> bool {
        self.inodes.get(&ino).is_some_and(|inode| inode.is_directory() || inode.nlink == 1)
    }

    /// Record an event at one name of an inode.
    pub(super) fn record_event_at(&mut self, kind: EventKind, parent: Ino, name: &Name, ino: Ino) {
        self.record_event_with_deleted(kind, parent, name, ino, None);
    }

    /// As [`State::record_event_at`]. `deleted` is the inode that loses its last name through the change, if any.
    pub(super) fn record_event_with_deleted(
        &mut self,
        kind: EventKind,
        parent: Ino,
        name: &Name,
        ino: Ino,
        deleted: Option<Ino>,
    ) {
        if let Some(site) = self.event_site(parent, name) {
            self.record_event_at_site(kind, site, ino, deleted);
        }
    }

    fn record_event_at_site(&mut self, kind: EventKind, site: Site, ino: Ino, deleted: Option<Ino>) {
        let Some(inode) = self.inodes.get(&ino) else { return };
        let file = inode.file_kind();
        let version = inode.version;
        self.events.add(Event { index: self.applied, kind, site, ino, file, version, deleted });
    }

    /// The site of a name, for an event. If the name has no path, or a path that is too long, this marks the events of
    /// the entry as incomplete. Returns `None` whenever the events are incomplete.
    pub(super) fn event_site(&mut self, directory: Ino, name: &Name) -> Option<Site> {
        if self.events.is_incomplete {
            return None;
        }
        let path = self.path_to(directory).map(|above| [&above, &b"/"[..], name.as_bytes()].concat());
        match path {
            Some(path) if path.len() <= PATH_BYTES_MAX => Some(Site { directory, path: path.into() }),
            _ => {
                self.events.is_incomplete = true;
                None
            }
        }
    }
}
