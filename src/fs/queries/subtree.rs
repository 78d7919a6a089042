//! A directory as the whole tree, for clients that may use nothing else.
//!
//! Such a client knows the directory as [`Ino::ROOT`], and its own root is all that it can name: every inode in a
//! command or query must lie within the directory, in the state that is asked. All matches are exhaustive, so a new
//! command or query needs a decision here.
//!
//! Decisions:
//!
//! * The directory is what its path refers to at the time of each request. If it is renamed, the client finds nothing
//!   until the path exists again.
//! * An inode with several names lies within the directory if one of them does. The others are not counted as links.
//! * An inode without a name lies within the directory if the client has used it before ([`HasUsed`]), and its last
//!   name was there. If that is not known, the client must have seen its present content: it may have been moved out,
//!   and then written to.
//! * Of a snapshot, the client sees the directory only if its path led to the same inode then. Otherwise a new tenant
//!   would read the files of a former one.
//! * Quotas do not judge the steps of a restore. But with such a client, they end at twice the quota.
//! * Numbers of inodes and versions are those of the whole tree, so they show how much happens elsewhere, and nothing
//!   else.
//! * Whoever opens, creates or locks something remains unknown, also within the directory: sessions name machines.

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

/// Whether a client has used this inode while it had a name within the directory, with this version of its content.
pub type HasUsed<'a> = &'a dyn Fn(Ino, LogIndex) -> bool;

/// A directory in one state.
pub struct Subtree<'a> {
    state: &'a State,
    root: Ino,
    /// The names that lead to the directory.
    above: Vec<Object>,
    has_used: HasUsed<'a>,
    branch: Branch<'a>,
    /// How many names lie within the directory, of each file with several that was shown. A listing may show one file
    /// many times.
    links: RefCell<BTreeMap<Ino, u32>>,
}

/// A result, and what it depends on. `None`: on too much. (As [`State::dependencies`].)
pub struct Dependent<T> {
    pub value: T,
    pub dependencies: Option<Vec<Object>>,
}

impl<T> Dependent<Result<T, Refusal>> {
    /// Something was not found: it may be anywhere.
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
        let (mut root, mut above) = (Ino::ROOT, Vec::new());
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

    /// The command of a client that may use only the directory at this path, as the cluster is to execute it. Fails if
    /// it names something outside.
    pub fn admit(&self, command: &Command, path: &[u8], has_used: HasUsed) -> Dependent<Result<Command, Refusal>> {
        match (self.subtree(path, has_used), command) {
            // These need no place. They can end only what their own session has.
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

    /// The text that a client gave to describe its session. Also of an ended session whose replies are kept.
    pub fn session_label(&self, session: SessionId) -> Option<&str> {
        let found = self.sessions.get(&session).or_else(|| self.outages.ended.get(&session));
        found.map(|session| &*session.label)
    }
}

impl Subtree<'_> {
    // --- places

    /// The names that lead from the directory to an inode. `None`: it lies outside, or has no name.
    fn names_to(&self, ino: Ino) -> Option<Vec<Object>> {
        if ino == self.root {
            return Some(Vec::new());
        }
        let (mut at, name) = self.state.links_of(ino).find(|(parent, _)| self.branch.contains(*parent))?;
        let mut names = vec![Object::Name(at, name)];
        while at != self.root {
            // A directory has one name.
            let (parent, name) = self.state.links_of(at).next()?;
            names.push(Object::Name(parent, name));
            at = parent;
        }
        Some(names)
    }

    fn count_links(&self, ino: Ino) -> u32 {
        let links = self.state.derived.links_from(ino, Ino(0));
        u32::try_from(links.filter(|(parent, _)| self.branch.contains(*parent)).count()).unwrap_or(u32::MAX)
    }

    /// Translate the number of an inode that the client has sent. Adds what its place depends on to `found`.
    fn enter(&self, ino: &mut Ino, found: &mut Vec<Object>) -> Result<(), Refusal> {
        if let Some(number) = ino.snapshot() {
            let mut inside = ino.live();
            self.in_tree(self.state.tree_of(*ino)?)?.enter(&mut inside, &mut Vec::new())?;
            *ino = inside.in_snapshot(number);
            found.push(SNAPSHOTS);
            return Ok(());
        }
        if *ino == Ino::ROOT {
            *ino = self.root;
        }
        let inode = self.state.inode(*ino)?;
        match self.names_to(*ino) {
            Some(names) => found.extend(names),
            None if !inode.is_linked() && (self.shows_all() || self.shows_orphan(*ino, inode.version)) => {}
            None => return Err(Refusal::NoSuchInode),
        }
        Ok(())
    }

    /// The same directory in the tree of a snapshot.
    fn in_tree<'t>(&self, tree: &'t State) -> Result<Subtree<'t>, Refusal> {
        let path = self.state.path_to(self.root).ok_or(Refusal::NoSuchInode)?;
        tree.subtree(&path, &|_, _| false).ok().filter(|then| then.root == self.root).ok_or(Refusal::NoSuchInode)
    }

    /// The number in the whole tree of an inode that the client has sent.
    fn entered(&self, mut ino: Ino) -> Result<Ino, Refusal> {
        self.enter(&mut ino, &mut Vec::new()).map(|()| ino)
    }

    fn shows_orphan(&self, ino: Ino, version: LogIndex) -> bool {
        let was_within = self.state.last_parents.above(ino).any(|directory| self.branch.contains(directory));
        (self.has_used)(ino, if was_within { LogIndex(0) } else { version })
    }

    fn shows_all(&self) -> bool {
        self.root == Ino::ROOT
    }

    /// Attributes as the client may see them.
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

    pub fn root(&self) -> Ino {
        self.root
    }

    /// As [`State::blockers`]. The client cannot recall what lies outside.
    pub fn blockers(&self, query: &Query, holder: SessionId) -> Vec<Blocked> {
        match query.inode().map(|ino| self.entered(ino)) {
            Some(Ok(ino)) => self.state.blockers_within(self.root, &query.about(ino), holder),
            Some(Err(_outside)) => Vec::new(),
            None => self.state.blockers_within(self.root, query, holder),
        }
    }

    /// The first of the [`Subtree::blockers`].
    pub fn blocks(&self, query: &Query, holder: SessionId) -> Option<Blocked> {
        self.blockers(query, holder).first().copied()
    }

    pub fn answer(&self, query: &Query) -> Dependent<Result<Answer, Refusal>> {
        let (mut query, mut found) = (query.clone(), self.above.clone());
        if let Some(ino) = query.inode_mut()
            && let Err(refusal) = self.enter(ino, &mut found)
        {
            return Dependent::refused(refusal);
        }
        if let Some(ino) = query.inode().filter(|ino| ino.snapshot().is_some()) {
            let value =
                self.state.answer_in_snapshot(ino, &query, |tree, query| self.in_tree(tree)?.answer(query).value);
            return Dependent { value, dependencies: Some(found) };
        }
        let answer = self.answer_inside(&query);
        let more = self.state.dependencies(&query, &answer);
        let value = answer.map(|answer| self.shown_answer(&query, answer));
        // A count of links depends on the place of every directory above every name.
        let more = more.filter(|_| self.links.borrow().is_empty());
        Dependent { value, dependencies: more.and_then(|more| at_most(OBJECTS_MAX, found.into_iter().chain(more))) }
    }

    /// The inode in the query lies within the directory.
    fn answer_inside(&self, query: &Query) -> Result<Answer, Refusal> {
        match query {
            _ if self.shows_all() => self.state.answer(query),
            Query::Resolve { path } => self.resolve_inside(path).map(Answer::Attributes),
            Query::Parent { ino } if *ino == self.root => self.state.attributes(*ino).map(Answer::Attributes),
            Query::Parent { .. } => match self.state.answer(query)? {
                Answer::Attributes(parent) if !self.branch.contains(parent.ino) => Err(Refusal::NoSuchName),
                parent => Ok(parent),
            },
            Query::Xattr { name, .. } if names_sessions(name) => Err(Refusal::NotPermitted),
            Query::Usage => Ok(Answer::Usage(Usage::default())),
            // They name other clients, and files by their full paths.
            Query::Sessions { .. } | Query::Locks { .. } | Query::Delegations | Query::Losses | Query::Incidents => {
                Err(Refusal::NotPermitted)
            }
            Query::SnapshotSizes | Query::SnapshotSettings | Query::HiddenSnapshots => Err(Refusal::NotPermitted),
            Query::Snapshots { ino, within } => {
                let all = self.state.snapshots_with(*ino, self.entered(*within)?).into_iter();
                Ok(Answer::Snapshots(all.filter_map(|entry| self.shown_snapshot(entry)).collect()))
            }
            Query::Differences { old, new, from } => {
                self.state.differences(self.entered(*old)?, self.entered(*new)?, *from).map(Answer::Differences)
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

    fn shown_snapshot(&self, entry: SnapshotEntry) -> Option<SnapshotEntry> {
        match self.answer(&Query::Attributes { ino: entry.directory.ino }).value {
            Ok(Answer::Attributes(directory)) => Some(SnapshotEntry { directory, ..entry }),
            _ => None,
        }
    }

    fn path_inside(&self, ino: Ino) -> Option<Bytes> {
        let names = self.names_to(ino)?.into_iter().rev().flat_map(|object| match object {
            Object::Name(_, name) => [b"/", name.as_bytes()].concat(),
            Object::Inode(_) => Vec::new(),
        });
        Some(names.collect::<Bytes>()).filter(|path| path.len() <= PATH_BYTES_MAX)
    }

    /// The number of the inode stays, because the client continues its list after it.
    fn shown_quota(&self, quota: QuotaUse) -> QuotaUse {
        let path = match quota.path.strip_prefix(self.state.path_of(self.root).as_slice()) {
            Some(b"") => Bytes::from_static(b"/"),
            Some(inside) => Bytes::copy_from_slice(inside),
            None => quota.path,
        };
        QuotaUse { path, ..quota }
    }

    /// The client cannot ask whether a directory above its own was moved.
    fn root_details(&self) -> Result<Details, Refusal> {
        let details = self.state.details(self.root)?;
        let above = self.state.derived.upwards(self.root).filter_map(|ino| self.state.inodes.get(&ino));
        let moved = above.map(|directory| directory.moved()).fold(details.moved, LogIndex::max);
        Ok(Details { moved, ..details })
    }

    /// As in POSIX paths; the parent of the directory is the directory.
    fn resolve_inside(&self, path: &[u8]) -> Result<Attributes, Refusal> {
        let found = path.split(|byte| *byte == b'/').try_fold(self.root, |at, component| {
            self.state.directory(at)?;
            match component {
                b"" | b"." => Ok(at),
                b".." if at == self.root => Ok(at),
                b".." => self.state.parent_of(at).ok_or(Refusal::NoSuchName),
                _ => {
                    let name = Name::new(component).map_err(|_| Refusal::Invalid)?;
                    Ok(self.state.dentry(at, &name).ok_or(Refusal::NoSuchName)?.ino)
                }
            }
        });
        self.state.attributes(found?)
    }

    fn shown_answer(&self, query: &Query, answer: Answer) -> Answer {
        match answer {
            Answer::Attributes(_) | Answer::Directory { .. } => answer.map_attributes(|found| self.shown(found)),
            Answer::Lock(Some(holder)) if !is_own(query, &holder) => {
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

    fn admit(&self, command: &Command) -> Dependent<Result<Command, Refusal>> {
        let (mut command, mut found) = (command.clone(), self.above.clone());
        // As for the root of the tree.
        for ino in inodes_of(&mut command).into_iter().filter(|ino| **ino == self.root) {
            *ino = Ino::ROOT;
        }
        if needs_the_whole_tree(&command) {
            return Dependent::refused(Refusal::NotPermitted);
        }
        if matches!(command, Command::Restore(_))
            && command.grows()
            && !self.state.is_within_twice_the_quotas(self.root)
        {
            return Dependent::refused(Refusal::QuotaExceeded);
        }
        // One file that was moved out or deleted must not take the others with it.
        if let Command::Closed { inodes } = &mut command {
            inodes.retain(|ino| self.state.links_of(*ino).any(|(parent, _)| self.branch.contains(parent)));
        }
        let releases = releases_locks(&command);
        for ino in inodes_of(&mut command) {
            // A file that was moved out may still be locked.
            if releases && *ino != Ino::ROOT {
                continue;
            }
            if let Err(refusal) = self.enter(ino, &mut found) {
                return Dependent::refused(refusal);
            }
        }
        Dependent { value: Ok(command), dependencies: at_most(OBJECTS_MAX, found.into_iter()) }
    }
}

/// Whether a client that may only read can send this request.
pub fn only_reads(request: &Request) -> bool {
    request.command.describe().senders == Senders::Readers
}

/// Whether a client with a scoped certificate must not send the command, although all its inodes are inside. [`Ino::ROOT`] stands for the
/// client's directory.
fn needs_the_whole_tree(command: &Command) -> bool {
    match command {
        Command::Snapshot(_) => true,
        // The client must neither delete its own directory nor change that directory's quota.
        Command::SetExpiry { ino, .. }
        | Command::SetNamelessExpiry { ino, .. }
        | Command::SetEphemeral { ino, .. }
        | Command::SetQuota { ino, .. } => *ino == Ino::ROOT,
        Command::Restore(step) => match step {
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
        // The node refuses these for all clients.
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

/// The inodes that a command acts on. Those that it only expects at a name are not among them.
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
        // `KeepAlive` names orphans that this session does not have open. It can release only its own.
        Command::OpenSession { .. } | Command::KeepAlive { .. } | Command::CloseSession => Vec::new(),
        Command::SetLifetime { .. } | Command::Stage { .. } | Command::Barrier | Command::Snapshot(_) => Vec::new(),
        Command::RegisterMount(_) | Command::ReportPrograms { .. } => Vec::new(),
        Command::Closed { inodes } => inodes.iter_mut().collect(),
        // The state machine accepts only pieces of the same session.
        Command::Transaction(transaction) => transaction.directories_mut(),
        Command::ReplaceStaged { ino, .. } => vec![ino],
        // No client may send these.
        Command::EndSession { .. } | Command::Expire { .. } | Command::Tick | Command::Node(_) => Vec::new(),
        Command::Recall(_) | Command::Rewrite(_) | Command::ReportLoss { .. } => Vec::new(),
        // The state machine keeps them within the root that the grant names.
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

fn is_own(query: &Query, holder: &LockHolder) -> bool {
    matches!(query, Query::TestLock { session, .. } if *session == holder.session)
}
