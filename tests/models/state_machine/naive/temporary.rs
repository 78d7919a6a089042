//! Folders for temporary files. The state machine follows what moves; the model compares the whole tree before and after.

use super::Naive;
use keelfs_fs::*;
use std::collections::BTreeMap;

/// For each inode, the directory and the folder of each of its names.
type Folders = BTreeMap<Ino, Vec<Place>>;
type Place = (Ino, Option<Ino>);

impl Naive {
    pub(super) fn set_default_ttl(&mut self, ino: Ino, ttl_ns: u64, is_inside: bool) -> Outcome {
        let folders = self.folders_by_name();
        let directory = self.directory(ino)?;
        directory.default_ttl = Some(ttl_ns).filter(|ns| *ns > 0);
        directory.is_folder = is_inside && ttl_ns > 0;
        directory.renews = false;
        // A new folder adopts the temporary files below it.
        if !directory.is_folder {
            self.keep_what_has_left(&folders);
        }
        self.done(ino)
    }

    fn folder_of(&self, directory: Ino) -> Option<Ino> {
        if self.nodes[&directory].is_folder {
            return Some(directory);
        }
        self.folder_of(self.names(directory).first()?.0)
    }

    fn folders(&self, ino: Ino) -> Vec<Option<Ino>> {
        let mut folders: Vec<_> = self.names(ino).iter().map(|(parent, _)| self.folder_of(*parent)).collect();
        folders.sort();
        folders
    }

    pub(super) fn folders_by_name(&self) -> Folders {
        let places = |ino| self.names(ino).iter().map(|(parent, _)| (*parent, self.folder_of(*parent))).collect();
        self.nodes.iter().filter(|(_, node)| node.is_temporary).map(|(ino, _)| (*ino, places(*ino))).collect()
    }

    /// Keep each inode that has more names in some folder, or outside, than before. An exchange can leave these numbers
    /// as they are, so also keep an inode whose directory has changed its folder.
    pub(super) fn keep_what_has_left(&mut self, before: &Folders) {
        for (ino, now) in self.folders_by_name() {
            let before = &before[&ino];
            let count = |places: &[Place], folder| places.iter().filter(|(_, other)| *other == folder).count();
            let has_left = |(parent, folder): &Place| {
                count(&now, *folder) > count(before, *folder)
                    || before.iter().any(|(directory, former)| directory == parent && former != folder)
            };
            if now.iter().any(has_left) {
                self.keep(ino);
            }
        }
    }

    pub(super) fn is_in_one_folder(&self, ino: Ino) -> bool {
        let folders = self.folders(ino);
        folders.first().is_some_and(|first| first.is_some() && folders.last() == Some(first))
    }

    fn has_own_expiry(&self, ino: Ino) -> bool {
        let node = &self.nodes[&ino];
        node.ephemeral.is_some() || node.deadline.is_some() && !node.is_temporary
    }

    pub(super) fn check_link(&self, ino: Ino, parent: Ino) -> Result<(), Refusal> {
        let names = self.names(ino);
        let is_new_directory = !names.is_empty() && names.iter().all(|(other, _)| *other != parent);
        let is_new_folder = self.folder_of(parent).is_some() && !self.folders(ino).contains(&self.folder_of(parent));
        if is_new_directory && (is_new_folder || self.has_own_expiry(ino)) { Err(Refusal::MUST_COPY) } else { Ok(()) }
    }

    /// The inode and its new directory, if this move makes the inode temporary.
    pub(super) fn entering(
        &self,
        ino: Ino,
        from: Ino,
        to: Ino,
        old: Option<Ino>,
    ) -> Result<Option<(Ino, Ino)>, Refusal> {
        let enters = self.folder_of(to).is_some() && self.folder_of(to) != self.folder_of(from);
        let is_linked = self.names(ino).len() > 1;
        let spreads_expiry = is_linked && self.has_own_expiry(ino) && old.is_some_and(|old| !self.has_own_expiry(old));
        if spreads_expiry || enters && (is_linked || !self.nodes[&ino].entries.is_empty()) {
            return Err(Refusal::MUST_COPY);
        }
        let replaces_permanent = old.is_some_and(|old| self.nodes[&old].deadline.is_none());
        Ok((enters && !replaces_permanent).then_some((ino, to)))
    }

    pub(super) fn note_link(&mut self, ino: Ino, parent: Ino) {
        let folders = self.folders(ino);
        if folders.is_empty() {
            self.keep(ino);
            self.make_temporary(ino, parent);
        } else if folders.iter().any(|folder| *folder != self.folder_of(parent)) {
            self.keep(ino);
        }
    }

    pub(super) fn make_temporary(&mut self, ino: Ino, parent: Ino) {
        let deadline =
            self.folder_of(parent).and_then(|folder| self.nodes[&folder].default_ttl).map(|ttl| self.now + ttl);
        if let Some(node) = self.nodes.get_mut(&ino).filter(|node| node.deadline.is_none()) {
            (node.deadline, node.is_temporary) = (deadline, deadline.is_some());
        }
    }

    pub(super) fn renew_what_has_changed(&mut self, command: &Command, existing: &[Ino]) {
        if matches!(command, Command::SetExpiry { .. } | Command::SetNamelessExpiry { .. } | Command::CloseSession) {
            return;
        }
        for (ino, places) in self.folders_by_name().into_iter().filter(|(ino, _)| existing.contains(ino)) {
            let folder = places.iter().min().and_then(|(_, folder)| self.nodes.get(folder.as_ref()?));
            let renewed = folder.filter(|folder| folder.renews).and_then(|folder| Some(self.now + folder.default_ttl?));
            if let Some(node) = self.nodes.get_mut(&ino).filter(|node| node.change == self.index) {
                node.deadline = node.deadline.max(renewed);
            }
        }
    }

    pub(super) fn keep(&mut self, ino: Ino) {
        if let Some(node) = self.nodes.get_mut(&ino).filter(|node| node.is_temporary) {
            (node.deadline, node.is_temporary) = (None, false);
        }
    }
}
