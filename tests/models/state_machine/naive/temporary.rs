//! The rules of expiry. The state machine walks what moves; the model compares each name's folder before and after.

use super::Naive;
use keelfs_fs::*;
use std::collections::BTreeMap;

/// The folder of each directory.
type Folders = BTreeMap<Ino, Option<Ino>>;

impl Naive {
    pub(super) fn set_default_ttl(&mut self, ino: Ino, ttl_ns: u64, is_inside: bool) -> Outcome {
        let before = self.folders();
        let directory = self.directory(ino)?;
        directory.default_ttl = Some(ttl_ns).filter(|ns| *ns > 0);
        directory.is_folder = is_inside && ttl_ns > 0;
        directory.renews = false;

        // A name is spared if it is in a folder that it has not entered.
        for (directory, now) in self.folders() {
            if now.is_some() && now != before[&directory] {
                self.nodes[&directory].entries.clone().into_iter().for_each(|(_, entry)| self.keep(entry));
            }
        }
        self.keep_all_outside();
        self.done(ino)
    }

    fn folder_of(&self, directory: Ino) -> Option<Ino> {
        if self.nodes[&directory].is_folder {
            return Some(directory);
        }
        self.folder_of(self.names(directory).first()?.0)
    }

    fn folders(&self) -> Folders {
        let directories = self.nodes.iter().filter(|(_, node)| node.kind == FileKind::Directory);
        directories.map(|(ino, _)| (*ino, self.folder_of(*ino))).collect()
    }

    pub(super) fn names_in_folders(&self, ino: Ino) -> Vec<(Ino, Name)> {
        self.names(ino).into_iter().filter(|(parent, _)| self.folder_of(*parent).is_some()).collect()
    }

    fn has_own_expiry(&self, ino: Ino) -> bool {
        let node = &self.nodes[&ino];
        node.ephemeral.is_some() || node.deadline.is_some() && !node.is_temporary
    }

    pub(super) fn check_first_expiry(&self, ino: Ino) -> Result<(), Refusal> {
        if self.names(ino).len() > 1 && !self.has_own_expiry(ino) { Err(Refusal::TooManyLinks) } else { Ok(()) }
    }

    pub(super) fn check_expiry(&self, ino: Ino, expiry: ExpiryChange) -> Result<(), Refusal> {
        if matches!(expiry, ExpiryChange::Keep | ExpiryChange::Clear) { Ok(()) } else { self.check_first_expiry(ino) }
    }

    pub(super) fn check_link(&self, ino: Ino, parent: Ino) -> Result<(), Refusal> {
        let names = self.names(ino);
        let is_new_directory = !names.is_empty() && names.iter().all(|(other, _)| *other != parent);
        if is_new_directory && self.has_own_expiry(ino) { Err(Refusal::MUST_COPY) } else { Ok(()) }
    }

    /// Returns whether the inode at the new name is spared by its folder.
    pub(super) fn check_move(&self, ino: Ino, old: Option<Ino>) -> Result<bool, Refusal> {
        let own = |ino: Ino| self.nodes[&ino].deadline.filter(|_| !self.nodes[&ino].is_temporary).unwrap_or(u64::MAX);
        let session = |ino: Ino| self.nodes[&ino].ephemeral;
        let outlasts = |old: Ino| own(old) > own(ino) || session(ino).is_some() && session(old) != session(ino);
        if self.names(ino).len() > 1 && old.is_some_and(outlasts) {
            return Err(Refusal::TooManyLinks);
        }
        Ok(old.is_some_and(|old| !self.nodes[&old].is_temporary))
    }

    pub(super) fn note_move(&mut self, ino: Ino, from: Ino, to: Ino, replaces_spared: bool) {
        if self.folder_of(from) != self.folder_of(to) {
            self.note_name(ino, to);
        }
        if replaces_spared && self.folder_of(to).is_some() {
            self.keep(ino);
        }
    }

    /// `top` has got a name in `parent`, which brings along the names below it.
    pub(super) fn note_name(&mut self, top: Ino, parent: Ino) {
        let Some(folder) = self.folder_of(parent) else { return self.keep_all_outside() };
        let full_time = self.nodes[&folder].default_ttl.map(|ttl| self.now + ttl);
        for ino in self.nodes.keys().copied().collect::<Vec<_>>() {
            let names = self.names_in_folders(ino);
            let is_brought =
                |directory: Ino| self.folder_of(directory) == Some(folder) && self.is_at_or_below(directory, top);
            let new_names = usize::from(ino == top) + names.iter().filter(|(parent, _)| is_brought(*parent)).count();
            let node = self.nodes.get_mut(&ino).unwrap();
            if new_names == 0 || node.deadline.is_some() && !node.is_temporary {
                continue;
            }
            node.deadline =
                if names.len() == new_names { full_time } else { node.deadline.max(node.deadline.and(full_time)) };
            node.is_temporary = node.deadline.is_some();
        }
    }

    fn is_at_or_below(&self, directory: Ino, top: Ino) -> bool {
        directory == top || self.names(directory).first().is_some_and(|(parent, _)| self.is_at_or_below(*parent, top))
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
        for ino in existing {
            if !self.nodes.get(ino).is_some_and(|node| node.is_temporary && node.change == self.index) {
                continue;
            }
            let folders = self.names(*ino).into_iter().filter_map(|(parent, _)| self.folder_of(parent));
            let renewing = folders.map(|folder| &self.nodes[&folder]).filter(|folder| folder.renews);
            let renewed = renewing.filter_map(|folder| Some(self.now + folder.default_ttl?)).max();
            self.nodes.entry(*ino).and_modify(|node| node.deadline = node.deadline.max(renewed));
        }
    }

    pub(super) fn expire(&mut self, ino: Ino) {
        let super::Node { deadline, is_temporary, .. } = self.nodes[&ino];
        for (parent, name) in if is_temporary { self.names_in_folders(ino) } else { self.names(ino) } {
            let _ = self.leave(parent, &name);
        }
        if self.names(ino).is_empty() {
            self.nodes.entry(ino).and_modify(|node| (node.deadline, node.is_temporary) = (deadline, is_temporary));
        }
    }

    fn keep_all_outside(&mut self) {
        let is_outside = |ino: &Ino| !self.names(*ino).is_empty() && self.names_in_folders(*ino).is_empty();
        let temporary = self.nodes.iter().filter(|(_, node)| node.is_temporary).map(|(ino, _)| *ino);
        temporary.filter(is_outside).collect::<Vec<_>>().into_iter().for_each(|ino| self.keep(ino));
    }

    pub(super) fn keep(&mut self, ino: Ino) {
        if let Some(node) = self.nodes.get_mut(&ino).filter(|node| node.is_temporary) {
            (node.deadline, node.is_temporary) = (None, false);
        }
    }
}
