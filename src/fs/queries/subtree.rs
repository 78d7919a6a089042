//! One directory as the whole tree, for a client whose certificate is scoped to that directory.
//!
//! For example, a certificate is scoped to `/tenants/a`, which is inode 50. The client knows that directory as
//! [`Ino::ROOT`]. Its node passes each command and query through a [`Subtree`], which replaces the root by 50, and
//! refuses every inode outside the directory as `NoSuchInode`. In the answer, 50 becomes the root again, and facts
//! about other clients are removed.
//!
//! In this file, "the directory" always means the directory of the certificate. Every inode in a command or query must
//! lie within the directory, in the state that is asked. The matches over commands and queries are exhaustive, so a new
//! command or query needs a decision here.
//!
//! Decisions:
//!
//! * The directory is what its path refers to at the time of each request. If it is renamed, the client finds nothing
//!   until the path exists again.
//! * An inode with several names lies within the directory if one of its names does. The client's link count includes
//!   only the names within the directory.
//! * An orphan has no name, so the client may use it only if the client has used it while it had a name within the
//!   directory ([`HasUsed`]). But since that use, the file may have been moved out, written by somebody else, and
//!   deleted there. So unless the orphan's last name is known to have been within the directory, the client must also
//!   have seen the orphan's present content before.
//! * In a snapshot, the client sees the directory only if its path led to the same inode then. Otherwise a new tenant
//!   would read the files of a former one.
//! * A restore builds its tree beside the old one, and needs space for both. So quotas usually do not refuse the steps
//!   that build the tree. A scoped client could fill the disks with such steps, so they are refused while the usage of
//!   a quota at or above the directory is more than twice its limit.
//! * Inode numbers and versions are those of the whole tree. They reveal how much happens outside the directory, but
//!   nothing else.
//! * The client does not learn who has opened, created or locked something, even within the directory, because the
//!   labels of sessions name machines.

use crate::interface::description::Senders;
use crate::state::State;
use crate::state::derived::Branch;
use crate::state::touched::{Object, SNAPSHOTS, at_most};
use crate::syntax::{self, Virtual};
use crate::{
    Answer, Attributes, Blocked, Command, Details, FileKind, Ino, LockHolder, LockMode, LogIndex, Name, Query,
    QuotaUse, Refusal, Request, RestoreStep, SessionId, SnapshotEntry, Space, Usage,
};
use bytes::Bytes;
use keelfs_base::limits::{OBJECTS_MAX, PATH_BYTES_MAX};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// `has_used(ino, version)` tells whether the client has used the inode while the inode had a name within the
/// directory, and has seen at least this version of the content. With version 0, the content does not matter. For each
/// certificate, the node remembers the used inodes and the seen versions.
pub type HasUsed<'a> = &'a dyn Fn(Ino, LogIndex) -> bool;

/// The directory of a scoped certificate, in one state.
pub struct Subtree<'a> {
    state: &'a State,
    /// The number of the directory in the whole tree.
    root: Ino,
    /// The names that lead from the root of the whole tree to the directory. A change of one of these names outdates
    /// every cached answer.
    above: Vec<Object>,
    has_used: HasUsed<'a>,
    /// Tells which directories are at or below the directory.
    branch: Branch<'a>,
    /// Caches how many names lie within the directory, for each shown file with several names. A listing may show one
    /// file many times. The node makes a new `Subtree` for each query, so this cache begins empty for each.
    links: RefCell<BTreeMap<Ino, u32>>,
}

/// A result, and the objects (inodes and names) that it depends on. A cache may keep the result until an entry touches
/// one of these objects. With `None`, the result must not be cached.
pub struct Dependent<T> {
    pub value: T,
    pub dependencies: Option<Vec<Object>>,
}

impl<T> Dependent<Result<T, Refusal>> {
    /// A refusal that must not be cached. Usually the reason is an inode outside the directory. That inode may be
    /// anywhere, so the changes that could move it into the directory cannot be listed as dependencies.
    fn refused(refusal: Refusal) -> Self {
        Dependent { value: Err(refusal), dependencies: None }
    }
}

impl<T> Dependent<T> {
    pub fn into_parts(self) -> (T, Option<Vec<Object>>) {
        (self.value, self.dependencies)
    }
}

impl State {
    /// The directory at this path. Symbolic links are not followed.
    pub fn subtree<'a>(&'a self, path: &[u8], has_used: HasUsed<'a>) -> Result<Subtree<'a>, Refusal> {
        let mut root = Ino::ROOT;
        let mut above = Vec::new();
        for component in path.split(|byte| *byte == b'/').filter(|component| !component.is_empty()) {
            let name = Name::new(component).map_err(|_| Refusal::Invalid)?;
            let found = self.dentry(root, &name).ok_or(Refusal::NoSuchName)?.ino;
            above.push(Object::Name(root, name));
            root = found;
        }
        self.directory(root)?;
        let branch = Branch::new(&self.derived, root);
        Ok(Subtree { state: self, root, above, has_used, branch, links: RefCell::default() })
    }

    /// Translate the command of a client that may use only the directory at this path into the command that the cluster
    /// executes. Fails if the command names something outside.
    pub fn admit(&self, command: &Command, path: &[u8], has_used: HasUsed) -> Dependent<Result<Command, Refusal>> {
        match (self.subtree(path, has_used), command) {
            // These commands work even if the directory does not exist. They concern only the client's own sessions.
            (
                _,
                Command::OpenSession { .. }
                | Command::KeepAlive { .. }
                | Command::SetLifetime { .. }
                | Command::ReportLoss { .. }
                | Command::RegisterMount(_)
                | Command::ReportPrograms { .. }
                | Command::CloseSession,
            ) => Dependent { value: Ok(command.clone()), dependencies: Some(Vec::new()) },
            (Ok(subtree), _) => subtree.admit(command),
            (Err(refusal), _) => Dependent::refused(refusal),
        }
    }

    /// The text that a client gave to describe its session. The session may have ended, if its replies are still kept.
    pub fn session_label(&self, session: SessionId) -> Option<&str> {
        let found = self.sessions.get(&session).or_else(|| self.outages.ended.get(&session));
        found.map(|session| &*session.label)
    }
}

impl Subtree<'_> {
    // --- inodes

    /// The names that lead from an inode up to the directory. `None` if the inode lies outside, or has no name.
    fn names_to(&self, ino: Ino) -> Option<Vec<Object>> {
        if ino == self.root {
            return Some(Vec::new());
        }
        let (mut at, name) = self.state.links_of(ino).find(|(parent, _)| self.branch.contains(*parent))?;
        let mut names = vec![Object::Name(at, name)];
        while at != self.root {
            // A directory has one name.
            let (parent, directory_name) = self.state.links_of(at).next()?;
            names.push(Object::Name(parent, directory_name));
            at = parent;
        }
        Some(names)
    }

    /// The number of an inode's names within the directory.
    fn count_links(&self, ino: Ino) -> u32 {
        let links = self.state.derived.all_links(ino);
        u32::try_from(links.filter(|(parent, _)| self.branch.contains(*parent)).count()).unwrap_or(u32::MAX)
    }

    /// Replace an inode number that the client has sent by the number in the whole tree. Fails if the inode lies
    /// outside the directory. Adds the objects on which that decision depends to `dependencies`.
    fn translate(&self, ino: &mut Ino, dependencies: &mut Vec<Object>) -> Result<(), Refusal> {
        if let Some(number) = ino.snapshot() {
            let in_snapshot = self.in_tree(self.state.tree_of(*ino)?)?;
            *ino = in_snapshot.translated(ino.live())?.in_snapshot(number);
            dependencies.push(SNAPSHOTS);
            return Ok(());
        }

        if *ino == Ino::ROOT {
            *ino = self.root;
        }
        let inode = self.state.inode(*ino)?;
        match self.names_to(*ino) {
            Some(names) => dependencies.extend(names),
            None => {
                let is_orphan = !inode.is_linked();
                let may_use = is_orphan && (self.shows_all() || self.shows_orphan(*ino, inode.version));
                if !may_use {
                    return Err(Refusal::NoSuchInode);
                }
            }
        }
        Ok(())
    }

    /// As [`Subtree::translate`], without the dependencies.
    fn translated(&self, mut ino: Ino) -> Result<Ino, Refusal> {
        self.translate(&mut ino, &mut Vec::new())?;
        Ok(ino)
    }

    /// The same directory in the tree of a snapshot. Fails if its path led to another inode there.
    fn in_tree<'t>(&self, tree: &'t State) -> Result<Subtree<'t>, Refusal> {
        let path = self.state.path_to(self.root).ok_or(Refusal::NoSuchInode)?;
        // A snapshot shows no orphans, so nothing needs to be known about the client's earlier use.
        let no_orphans: HasUsed = &|_, _| false;
        match tree.subtree(&path, no_orphans) {
            Ok(subtree) if subtree.root == self.root => Ok(subtree),
            _ => Err(Refusal::NoSuchInode),
        }
    }

    /// Whether the client may use this orphan, whose content has this version.
    fn shows_orphan(&self, ino: Ino, version: LogIndex) -> bool {
        // `last_parents` knows the directories that were above the orphan's last name.
        let was_within = self.state.last_parents.above(ino).any(|directory| self.branch.contains(directory));
        let version_to_have_seen = if was_within { LogIndex(0) } else { version };
        (self.has_used)(ino, version_to_have_seen)
    }

    /// Whether the directory is the root of the whole tree, as for a certificate that is scoped only to reading.
    fn shows_all(&self) -> bool {
        self.root == Ino::ROOT
    }

    /// Attributes as the client may see them: the directory has the number of the root, and the link count of a file
    /// omits the names outside.
    pub fn shown(&self, attributes: Attributes) -> Attributes {
        let is_root = attributes.ino == self.root;
        let nlink = match attributes.kind {
            FileKind::Directory => attributes.nlink,
            _ if attributes.nlink <= 1 || self.shows_all() => attributes.nlink,
            _ => *self.links.borrow_mut().entry(attributes.ino).or_insert_with(|| self.count_links(attributes.ino)),
        };
        Attributes { ino: if is_root { Ino::ROOT } else { attributes.ino }, nlink, ..attributes }
    }

    // --- queries

    /// The number of the directory in the whole tree.
    pub fn root(&self) -> Ino {
        self.root
    }

    /// The delegations that must end before this query is answered, as in [`State::blockers`]. `holder` is the client's
    /// own session. A query about an inode outside waits for nothing, so the client cannot recall delegations there.
    pub fn blockers(&self, query: &Query, holder: SessionId) -> Vec<Blocked> {
        match query.inode().map(|ino| self.translated(ino)) {
            Some(Ok(ino)) => self.state.blockers_within(self.root, &query.about(ino), holder),
            Some(Err(_outside)) => Vec::new(),
            None => self.state.blockers_within(self.root, query, holder),
        }
    }

    /// The first of the [`Subtree::blockers`].
    pub fn blocks(&self, query: &Query, holder: SessionId) -> Option<Blocked> {
        self.blockers(query, holder).first().copied()
    }

    /// Answer a query of the client, as the client may see the answer.
    pub fn answer(&self, query: &Query) -> Dependent<Result<Answer, Refusal>> {
        let mut query = query.clone();
        // The answer depends on the names that lead to its inode, beside what it depends on for any client.
        let mut path_dependencies = self.above.clone();
        if let Some(ino) = query.inode_mut() {
            let translation = self.translate(ino, &mut path_dependencies);
            if let Err(refusal) = translation {
                return Dependent::refused(refusal);
            }
        }

        // An inode in a snapshot: ask the same directory in that snapshot's tree.
        if let Some(ino) = query.inode().filter(|ino| ino.snapshot().is_some()) {
            let value =
                self.state.answer_in_snapshot(ino, &query, |tree, query| self.in_tree(tree)?.answer(query).value);
            return Dependent { value, dependencies: Some(path_dependencies) };
        }

        let answer = self.answer_inside(&query);
        let answer_dependencies = self.state.dependencies(&query, &answer);
        let value = answer.map(|answer| self.shown_answer(&query, answer));

        // `shown_answer` may have counted the names of a file that lie within the directory. That count changes when
        // any directory above any of the file's names is moved, which is too much for a cache to track.
        let has_counted_links = !self.links.borrow().is_empty();
        let dependencies = match answer_dependencies {
            Some(more) if !has_counted_links => at_most(OBJECTS_MAX, path_dependencies.into_iter().chain(more)),
            _ => None,
        };
        Dependent { value, dependencies }
    }

    /// Answer a query whose inode is translated already, and lies within the directory.
    fn answer_inside(&self, query: &Query) -> Result<Answer, Refusal> {
        match query {
            _ if self.shows_all() => self.state.answer(query),
            Query::Resolve { path } => self.state.resolve(self.root, path).map(Answer::Attributes),
            // Like the root, the directory is its own parent.
            Query::Parent { ino } if *ino == self.root => self.state.attributes(*ino).map(Answer::Attributes),
            // The state answers with the parent of a file's first name. If the file also has names outside the
            // directory, that parent may be outside, and must not be shown.
            Query::Parent { .. } => match self.state.answer(query)? {
                Answer::Attributes(parent) if !self.branch.contains(parent.ino) => Err(Refusal::NoSuchName),
                parent => Ok(parent),
            },
            Query::Xattr { name, .. } if names_sessions(name) => Err(Refusal::NotPermitted),
            // The usage of the whole tree is shown as zero, here and in `Query::Space`.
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
            | Query::Details { .. } => self.state.answer(query),
        }
    }

    /// A snapshot as the client may see it. `None` if the client may not see the directory in that snapshot.
    fn shown_snapshot(&self, entry: SnapshotEntry) -> Option<SnapshotEntry> {
        match self.answer(&Query::Attributes { ino: entry.directory.ino }).value {
            Ok(Answer::Attributes(directory)) => Some(SnapshotEntry { directory, ..entry }),
            _ => None,
        }
    }

    /// One path of an inode, beginning at the directory. `None` if the inode has no such path, or the path is too long.
    fn path_inside(&self, ino: Ino) -> Option<Bytes> {
        let names = self.names_to(ino)?.into_iter().rev().flat_map(|object| match object {
            Object::Name(_, name) => [b"/", name.as_bytes()].concat(),
            // `names_to` returns only names.
            Object::Inode(_) => Vec::new(),
        });
        Some(names.collect::<Bytes>()).filter(|path| path.len() <= PATH_BYTES_MAX)
    }

    /// A quota with a path that begins at the directory. Unlike in attributes, the directory keeps its real number
    /// here: quotas are listed by inode number, and the client asks for the next page by the last number that it got.
    fn shown_quota(&self, quota: QuotaUse) -> QuotaUse {
        let path = match quota.path.strip_prefix(self.state.path_of(self.root).as_slice()) {
            Some(b"") => Bytes::from_static(b"/"),
            Some(inside) => Bytes::copy_from_slice(inside),
            None => quota.path,
        };
        QuotaUse { path, ..quota }
    }

    /// The details of the directory itself. They say when it was last moved, which an incremental backup needs to know
    /// for all directories above a file. The client cannot ask about the directories above its own, so a move of one of
    /// those counts as a move of this directory.
    fn root_details(&self) -> Result<Details, Refusal> {
        let details = self.state.details(self.root)?;
        let above = self.state.derived.upwards(self.root).filter_map(|ino| self.state.inodes.get(&ino));
        let moved = above.map(|directory| directory.moved()).fold(details.moved, LogIndex::max);
        Ok(Details { moved, ..details })
    }

    /// An answer with the attributes that the client may see, and without the identity of another session's lock.
    fn shown_answer(&self, query: &Query, answer: Answer) -> Answer {
        match answer {
            Answer::Attributes(_) | Answer::Directory { .. } => answer.map_attributes(|found| self.shown(found)),
            Answer::Lock(Some(holder)) if !is_own(query, &holder) => {
                // No session and no process has the number 0.
                Answer::Lock(Some(LockHolder { session: SessionId(0), pid: 0, ..holder }))
            }
            Answer::Bytes(_)
            | Answer::Content(_)
            | Answer::Offset(_)
            | Answer::Lock(_)
            | Answer::LockStanding(_)
            | Answer::Usage(_)
            | Answer::Sessions(_)
            | Answer::Locks { .. }
            | Answer::Space(_)
            | Answer::Quotas(_)
            | Answer::Delegations(_)
            | Answer::Losses(_)
            | Answer::Incidents(_)
            | Answer::Snapshots(_)
            | Answer::SnapshotSizes(_)
            | Answer::SnapshotSettings(_)
            | Answer::Differences(_)
            | Answer::Details(_) => answer,
        }
    }

    // --- commands

    /// See [`State::admit`].
    fn admit(&self, command: &Command) -> Dependent<Result<Command, Refusal>> {
        let mut command = command.clone();
        // The client may name its directory as the root, or by the real number. `needs_the_whole_tree` recognizes only
        // the root, so the real number is replaced first.
        for ino in inodes_of(&mut command).into_iter().filter(|ino| **ino == self.root) {
            *ino = Ino::ROOT;
        }
        if needs_the_whole_tree(&command) {
            return Dependent::refused(Refusal::NotPermitted);
        }
        let builds_restored_tree = matches!(command, Command::Restore(_)) && command.grows();
        if builds_restored_tree && !self.state.is_within_twice_the_quotas(self.root) {
            return Dependent::refused(Refusal::QuotaExceeded);
        }

        // `Closed` lists files that programs have closed, so that watchers get an event for each. A file that was moved
        // out or deleted is dropped from the list. Otherwise the command would be refused for the other files too.
        if let Command::Closed { inodes } = &mut command {
            inodes.retain(|ino| self.state.links_of(*ino).any(|(parent, _)| self.branch.contains(parent)));
        }

        let only_unlocks = releases_locks(&command);
        let mut dependencies = self.above.clone();
        for ino in inodes_of(&mut command) {
            // A file that was moved out may still be locked, and the client must be able to unlock it. So an unlock is
            // not checked, and only the number of the root needs translation.
            if only_unlocks && *ino != Ino::ROOT {
                continue;
            }
            let translation = self.translate(ino, &mut dependencies);
            if let Err(refusal) = translation {
                return Dependent::refused(refusal);
            }
        }
        Dependent { value: Ok(command), dependencies: at_most(OBJECTS_MAX, dependencies.into_iter()) }
    }
}

/// Whether a client that may only read can send this request.
pub fn only_reads(request: &Request) -> bool {
    request.command.describe().senders == Senders::Readers
}

/// Whether a client with a scoped certificate must not send the command, although all its inodes are inside.
/// [`Ino::ROOT`] stands for the client's directory.
fn needs_the_whole_tree(command: &Command) -> bool {
    match command {
        Command::Snapshot(_) => true,
        // The client must not change the quota of its own directory. Nor may it have that directory deleted, by giving
        // it a deadline or by making it ephemeral.
        Command::SetExpiry { ino, .. }
        | Command::SetNamelessExpiry { ino, .. }
        | Command::SetEphemeral { ino, .. }
        | Command::SetQuota { ino, .. } => *ino == Ino::ROOT,
        Command::Restore(step) => match step {
            // These steps can give the restored directory a new quota.
            RestoreStep::Exchange { directory, quota, .. } | RestoreStep::Merge { directory, quota, .. } => {
                *directory == Ino::ROOT && quota.is_some()
            }
            RestoreStep::Make { .. }
            | RestoreStep::Write { .. }
            | RestoreStep::Link { .. }
            | RestoreStep::Copy { .. }
            | RestoreStep::Rename { .. }
            | RestoreStep::Replace { .. } => false,
        },
        // These act only on the inodes that they name.
        Command::Make { .. }
        | Command::MakeNameless { .. }
        | Command::Link { .. }
        | Command::LinkNameless { .. }
        | Command::Unlink { .. }
        | Command::RemoveDirectory { .. }
        | Command::Rename { .. }
        | Command::ExchangeEntries { .. }
        | Command::Put { .. }
        | Command::PutFile { .. }
        | Command::Write { .. }
        | Command::Overwrite { .. }
        | Command::Append { .. }
        | Command::Replace { .. }
        | Command::ReplaceStaged { .. }
        | Command::Allocate { .. }
        | Command::CopyRange { .. }
        | Command::SetAttributes { .. }
        | Command::SetXattr { .. }
        | Command::RemoveXattr { .. }
        | Command::SetAcl { .. }
        | Command::SetReplaceIf { .. }
        | Command::SetDefaultTtl { .. }
        | Command::SetInsideTtl { .. }
        | Command::SetUnchangedTtl { .. }
        | Command::Lock { .. }
        | Command::CancelLock { .. }
        | Command::ReleaseOwner { .. }
        | Command::Closed { .. }
        | Command::Transaction(_)
        | Command::Queued(_) => false,
        // These name no inode of other clients.
        Command::OpenSession { .. }
        | Command::KeepAlive { .. }
        | Command::CloseSession
        | Command::SetLifetime { .. }
        | Command::ReportLoss { .. }
        | Command::RegisterMount(_)
        | Command::ReportPrograms { .. }
        | Command::Stage { .. }
        | Command::Barrier => false,
        // No client may send these. The node refuses them elsewhere, whatever the certificate is.
        Command::EndSession { .. }
        | Command::Expire { .. }
        | Command::Tick
        | Command::Node(_)
        | Command::Recall(_)
        | Command::Rewrite(_) => false,
    }
}

/// Whether the command can only release locks of its own session.
fn releases_locks(command: &Command) -> bool {
    match command {
        Command::Lock { mode, .. } => *mode == LockMode::Unlock,
        Command::CancelLock { .. } | Command::ReleaseOwner { .. } => true,
        _ => false,
    }
}

/// The inodes that a command acts on, which must be translated. A command such as `Unlink` may also say which inode it
/// expects at a name. That number is only compared, and is not listed.
pub(crate) fn inodes_of(command: &mut Command) -> Vec<&mut Ino> {
    match command {
        Command::Make { parent, .. }
        | Command::Unlink { parent, .. }
        | Command::RemoveDirectory { parent, .. }
        | Command::Put { parent, .. }
        | Command::PutFile { parent, .. }
        | Command::MakeNameless { parent, .. } => vec![parent],
        Command::Link { ino, parent, .. } | Command::LinkNameless { ino, parent, .. } => vec![ino, parent],
        Command::Rename { from, to, .. } => vec![&mut from.parent, &mut to.parent],
        Command::CopyRange { from, to, .. } => vec![from, to],
        Command::ExchangeEntries { directory, inner, .. } => vec![directory, inner],
        Command::Restore(step) => match step {
            RestoreStep::Make { parent: ino, .. } | RestoreStep::Write { ino, .. } => vec![ino],
            RestoreStep::Link { ino, parent, .. } => vec![ino, parent],
            RestoreStep::Copy { from, to, .. } => vec![from, to],
            RestoreStep::Rename { directory, inner, .. }
            | RestoreStep::Replace { directory, inner, .. }
            | RestoreStep::Merge { directory, inner, .. }
            | RestoreStep::Exchange { directory, inner, .. } => {
                vec![directory, inner]
            }
        },
        Command::Write { ino, .. }
        | Command::Overwrite { ino, .. }
        | Command::Append { ino, .. }
        | Command::Replace { ino, .. }
        | Command::Allocate { ino, .. }
        | Command::SetAttributes { ino, .. }
        | Command::SetXattr { ino, .. }
        | Command::RemoveXattr { ino, .. }
        | Command::SetAcl { ino, .. }
        | Command::SetReplaceIf { ino, .. }
        | Command::SetExpiry { ino, .. }
        | Command::SetNamelessExpiry { ino, .. }
        | Command::SetDefaultTtl { ino, .. }
        | Command::SetInsideTtl { ino, .. }
        | Command::SetUnchangedTtl { ino, .. }
        | Command::SetEphemeral { ino, .. }
        | Command::SetQuota { ino, .. }
        | Command::Lock { ino, .. }
        | Command::CancelLock { ino, .. }
        | Command::ReleaseOwner { ino, .. } => vec![ino],
        // `KeepAlive` lists orphans that the session does not have open. That affects no other session's use of them.
        Command::OpenSession { .. } | Command::KeepAlive { .. } | Command::CloseSession => Vec::new(),
        Command::SetLifetime { .. } | Command::Stage { .. } | Command::Barrier | Command::Snapshot(_) => Vec::new(),
        Command::RegisterMount(_) | Command::ReportPrograms { .. } => Vec::new(),
        Command::Closed { inodes } => inodes.iter_mut().collect(),
        // A transaction also names its uploaded contents by inode. The state machine checks that the same session has
        // uploaded them.
        Command::Transaction(transaction) => transaction.directories_mut(),
        Command::ReplaceStaged { ino, .. } => vec![ino],
        // This names an earlier session of the client, and no inode.
        Command::ReportLoss { .. } => Vec::new(),
        // No client may send these.
        Command::EndSession { .. } | Command::Expire { .. } | Command::Tick | Command::Node(_) => Vec::new(),
        Command::Recall(_) | Command::Rewrite(_) => Vec::new(),
        // These are the changes of write-behind. A delegation records the directory of its holder's certificate, and
        // the state machine keeps the changes within that directory.
        Command::Queued(_) => Vec::new(),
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

/// Whether this lock belongs to the session that tests a lock with this query.
fn is_own(query: &Query, holder: &LockHolder) -> bool {
    matches!(query, Query::TestLock { session, .. } if *session == holder.session)
}
