//! Adding, removing and finding the dentries of a directory.
//!
//! The changes here cannot fail, because the calling command has made all checks. Each updates the directory. The
//! caller updates the inode that gets or loses the name.

use crate::state::inode::InodeKind;
use crate::state::records::Dentry;
use crate::state::{Entry, State};
use crate::{Ino, Name};
use keelfs_base::limits::PATH_BYTES_MAX;

impl State {
    pub(crate) fn add_name(&mut self, entry: &Entry, parent: Ino, name: &Name, ino: Ino) {
        let links = self.dotdot_links(ino);
        let mut cookie = 0;
        self.update_inode(parent, |inode| {
            inode.nlink = inode.nlink.saturating_add(links);
            if let InodeKind::Directory { entries, cookie_next, .. } = &mut inode.kind {
                cookie = *cookie_next;
                *cookie_next = cookie_next.saturating_add(1);
                *entries = entries.saturating_add(1);
            }
            entry.mark_content(inode);
        });
        self.put_dentry(parent, name, Dentry { ino, cookie });
    }

    pub(crate) fn remove_name(&mut self, entry: &Entry, parent: Ino, name: &Name) {
        let Some(dentry) = self.dentry(parent, name) else { return };
        let links = self.dotdot_links(dentry.ino);
        self.remove_dentry(parent, name);
        self.update_inode(parent, |inode| {
            inode.nlink = inode.nlink.saturating_sub(links);
            if let InodeKind::Directory { entries, .. } = &mut inode.kind {
                *entries = entries.saturating_sub(1);
            }
            entry.mark_content(inode);
        });
    }

    /// Make an existing name refer to another inode. The name keeps its cookie.
    pub(crate) fn replace_dentry(&mut self, entry: &Entry, parent: Ino, name: &Name, ino: Ino) {
        let Some(old) = self.dentry(parent, name) else { return };
        let removed = self.dotdot_links(old.ino);
        let added = self.dotdot_links(ino);
        self.put_dentry(parent, name, Dentry { ino, cookie: old.cookie });
        self.update_inode(parent, |inode| {
            inode.nlink = inode.nlink.saturating_sub(removed).saturating_add(added);
            entry.mark_content(inode);
        });
    }

    /// How much a child adds to the link count of its directory.
    fn dotdot_links(&self, child: Ino) -> u32 {
        u32::from(self.is_directory(child))
    }

    /// All names of an inode, with their directories, in the order of the directories' numbers.
    pub(crate) fn links_of(&self, ino: Ino) -> impl Iterator<Item = (Ino, Name)> + '_ {
        self.derived.all_links(ino).filter_map(|(parent, cookie)| {
            let name = self.derived.cookies.get(&(parent, cookie))?;
            Some((parent, name.clone()))
        })
    }

    /// One path of an inode, with a slash before each name, so the path of the root is empty. `None` if the inode has
    /// no name, or the path is too long.
    pub(crate) fn path_to(&self, mut ino: Ino) -> Option<Vec<u8>> {
        let mut names = Vec::new();
        let mut bytes_left = PATH_BYTES_MAX;
        while ino != Ino::ROOT {
            let (parent, name) = self.links_of(ino).next()?;
            bytes_left = bytes_left.checked_sub(name.as_bytes().len().saturating_add(1))?;
            names.push(name);
            ino = parent;
        }
        Some(names.iter().rev().flat_map(|name| b"/".iter().chain(name.as_bytes())).copied().collect())
    }

    /// The parent of a directory. The root is its own parent. `None` for a directory without a name.
    pub(crate) fn parent_of(&self, ino: Ino) -> Option<Ino> {
        if ino == Ino::ROOT { Some(ino) } else { self.derived.parent(ino) }
    }
}
