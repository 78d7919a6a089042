//! Chooses the plan for an event, and the steps of a rescan.

use super::names::NameChanges;
use super::planner::Planner;
use super::steps::{EventName, ReplayStep, look_again};
use crate::replay::calls::Syscall;
use keelfs_fs::{Attributes, Event, EventKind, FileKind, Ino, Query, path_below};
use keelfs_proxy::Failure;

/// How soon after its change an event is raised.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Timing {
    Prompt,
    /// Programs have had time to open the present inodes at the event's names, or to mount something there.
    Late,
}

impl Planner<'_> {
    pub async fn plan(
        &self,
        event: &Event,
        timing: Timing,
        name_changes: NameChanges,
    ) -> Result<Vec<ReplayStep>, Failure> {
        if !self.may_be_watched(event) {
            return Ok(Vec::new());
        }
        // The root has no name that a call could change.
        let is_about_root = event.site.path.is_empty();
        if is_about_root {
            return Ok(vec![Syscall::Touch(b".".into()).into()]);
        }

        let target = self.resolve(&event.site).await?;
        let source = match &event.kind {
            EventKind::Create | EventKind::Remove => None,
            EventKind::Rename { from } => Some(self.resolve(from).await?),
            _ => return self.change_inode(event, target).await,
        };

        let names: Vec<&EventName> = source.iter().chain([&target]).collect();
        let in_use: Vec<&EventName> = names.iter().copied().filter(|name| self.is_in_use(name)).collect();
        if in_use.iter().any(|name| self.would_harm(name, timing)) {
            return Ok(touch_instead(&names, &in_use));
        }

        let mut steps = match &source {
            Some(source) => vec![self.rename(event, source, &target, name_changes)],
            None => self.create_or_remove(event, &target, name_changes),
        };
        // These steps make the kernel drop the present inodes at the names. If one is a working directory, `getcwd`
        // fails until the name is looked up again.
        for name in in_use {
            if name.present.is_some_and(|present| present.kind == FileKind::Directory) {
                steps.push(Syscall::Look(name.at.path()).into());
            }
        }
        Ok(steps)
    }

    fn may_be_watched(&self, event: &Event) -> bool {
        let directories = event.sites().map(|site| self.directory(site));
        directories.chain([event.ino]).chain(event.deleted).any(|ino| self.is_known(ino))
    }

    /// Whether programs would notice if the kernel dropped the present inode at this name.
    fn would_harm(&self, name: &EventName, timing: Timing) -> bool {
        let is_open_file = |present: Attributes| {
            present.kind != FileKind::Directory && self.mounted.files.handles().is_open(present.ino)
        };
        let harms_open_file = match timing {
            // Programs have hardly had time to open the file since the change.
            Timing::Prompt => false,
            Timing::Late => name.present.is_some_and(is_open_file),
        };
        harms_open_file || self.is_mounted_on(name)
    }

    /// `None`: the inode is gone, or is neither at nor below the path `subtree`.
    pub async fn rescan(&self, ino: Ino, subtree: &[u8]) -> Result<Option<ReplayStep>, Failure> {
        let Some(path) = self.path_of(ino).await? else { return Ok(None) };
        // `path` always begins with a dot, as in `./d/a`, whereas `subtree` has the form `/d`.
        let without_dot = &path[1..];
        if path_below(without_dot, subtree).is_none() {
            return Ok(None);
        }
        let found = self.find(Query::Attributes { ino }).await?;
        Ok(found.map(|found| look_again(path, found.kind).into()))
    }
}

/// The steps that only tell watchers to look again.
fn touch_instead(names: &[&EventName], in_use: &[&EventName]) -> Vec<ReplayStep> {
    let reachable = names.iter().filter(|name| name.detour.is_none());
    let directories = reachable.map(|name| Syscall::Touch(name.at.directory.clone()));
    let files = in_use.iter().filter_map(|name| Some(look_again(name.at.path(), name.present?.kind)));
    directories.chain(files).map(ReplayStep::from).collect()
}
