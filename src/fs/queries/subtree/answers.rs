//! Answers the query of a client with a scoped certificate. An answer must name neither an inode outside the directory
//! nor another client.

use super::dependent::Dependent;
use super::translate::Subtree;
use crate::state::touched::at_most;
use crate::syntax::{self, Virtual};
use crate::{Answer, Blocked, Query, Refusal, SessionId, Space, Usage};
use keelfs_base::limits::OBJECTS_MAX;

impl Subtree<'_> {
    /// [`State::blockers`](crate::State::blockers) for the translated inode. `borrower` is the client's own session.
    pub fn blockers(&self, query: &Query, borrower: SessionId) -> Vec<Blocked> {
        match query.inode().map(|ino| self.translated(ino)) {
            Some(Ok(ino)) => self.state.blockers_within(self.root, &query.about(ino), borrower),
            // The client must not be able to recall delegations outside the directory.
            Some(Err(_outside)) => Vec::new(),
            None => self.state.blockers_within(self.root, query, borrower),
        }
    }

    pub fn blocks(&self, query: &Query, borrower: SessionId) -> Option<Blocked> {
        self.blockers(query, borrower).first().copied()
    }

    /// Answer a query as the client may see the answer.
    pub fn answer(&self, query: &Query) -> Dependent<Result<Answer, Refusal>> {
        let mut query = query.clone();
        // The answer also depends on the names that lead to its inode.
        let mut path_dependencies = self.above.clone();
        if let Some(ino) = query.inode_mut() {
            let translation = self.translate(ino, &mut path_dependencies);
            if let Err(refusal) = translation {
                return Dependent::refused(refusal);
            }
        }

        if let Some(ino) = query.inode().filter(|ino| ino.snapshot().is_some()) {
            let value =
                self.state.answer_in_snapshot(ino, &query, |tree, query| self.in_tree(tree)?.answer(query).value);
            return Dependent { value, dependencies: Some(path_dependencies) };
        }

        let answer = self.answer_inside(&query);
        let answer_dependencies = self.state.dependencies(&query, &answer);
        let value = answer.map(|answer| self.shown_answer(&query, answer));

        let dependencies = match answer_dependencies {
            _ if self.has_counted_links() => None,
            Some(more) => at_most(OBJECTS_MAX, path_dependencies.into_iter().chain(more)),
            None => None,
        };
        Dependent { value, dependencies }
    }

    /// The link count of a file includes only its names within the directory. Moving any directory above any of the
    /// names can change that count, which a cache cannot track.
    fn has_counted_links(&self) -> bool {
        !self.link_counts.borrow().is_empty()
    }

    /// Answer a query whose inode is translated already, and lies within the directory.
    fn answer_inside(&self, query: &Query) -> Result<Answer, Refusal> {
        match query {
            _ if self.is_whole_tree() => self.state.answer(query),
            Query::Resolve { path } => self.state.resolve(self.root, path).map(Answer::Attributes),
            // Like the root, the directory is its own parent.
            Query::Parent { ino } if *ino == self.root => self.state.attributes(*ino).map(Answer::Attributes),
            // The state answers with the parent of a file's first name, which may be outside.
            Query::Parent { .. } => match self.state.answer(query)? {
                Answer::Attributes(parent) if !self.branch.contains(parent.ino) => Err(Refusal::NoSuchName),
                parent => Ok(parent),
            },
            Query::Xattr { name, .. } if names_sessions(name) => Err(Refusal::NotPermitted),
            Query::Usage => Ok(Answer::Usage(Usage::default())),
            // These answers name other clients, and files by their full paths.
            Query::Sessions { .. } | Query::Locks { .. } | Query::Delegations | Query::Losses | Query::Incidents => {
                Err(Refusal::NotPermitted)
            }
            Query::SnapshotSizes | Query::SnapshotSettings | Query::HiddenSnapshots => Err(Refusal::NotPermitted),
            // `answer` translates only one inode of a query, here `ino`. Further inodes are translated in these arms.
            Query::Snapshots { ino, within } => {
                let all = self.state.snapshots_with(*ino, self.translated(*within)?).into_iter();
                Ok(Answer::Snapshots(all.filter_map(|entry| self.shown_snapshot(entry)).collect()))
            }
            Query::Differences { old, new, from } => {
                self.state.differences(self.translated(*old)?, self.translated(*new)?, *from).map(Answer::Differences)
            }
            Query::Quotas { below, after, limit } => {
                let quotas = self.state.quotas_below(*below, *after, *limit)?;
                Ok(Answer::Quotas(quotas.into_iter().map(|quota| self.shown_quota(quota)).collect()))
            }
            Query::Details { ino } if *ino == self.root => self.root_details().map(Answer::Details),
            Query::Path { ino } => self.path_inside(*ino).map(Answer::Bytes).ok_or(Refusal::NoSuchName),
            Query::Space { .. } => match self.state.answer(query)? {
                Answer::Space(space) => Ok(Answer::Space(Space { usage: Usage::default(), ..space })),
                other => Ok(other),
            },
            Query::Lookup { .. }
            | Query::Attributes { .. }
            | Query::ReadLink { .. }
            | Query::ReadDirectory { .. }
            | Query::Xattr { .. }
            | Query::ListXattrs { .. }
            | Query::Content { .. }
            | Query::Seek { .. }
            | Query::EmptyBlock { .. }
            | Query::TestLock { .. }
            | Query::LockStanding { .. }
            | Query::OmitsExpiring { .. }
            | Query::Details { .. } => self.state.answer(query),
        }
    }
}

/// Whether this attribute shows who uses a file.
fn names_sessions(name: &[u8]) -> bool {
    match syntax::virtual_name(name).and_then(Virtual::named) {
        Some(Virtual::Owner | Virtual::Locks | Virtual::Info) => true,
        Some(
            Virtual::Version
            | Virtual::Change
            | Virtual::Cas
            | Virtual::Stage
            | Virtual::CasStaged
            | Virtual::ReplaceIf
            | Virtual::Ttl
            | Virtual::Expires
            | Virtual::DefaultTtl
            | Virtual::Ephemeral
            | Virtual::LockGen
            | Virtual::Quota
            | Virtual::Txn,
        )
        | None => false,
    }
}
