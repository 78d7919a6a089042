//! Recording events. A command records them when it changes something, so refused and repeated requests have none.
//!
//! Finding a path costs a walk to the root, so the work is bounded: if a path is too long, or a file has too many
//! names, the events of the entry are marked as incomplete.

use crate::interface::description::ImpliedEvent;
use crate::state::State;
use crate::{Command, Event, EventKind, Ino, Name, Outcome, Refusal, Reply, Site};
use keelfs_base::limits::{CLOSED_FILES_MAX, EVENT_NAMES_MAX, PATH_BYTES_MAX};

impl State {
    /// The events of the last call of [`State::apply`].
    pub fn take_events(&mut self) -> Vec<Event> {
        self.events.take(self.applied)
    }

    pub(super) fn record_closed_files(&mut self, inodes: &[Ino]) -> Outcome {
        if inodes.len() > CLOSED_FILES_MAX {
            return Err(Refusal::Invalid);
        }
        for ino in inodes {
            self.record_event(EventKind::Close, *ino);
        }
        Ok(Reply::Done)
    }

    pub(super) fn record_implied_event(&mut self, command: &Command, reply: &Reply) {
        match (command.describe().event, reply) {
            (ImpliedEvent::Close, Reply::Attributes(file)) => self.record_event(EventKind::Close, file.ino),
            (ImpliedEvent::AttributesOf(ino), _) => self.record_event(EventKind::Attributes, ino),
            (ImpliedEvent::Close | ImpliedEvent::NoEvent, _) => {}
        }
    }

    /// Record an event at each name of an inode.
    pub(super) fn record_event(&mut self, kind: EventKind, ino: Ino) {
        // The root has no name in any directory, so the loop below would record nothing for it.
        if ino == Ino::ROOT {
            return self.record_event_at_site(kind, Site::ROOT, ino, None);
        }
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

    /// Record that an inode is about to lose `names`.
    pub(super) fn record_removals(&mut self, names: &[(Ino, Name)], ino: Ino) {
        self.events.is_incomplete |= names.len() > EVENT_NAMES_MAX;
        let are_all = self.links_of(ino).nth(names.len()).is_none();
        for (position, (parent, name)) in names.iter().enumerate() {
            let is_last = are_all && position.saturating_add(1) == names.len();
            self.record_event_with_deleted(EventKind::Remove, *parent, name, ino, is_last.then_some(ino));
        }
    }

    /// An event has the version that its inode had when the event was recorded. So a command that sets a version
    /// afterwards must call this.
    pub(super) fn update_recorded_versions(&mut self) {
        for event in &mut self.events.list {
            event.version = self.inodes.get(&event.ino).map_or(event.version, |inode| inode.version);
        }
    }

    /// The inode must not be an orphan.
    pub(super) fn has_one_name(&self, ino: Ino) -> bool {
        self.inodes.get(&ino).is_some_and(|inode| inode.is_directory() || inode.nlink == 1)
    }

    pub(super) fn record_event_at(&mut self, kind: EventKind, parent: Ino, name: &Name, ino: Ino) {
        self.record_event_with_deleted(kind, parent, name, ino, None);
    }

    /// `deleted` is the inode that loses its last name through the change, if any.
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

    /// Returns `None` whenever the events are incomplete.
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
