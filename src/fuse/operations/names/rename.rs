//! `rename`: find the inodes at both names, check the caller's right to remove them, and send the command.
//!
//! In a sticky directory, that right depends on the inode at the name, and another mount may replace the inode after
//! the check. So the command contains the inodes that the mount has seen, and the cluster refuses it as `Raced` if the
//! names have others by then. That makes it [safe](super) for the first try to use the *nearest* state, that of the
//! connected node, which may be stale. After `Raced`, the rename begins again with linearizable lookups.

use crate::abi::errno::{CallKind, of_failure};
use crate::abi::translate::RenameOptions;
use crate::operations::call::Call;
use crate::operations::paths::ChangedName;
use fuser::{Errno, INodeNo};
use keelfs_fs::{Attributes, Command, Ino, Location, Refusal, RenameMode};
use keelfs_proxy::{Failure, Freshness};

/// The FUSE node ids by which the kernel knows the two parent directories of a rename. They can differ from the inode
/// numbers, because the kernel may know a moved directory under [several ids](crate::kernel_cache::directory_nodes).
#[derive(Clone, Copy)]
pub struct RenameNodes {
    pub from: INodeNo,
    pub to: INodeNo,
}

impl Call {
    pub async fn rename(
        &self,
        from: Location,
        to: Location,
        options: RenameOptions,
        nodes: RenameNodes,
    ) -> Result<(), Errno> {
        let is_exchange = options.mode == RenameMode::Exchange;
        let mut freshness = Freshness::Nearest;
        loop {
            // Find the inodes at both names, and check that the caller may remove them.
            let moved = self.find(&from, freshness).await?;
            let at_target = self.find_at_target(&to, options, freshness).await?;
            self.check_remove(from.parent, &moved).await?;
            if let Some(at_target) = &at_target {
                self.check_remove(to.parent, at_target).await?;
            }

            // A program often writes a file, closes it, and renames it. The mount reports the close in the background,
            // for inotify on other mounts. If that report came after the rename, watchers would get two events for the
            // new name, and might process the file twice.
            self.mounted.files.closes().before_rename(moved.ino).await;

            // The cluster compares the target with what was seen there: an inode, or a free name. `NoReplace` needs no
            // comparison, because the state machine refuses any existing target.
            let seen_at_target = at_target.map(|found| found.ino);
            let compares_target = options.mode != RenameMode::NoReplace;
            let command = Command::Rename {
                from: from.clone(),
                to: to.clone(),
                mode: options.mode,
                moved: Some(moved.ino),
                replaced: compares_target.then_some(seen_at_target),
            };
            // Unless the two names are exchanged, an inode at the target loses its name, as by an unlink.
            let renamed = match &at_target {
                Some(replaced) if !is_exchange => self.run_unlink(replaced, self.try_submit(command)).await,
                _ => self.try_submit(command).await,
            };

            match renamed {
                Err(Failure::Refused(Refusal::Raced)) if !self.is_past_deadline() => {
                    freshness = Freshness::Linearizable;
                }
                Err(failure) => return Err(of_failure(&failure, CallKind::Change)),
                Ok(_) => {
                    let exchanged = if is_exchange { seen_at_target } else { None };
                    self.prepare_rename_reply(&from, &to, nodes, moved.ino, exchanged).await;
                    return Ok(());
                }
            }
        }
    }

    /// The inode that a rename expects at its target name. `None`: it expects the name to be free.
    async fn find_at_target(
        &self,
        to: &Location,
        options: RenameOptions,
        freshness: Freshness,
    ) -> Result<Option<Attributes>, Errno> {
        match (options.mode, freshness) {
            (RenameMode::NoReplace, _) => Ok(None),
            (RenameMode::Exchange, _) => self.find(to, freshness).await.map(Some),
            // `RenameMode` cannot express `RENAME_WHITEOUT` together with `RENAME_NOREPLACE`. That pair arrives as
            // `Whiteout` with `no_replace`, and the mount enforces the second flag itself. The first try (`Nearest`)
            // expects a free name. If the name exists, the cluster refuses the command as `Raced`, and the second try
            // fails with `EEXIST` in the last arm.
            (RenameMode::Replace | RenameMode::Whiteout, Freshness::Nearest) if options.no_replace => Ok(None),
            (RenameMode::Replace | RenameMode::Whiteout, Freshness::Nearest) => Ok(self.find_nearest(to).await),
            (RenameMode::Replace | RenameMode::Whiteout, _) => match self.find(to, freshness).await {
                Ok(_) if options.no_replace => Err(Errno::EEXIST),
                Ok(found) => Ok(Some(found)),
                Err(Errno::ENOENT) => Ok(None),
                Err(other) => Err(other),
            },
        }
    }

    /// Prepare the reply to a rename of `moved`. `exchanged`: the inode that has moved in the other direction.
    async fn prepare_rename_reply(
        &self,
        from: &Location,
        to: &Location,
        nodes: RenameNodes,
        moved: Ino,
        exchanged: Option<Ino>,
    ) {
        self.note_rename(moved, to, nodes);
        if let Some(other) = exchanged {
            self.note_rename(other, from, RenameNodes { from: nodes.to, to: nodes.from });
        }
        // The kernel moves its cached names itself, with their remaining cache time. The mount's records of those
        // names, the *grants*, must follow. Except in an exchange, the grants of the target do not move, but end.
        let source = ChangedName { at: from, moves_to: Some(to) };
        let target = ChangedName { at: to, moves_to: exchanged.is_some().then_some(from) };
        self.update_name_grants(&[source, target]).await;
    }

    /// Update the mount's records of an inode that has moved to the name `to`.
    fn note_rename(&self, ino: Ino, to: &Location, nodes: RenameNodes) {
        self.mounted.kernel.directory_nodes().note_rename(ino, nodes.from, nodes.to);
        // For a while after a move, the kernel may not cache the inode's name.
        self.inodes().with(ino, |inode| inode.note_move());
        // The mount removes a draft of `keelfs update --rename` at its close, unless the draft has been renamed.
        self.mounted.files.drafts().note_rename(ino);
        // Some files of databases are recognized by their names, and a program may open the new name without a lookup.
        self.note_name_for_locks(ino, to);
    }
}
