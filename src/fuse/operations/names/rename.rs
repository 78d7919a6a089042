//! `rename`, under the invariants of the [parent module](super).

use super::condition::Naming;
use crate::abi::errno::{CallKind, of_failure};
use crate::abi::translate::RenameOptions;
use crate::operations::call::Call;
use crate::operations::paths::ChangedName;
use fuser::{Errno, INodeNo};
use keelfs_fs::{Attributes, Command, Ino, Location, Refusal, RenameMode};
use keelfs_proxy::{Failure, Freshness};

/// The [node ids](crate::kernel_cache::directory_nodes) of the two parent directories of a rename.
#[derive(Clone, Copy)]
pub struct RenameNodes {
    pub from: INodeNo,
    pub to: INodeNo,
}

/// What a rename expects at its target name.
enum Target {
    /// `NoReplace` needs no expectation, because the state machine refuses any existing target.
    Unchecked,
    Free,
    /// This inode loses the name, as by an unlink.
    Replaced(Attributes),
    /// This inode moves to the source name.
    Exchanged(Attributes),
}

impl Target {
    /// The field `replaced` of [`Command::Rename`].
    fn expected(&self) -> Option<Option<Ino>> {
        match self {
            Target::Unchecked => None,
            Target::Free => Some(None),
            Target::Replaced(found) | Target::Exchanged(found) => Some(Some(found.ino)),
        }
    }
}

impl Call {
    pub async fn rename(
        &self,
        from: Location,
        to: Location,
        options: RenameOptions,
        nodes: RenameNodes,
    ) -> Result<(), Errno> {
        self.check_removal_keeps_target(&from).await?;
        let mut source = None;
        let renamed = self.rename_until_unraced(from, to.clone(), options, nodes, &mut source).await;
        match (renamed, source) {
            (Ok(()), Some(source)) => self.mounted.files.failed_renames().remove(source),
            // Boxed: most requests do not need this future.
            (Err(_), Some(source)) => Box::pin(self.note_failed_rename(source, to)).await,
            (_, None) => {}
        }
        renamed
    }

    /// `source` gets the inode at the old name, as soon as that is known.
    async fn rename_until_unraced(
        &self,
        from: Location,
        to: Location,
        options: RenameOptions,
        nodes: RenameNodes,
        source: &mut Option<Ino>,
    ) -> Result<(), Errno> {
        let mut freshness = Freshness::Nearest;
        loop {
            let moved = self.find(&from, freshness).await?;
            *source = Some(moved.ino);
            let target = self.find_target(&to, options, freshness).await?;
            let is_free = matches!(target, Target::Free | Target::Unchecked);
            self.check_new_name_keeps_target(&to, Naming { file: Some(moved.ino), is_free }).await?;
            self.check_remove(from.parent, &moved).await?;
            if let Target::Replaced(found) | Target::Exchanged(found) = &target {
                self.check_remove(to.parent, found).await?;
            }

            self.mounted.files.closes().before_rename(moved.ino).await;

            let command = Command::Rename {
                from: from.clone(),
                to: to.clone(),
                mode: options.mode,
                moved: Some(moved.ino),
                replaced: target.expected(),
            };
            let renamed = match &target {
                Target::Replaced(replaced) => self.run_unlink(replaced, self.try_submit(command)).await,
                Target::Unchecked | Target::Free | Target::Exchanged(_) => self.try_submit(command).await,
            };

            match renamed {
                Err(Failure::Refused(Refusal::Raced)) if !self.is_past_deadline() => {
                    freshness = Freshness::Linearizable;
                }
                Err(Failure::Refused(Refusal::MUST_COPY)) => return Err(Errno::EXDEV),
                Err(failure) => return Err(of_failure(&failure, CallKind::Change)),
                Ok(_) => {
                    self.mounted.files.recent_names().note_vacated(self.tid, &from, moved.ino);
                    self.prepare_rename_reply(&from, &to, nodes, moved.ino, &target).await;
                    return Ok(());
                }
            }
        }
    }

    async fn find_target(&self, to: &Location, options: RenameOptions, freshness: Freshness) -> Result<Target, Errno> {
        match options.mode {
            RenameMode::NoReplace => Ok(Target::Unchecked),
            RenameMode::Exchange => self.find(to, freshness).await.map(Target::Exchanged),
            // `RenameMode` cannot express `RENAME_WHITEOUT` together with `RENAME_NOREPLACE`, so the mount enforces the
            // second flag itself.
            RenameMode::Replace | RenameMode::Whiteout if options.no_replace => self.expect_free(to, freshness).await,
            RenameMode::Replace | RenameMode::Whiteout => self.find_replaced(to, freshness).await,
        }
    }

    async fn find_replaced(&self, to: &Location, freshness: Freshness) -> Result<Target, Errno> {
        if freshness == Freshness::Nearest {
            return Ok(self.find_nearest(to).await.map_or(Target::Free, Target::Replaced));
        }
        match self.find(to, freshness).await {
            Err(Errno::ENOENT) => Ok(Target::Free),
            found => found.map(Target::Replaced),
        }
    }

    /// The first try makes no lookup. If the name exists, the cluster refuses that try as `Raced`.
    async fn expect_free(&self, to: &Location, freshness: Freshness) -> Result<Target, Errno> {
        if freshness == Freshness::Nearest {
            return Ok(Target::Free);
        }
        match self.find(to, freshness).await {
            Ok(_) => Err(Errno::EEXIST),
            Err(Errno::ENOENT) => Ok(Target::Free),
            Err(other) => Err(other),
        }
    }

    /// The kernel moves its cached names itself, and their grants must follow.
    async fn prepare_rename_reply(
        &self,
        from: &Location,
        to: &Location,
        nodes: RenameNodes,
        moved: Ino,
        target: &Target,
    ) {
        self.record_move(moved, from, to, nodes);
        if let Target::Replaced(replaced) = target {
            self.record_removal(replaced, to);
        }
        let target_name = if let Target::Exchanged(other) = target {
            self.record_move(other.ino, to, from, RenameNodes { from: nodes.to, to: nodes.from });
            ChangedName::Moved { from: to, to: from }
        } else {
            ChangedName::Dropped(to)
        };
        self.update_name_grants(&[ChangedName::Moved { from, to }, target_name]).await;
    }

    fn record_move(&self, ino: Ino, from: &Location, to: &Location, nodes: RenameNodes) {
        self.mounted.kernel.directory_nodes().note_rename(ino, nodes.from, nodes.to);
        self.inodes().with(ino, |inode| {
            inode.note_move();
            if let Some(names) = inode.shared_names() {
                names.note_rename(from, to);
            }
        });
        self.mounted.files.drafts().note_rename(ino);
        // A program may open the new name without a lookup.
        self.record_name_for_locks(ino, to);
    }
}
