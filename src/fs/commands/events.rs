//! Recording events. Commands do it when they change something, so refused and repeated requests have none.
//!
//! An event has the path at its own entry, which costs a walk to the root. The work is bounded: a rescan of everything
//! stands for a path that is too long, and for a file with too many names.

use crate::interface::description::ImpliedEvent;
use crate::state::State;
use crate::{Command, Event, EventKind, Ino, Name, Outcome, Refusal, Reply, Site};
use keelfs_base::limits::{CLOSED_FILES_MAX, EVENT_NAMES_MAX, PATH_BYTES_MAX};

impl State {
    /// The events of the last call of [`State::apply`].
    pub fn take_events(&mut self) -> Vec<Event> {
        self.events.take(self.applied)
    }

    pub(super) fn closed(&mut self, inodes: &[Ino]) -> Outcome {
        if inodes.len() > CLOSED_FILES_MAX {
            return Err(Refusal::Invalid);
        }
        inodes.iter().for_each(|ino| self.record(EventKind::Close, *ino));
        Ok(Reply::Done)
    }

    /// Record the events that follow from the kind of a command that has succeeded.
    pub(super) fn record_success(&mut self, command: &Command, reply: &Reply) {
        match (command.describe().event, reply) {
            (ImpliedEvent::Close, Reply::Attributes(file)) => self.record(EventKind::Close, file.ino),
            (ImpliedEvent::Attributes(ino), _) => self.record(EventKind::Attributes, ino),
            (ImpliedEvent::Close | ImpliedEvent::NoEvent, _) => {}
        }
    }

    /// Record an event at each name of an inode.
    pub(super) fn record(&mut self, kind: EventKind, ino: Ino) {
        if ino == Ino::ROOT {
            return self.record_at_site(kind, Site::ROOT, ino, None);
        }
        let names: Vec<_> = self.links_of(ino).take(EVENT_NAMES_MAX.saturating_add(1)).collect();
        self.events.is_incomplete |= names.len() > EVENT_NAMES_MAX;
        names.iter().for_each(|(parent, name)| self.record_at(kind.clone(), (*parent, name), ino, None));
    }

    /// Record that an inode is about to lose this name.
    pub(super) fn record_removal(&mut self, at: (Ino, &Name), ino: Ino) {
        self.record_at(EventKind::Remove, at, ino, self.has_one_name(ino).then_some(ino));
    }

    /// Record that an inode is about to lose all these names.
    pub(super) fn record_removals(&mut self, names: &[(Ino, Name)], ino: Ino) {
        self.events.is_incomplete |= names.len() > EVENT_NAMES_MAX;
        for (left, (parent, name)) in (0..names.len()).rev().zip(names) {
            self.record_at(EventKind::Remove, (*parent, name), ino, (left == 0).then_some(ino));
        }
    }

    /// Versions have changed since their events were recorded.
    pub(super) fn update_recorded_versions(&mut self) {
        for event in &mut self.events.list {
            event.version = self.inodes.get(&event.ino).map_or(event.version, |inode| inode.version);
        }
    }

    pub(super) fn has_one_name(&self, ino: Ino) -> bool {
        self.inodes.get(&ino).is_some_and(|inode| inode.is_directory() || inode.nlink == 1)
    }

    pub(super) fn record_at(&mut self, kind: EventKind, at: (Ino, &Name), ino: Ino, deleted: Option<Ino>) {
        if let Some(site) = self.site(at) {
            self.record_at_site(kind, site, ino, deleted);
        }
    }

    fn record_at_site(&mut self, kind: EventKind, site: Site, ino: Ino, deleted: Option<Ino>) {
        if let Some(inode) = self.inodes.get(&ino) {
            let (index, file, version) = (self.applied, inode.file_kind(), inode.version);
            self.events.add(Event { index, kind, site, ino, file, version, deleted });
        }
    }

    /// `None`: the events of this entry are incomplete.
    pub(super) fn site(&mut self, (directory, name): (Ino, &Name)) -> Option<Site> {
        let above = if self.events.is_incomplete { None } else { self.path_to(directory) };
        let path = above.map(|above| [&above, &b"/"[..], name.as_bytes()].concat());
        let path = path.filter(|path| path.len() <= PATH_BYTES_MAX);
        self.events.is_incomplete = path.is_none();
        Some(Site { directory, path: path?.into() })
    }
}
