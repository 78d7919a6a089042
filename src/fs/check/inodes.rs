//! The checks of a single inode: its counts must agree with its items in the other maps.

use crate::commands::acl::{Acl, PERMISSIONS};
use crate::commands::xattrs;
use crate::state::State;
use crate::state::inode::{Inode, InodeKind};
use crate::{AclKind, Broken, Ino, ensure};
use keelfs_base::limits::{FILE_BYTES_MAX, XATTRS_BYTES_MAX};

impl State {
    pub(super) fn check_inode(&self, ino: Ino, inode: &Inode) -> Result<(), Broken> {
        self.check_links(ino, inode)?;
        self.check_numbers(ino, inode)?;
        self.check_content(ino, inode)?;
        self.check_xattrs(ino, inode)?;
        self.check_acls(ino, inode)
    }

    fn check_links(&self, ino: Ino, inode: &Inode) -> Result<(), Broken> {
        let names = self.links_of(ino).count() as u64;
        let valid = if !inode.is_directory() {
            u64::from(inode.nlink) == names
        } else if inode.is_linked() {
            let expected_names = if ino == Ino::ROOT { 0 } else { 1 };
            names == expected_names && inode.nlink == self.directory_links(ino)
        } else {
            // A removed directory, which a program may still have open.
            names == 0 && ino != Ino::ROOT
        };
        ensure("I2", valid, || format!("inode {} has {names} names and nlink {}", ino.0, inode.nlink))
    }

    fn directory_links(&self, ino: Ino) -> u32 {
        let listed = self.derived.cookies.range((ino, 0)..=(ino, u64::MAX));
        let children = listed.filter_map(|(_, name)| self.dentry(ino, name));
        let subdirectories = children.filter(|dentry| self.inode(dentry.ino).is_ok_and(|inode| inode.is_directory()));
        u32::try_from(subdirectories.count()).unwrap_or(u32::MAX).saturating_add(2)
    }

    fn check_numbers(&self, ino: Ino, inode: &Inode) -> Result<(), Broken> {
        ensure("I4", ino.0 < self.next_ino, || format!("inode {} is not below {}", ino.0, self.next_ino))?;
        let ordered = inode.version <= inode.change && inode.change <= self.applied;
        ensure("I9", ordered, || {
            format!("inode {}: version {:?}, change {:?} at {:?}", ino.0, inode.version, inode.change, self.applied)
        })
    }

    fn check_content(&self, ino: Ino, inode: &Inode) -> Result<(), Broken> {
        let mut end = 0;
        let mut covered = 0_u64;
        for (start, extent) in self.extents_of(ino) {
            let valid = start >= end && extent.length > 0 && extent.offset.checked_add(extent.length).is_some();
            ensure("I6", valid, || format!("invalid extent at {start} of inode {}", ino.0))?;
            end = extent.end(start);
            covered = covered.saturating_add(u64::from(extent.length));
        }
        let valid = match inode.kind {
            InodeKind::File { size, allocated } => end <= size && size <= FILE_BYTES_MAX && covered == allocated,
            _ => covered == 0,
        };
        ensure("I6", valid, || format!("inode {}: extents end at {end} and cover {covered} bytes", ino.0))
    }

    fn check_xattrs(&self, ino: Ino, inode: &Inode) -> Result<(), Broken> {
        let bytes =
            self.xattrs_of(ino).fold(0_u32, |sum, (name, value)| sum.saturating_add(xattrs::item_bytes(name, value)));
        let valid = bytes == inode.xattr_bytes && bytes as usize <= XATTRS_BYTES_MAX;
        ensure("I12", valid, || format!("inode {} counts {} attribute bytes but has {bytes}", ino.0, inode.xattr_bytes))
    }

    fn check_acls(&self, ino: Ino, inode: &Inode) -> Result<(), Broken> {
        let lists = self.xattrs_of(ino).filter_map(|(name, value)| Some((AclKind::named(name)?, value)));
        for (kind, value) in lists {
            let acl = Acl::parse(value).ok().filter(|acl| acl.bytes() == value);
            let fits = acl.is_some_and(|acl| match kind {
                AclKind::Access => !acl.is_minimal() && acl.mode() == inode.mode & PERMISSIONS,
                AclKind::Default => inode.is_directory(),
            });
            ensure("I16", fits, || format!("{kind:?} list of inode {} with mode {:o}: {value:?}", ino.0, inode.mode))?;
        }
        Ok(())
    }

    pub(super) fn check_orphan(&self, ino: Ino, inode: &Inode) -> Result<(), Broken> {
        let keepers = self.orphans.get(&ino).copied().unwrap_or(0);
        ensure("I7", inode.is_linked() == (keepers == 0), || {
            format!("inode {} has nlink {} and {keepers} keepers", ino.0, inode.nlink)
        })
    }

    pub(super) fn check_lifetime(&self, ino: Ino, inode: &Inode) -> Result<(), Broken> {
        let lives = inode.ephemeral().is_none_or(|session| self.session_exists(session));
        ensure("I14", lives, || format!("inode {} is ephemeral, but its session has ended", ino.0))?;
        let stays = ino != Ino::ROOT || (inode.deadline().is_none() && inode.ephemeral().is_none());
        ensure("I14", stays, || "the root has a deadline or is ephemeral".into())
    }
}
