//! Names on a mount: lookup, create, remove, rename, link.
//!
//! In a sticky directory, the right to remove a name depends on the file at the name, and other mounts may replace that
//! file at any time. For example, `rm note` finds inode 7, and sends `Unlink { name: "note", expected: Some(7), .. }`.
//! If another mount has meanwhile renamed inode 8 to `note`, the cluster refuses the command as `Raced`. The mount then
//! looks up the name again, checks the caller's right against inode 8, and sends a new command.
//!
//! Invariants:
//!
//! * A command that removes or replaces a name contains the inode that was seen at the name, so it affects no other.
//! * That inode may come from a stale state, because the cluster checks it. After `Raced`, the lookup is linearizable.
//! * A stale state never causes `ENOENT`. Another mount may just have created the name, so a name that the stale state
//!   lacks is looked up linearizably.

use super::call::{Call, typed};
use super::paths::ChangedName;
use super::permissions::{mode_permits_open, wanted_by_open};
use crate::abi::errno::{CallKind, of_failure};
use crate::abi::translate::{self, CreateMode, RenameOptions};
use crate::files::alias::{SNAPSHOTS, is_alias};
use crate::files::handles::{LookupGuard, OpenGuard};
use crate::kernel_cache::inode::{Caller, Purpose};
use crate::kernel_cache::times::PROCESS_TIME;
use fuser::{Errno, INodeNo};
use keelfs_fs::{
    Answer, AttributeChanges, Attributes, Command, FileKind, Ino, Location, NewNode, Query, Refusal, RenameMode,
};
use keelfs_proxy::ask;
use keelfs_proxy::{Failure, Freshness};
use std::ffi::OsStr;

/// What a removal expects at the name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    File,
    Directory,
}

/// An inode that a reply returns to the kernel.
pub struct Entry {
    pub attributes: Attributes,
    /// The query that these attributes answer. `None`: the kernel may not cache the attributes.
    pub query: Option<Query>,
    pub lookup: LookupGuard,
    pub may_cache_name: bool,
    pub caller: Caller,
}

/// An open file or directory.
pub struct Opened {
    pub attributes: Attributes,
    /// The flags of `open(2)`.
    pub flags: i32,
    pub open: OpenGuard,
    /// The thread that has opened it.
    pub tid: u32,
    /// The permissions were checked [during an outage](super::waiting).
    pub is_unchecked: bool,
}

/// An open file that a reply returns to the kernel together with its inode.
pub struct Created {
    pub entry: Entry,
    pub flags: i32,
    pub open: OpenGuard,
}

/// The FUSE nodes of the two directories of a rename.
#[derive(Clone, Copy)]
pub struct RenameNodes {
    pub from: INodeNo,
    pub to: INodeNo,
}

impl Call {
    /// Look up a name. `None`: the name does not exist, and the kernel may cache that.
    ///
    /// Requests for `.` and `..` come only from NFS export and `open_by_handle_at(2)`. In paths the kernel resolves
    /// them.
    pub async fn lookup(&self, parent: Ino, name: &OsStr) -> Result<Option<Entry>, Errno> {
        let found = match name.as_encoded_bytes() {
            // An NFS file handle does not say through which `.snapshots` its file was reached.
            b"." | b".." if is_alias(parent) || parent.snapshot().is_some() => return Err(Errno::ESTALE),
            b"." => self.by_number(parent).await?,
            b".." => self.ask(ask::parent(parent)).await?,
            _ => return self.lookup_name(translate::location(parent, name)?).await,
        };
        self.entry(found).await.map(Some)
    }

    async fn lookup_name(&self, at: Location) -> Result<Option<Entry>, Errno> {
        let Location { mut parent, name } = at.clone();
        self.check_lookup(parent).await?;
        // The parent is `.snapshots` or lies in it. A real directory may have taken the place of `.snapshots` since.
        if let Some(alias) = self.handles().alias(parent) {
            match Box::pin(self.real_directory(alias)).await? {
                Some(real) => parent = real,
                None => return Box::pin(self.lookup_in_alias(alias, name)).await.map(Some),
            }
        }

        self.handles().note_name(parent, name.as_bytes());
        let query = Query::Lookup { parent, name };
        let found: Attributes = match self.lookup_and_prefetch(parent, &query).await {
            Err(Errno::ENOENT) if at.name.as_bytes() == SNAPSHOTS => {
                return Box::pin(self.lookup_snapshots_directory(parent)).await.map(Some);
            }
            Err(Errno::ENOENT) => {
                let may_cache_absence = self.after_lookup(at, None).await;
                return if may_cache_absence { Ok(None) } else { Err(Errno::ENOENT) };
            }
            answer => typed(answer?)?,
        };

        self.mounted.locks.indexes().record(found.ino, at.name.as_bytes());
        let entry = self.entry(found).await?;
        let may_cache_name = self.after_lookup(at, Some(&found)).await;
        // One of several threads must then ask for the attributes, to prove that it has processed this reply.
        let may_cache_attributes = !(may_cache_name && self.has_several_threads());
        Ok(Some(Entry { query: may_cache_attributes.then_some(query), may_cache_name, ..entry }))
    }

    /// Answer a lookup. After a miss of the cache, the directory's listing may be read ahead.
    pub(super) async fn lookup_and_prefetch(&self, parent: Ino, query: &Query) -> Result<Answer, Errno> {
        if let Some(answer) = self.cached(query) {
            return answer;
        }
        let answer = self.query(query.clone()).await?;
        // Without a lease, the listing would not be kept either.
        if self.cached(query).is_some() {
            self.prefetch(parent).await;
        }
        Ok(answer)
    }

    /// Count a lookup of this inode. The proxy opens the session that this needs in the background, so a lookup does
    /// not wait for it.
    pub async fn entry(&self, attributes: Attributes) -> Result<Entry, Errno> {
        // The inode may have been deleted since it was found. ESTALE makes the kernel look up the name again.
        let lookup = self.handles().count_lookup(attributes.ino).ok_or(Errno::ESTALE)?;
        Ok(Entry {
            attributes: self.prepare_reply(attributes, Purpose::Unknown).await,
            query: None,
            lookup,
            may_cache_name: false,
            caller: self.caller(),
        })
    }

    /// An inode by the number in an NFS file handle. An inode without a name is found only while this mount uses it.
    async fn by_number(&self, ino: Ino) -> Result<Attributes, Errno> {
        let found = self.attributes(ino).await?;
        let is_deleted = found.nlink == 0 && !self.handles().is_in_use(ino);
        if is_deleted { Err(Errno::ESTALE) } else { Ok(found) }
    }

    pub async fn make(&self, parent: Ino, name: &OsStr, node: NewNode, mode: CreateMode) -> Result<Entry, Errno> {
        let location = translate::location(parent, name)?;
        let CreateMode { mode, umask } = mode;
        let made = self.submit(Command::Make { parent, name: location.name.clone(), node, mode, umask }).await?;
        self.new_entry(&location, typed(made)?).await
    }

    /// The reply to a change that has created this name.
    async fn new_entry(&self, location: &Location, attributes: Attributes) -> Result<Entry, Errno> {
        let entry = self.entry(attributes).await?;
        self.after_name_change(&[ChangedName { at: location, moves_to: None }]).await;
        Ok(entry)
    }

    pub async fn link(&self, ino: Ino, parent: Ino, name: &OsStr) -> Result<Entry, Errno> {
        let location = translate::location(parent, name)?;
        let name = location.name.clone();
        // Only the kernel knows whether a file of `O_TMPFILE` may get a name. It sends no request if the file may not.
        let command = if self.handles().is_nameless(ino) {
            self.mounted.files.drafts().before_link(ino, &location);
            Command::LinkNameless { ino, parent, name }
        } else {
            Command::Link { ino, parent, name }
        };
        let linked: Attributes = typed(self.submit(command).await?)?;
        self.handles().set_named(ino);
        let entry = self.new_entry(&location, linked).await?;
        // The kernel never discards the attributes in the reply to a link.
        self.inodes().with(ino, |inode| inode.note_unconditional(self.tid, PROCESS_TIME));
        Ok(entry)
    }

    /// `O_TMPFILE`.
    pub async fn create_nameless(&self, parent: Ino, mode: CreateMode, flags: i32) -> Result<Created, Errno> {
        let CreateMode { mode, umask } = mode;
        while !self.is_past_deadline() {
            let made: Attributes = typed(self.submit(Command::MakeNameless { parent, mode, umask }).await?)?;
            // This fails if the cluster has already asked whether this mount uses the inode, and the answer was no.
            if let Some(open) = self.handles().open_nameless(made.ino) {
                return Ok(Created { entry: self.entry(made).await?, flags, open });
            }
        }
        Err(Errno::ETIMEDOUT)
    }

    pub async fn remove(&self, parent: Ino, name: &OsStr, removal: Removal) -> Result<(), Errno> {
        let location = translate::location(parent, name)?;
        let mut freshness = Freshness::Nearest;
        loop {
            let seen = self.find(&location, freshness).await?;
            self.check_remove(parent, &seen).await?;
            let removed = self.unlinking(&seen, self.try_submit(remove_command(&location, seen.ino, removal))).await;
            match removed {
                Err(Failure::Refused(Refusal::Raced)) if !self.is_past_deadline() => {
                    freshness = Freshness::Linearizable;
                }
                Err(failure) => return Err(of_failure(&failure, CallKind::Change)),
                Ok(_) => {
                    self.after_name_change(&[ChangedName { at: &location, moves_to: None }]).await;
                    return Ok(());
                }
            }
        }
    }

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
            let expected = self.find_replaced(&to, options, freshness).await?;
            let at_target = expected.flatten();
            self.check_remove(from.parent, &moved).await?;
            if let Some(at_target) = &at_target {
                self.check_remove(to.parent, at_target).await?;
            }

            self.mounted.files.closes().before_rename(moved.ino).await;
            let command = Command::Rename {
                from: from.clone(),
                to: to.clone(),
                mode: options.mode,
                moved: Some(moved.ino),
                replaced: expected.map(|_| at_target.map(|found| found.ino)),
            };
            let renamed = match &at_target {
                Some(replaced) if !is_exchange => self.unlinking(replaced, self.try_submit(command)).await,
                _ => self.try_submit(command).await,
            };

            match renamed {
                Err(Failure::Refused(Refusal::Raced)) if !self.is_past_deadline() => {
                    freshness = Freshness::Linearizable;
                }
                Err(failure) => return Err(of_failure(&failure, CallKind::Change)),
                Ok(_) => {
                    let exchanged = if is_exchange { at_target.map(|other| other.ino) } else { None };
                    self.after_rename(&from, &to, nodes, moved.ino, exchanged).await;
                    return Ok(());
                }
            }
        }
    }

    /// Prepare the reply to a rename of `moved`. `exchanged`: the inode that has moved in the other direction.
    async fn after_rename(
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
        let source = ChangedName { at: from, moves_to: Some(to) };
        let target = ChangedName { at: to, moves_to: exchanged.is_some().then_some(from) };
        self.after_name_change(&[source, target]).await;
    }

    fn note_rename(&self, ino: Ino, to: &Location, nodes: RenameNodes) {
        self.mounted.kernel.directory_nodes().note_rename(ino, nodes.from, nodes.to);
        self.inodes().with(ino, |inode| inode.note_move());
        self.mounted.files.drafts().note_rename(ino);
        // A program may open the new name without a lookup.
        self.mounted.locks.indexes().record(ino, to.name.as_bytes());
    }

    /// Create a file and open it. Without `O_EXCL`, an existing file is opened.
    pub async fn create(&self, parent: Ino, name: &OsStr, mode: CreateMode, flags: i32) -> Result<Created, Errno> {
        let location = translate::location(parent, name)?;
        let CreateMode { mode, umask } = mode;
        let make = Command::Make { parent, name: location.name.clone(), node: NewNode::File, mode, umask };
        match self.try_submit(make).await {
            Err(Failure::Refused(Refusal::NameTaken)) if flags & libc::O_EXCL == 0 => {
                self.open_existing(&location, flags).await
            }
            outcome => {
                let reply = outcome.map_err(|failure| of_failure(&failure, CallKind::Change))?;
                let made: Attributes = typed(reply)?;
                self.mounted.locks.indexes().record(made.ino, location.name.as_bytes());
                // If another mount has already removed the file, ESTALE makes the kernel create it again.
                let open = self.count_open(made.ino).await?;
                self.handles().note_written(made.ino);
                Ok(Created { entry: self.new_entry(&location, made).await?, flags, open })
            }
        }
    }

    /// The name did not exist when the kernel looked it up, but exists now. The kernel does not check permissions on
    /// the file that `create` returns. So the file is opened only if the caller owns it and its mode permits the open.
    /// Otherwise `ESTALE` makes the kernel look up the name again and check the permissions itself.
    async fn open_existing(&self, location: &Location, flags: i32) -> Result<Created, Errno> {
        let query = Query::Lookup { parent: location.parent, name: location.name.clone() };
        let found: Attributes = self.query(query).await.and_then(typed).map_err(|_| Errno::ESTALE)?;
        // Files of other owners may have an access list, and the sysctl fs.protected_regular may apply to them.
        let is_own = found.kind == FileKind::File && found.uid == self.credentials.uid;
        if !is_own || !mode_permits_open(&found, self.credentials, flags) {
            return Err(Errno::ESTALE);
        }
        self.mounted.locks.indexes().record(found.ino, location.name.as_bytes());
        let Opened { attributes, open, .. } = self.open(found.ino, flags).await?;
        Ok(Created { entry: self.entry(attributes).await?, flags, open })
    }

    /// Open an inode whose permissions the kernel has checked.
    pub async fn open_checked(&self, ino: Ino, flags: i32) -> Result<Opened, Errno> {
        let opened = self.open(ino, flags).await?;
        self.inodes().with(ino, |inode| inode.learn(&opened.attributes));
        self.check_new_permissions(ino, wanted_by_open(flags)).await?;
        Ok(opened)
    }

    /// Count an open, then check that the inode exists.
    async fn open(&self, ino: Ino, flags: i32) -> Result<Opened, Errno> {
        let open = self.count_open(ino).await?;
        // A file that has lost its name since the kernel looked it up can still be opened. The kernel resolves a path
        // at most twice, so otherwise an open of a file that others keep replacing could fail with ESTALE.
        let attributes = match flags & libc::O_TRUNC {
            0 => self.attributes(ino).await?,
            _ => {
                let changes = AttributeChanges { size: Some(0), ..AttributeChanges::default() };
                self.change_attributes(ino, None, changes).await?
            }
        };
        Ok(Opened { attributes, flags, open, tid: self.tid, is_unchecked: false })
    }

    async fn count_open(&self, ino: Ino) -> Result<OpenGuard, Errno> {
        // With stale reads allowed, files can be opened without a majority and so without a session. The cluster does
        // not ask such a mount about orphans.
        if self.mounted.options.freshness != Freshness::Nearest {
            let session = self.proxy().session(self.deadline).await;
            session.map_err(|failure| of_failure(&failure, CallKind::Query))?;
        }
        self.handles().open(ino).ok_or(Errno::ESTALE)
    }

    /// The inode at a name that a change is about to use. If the nearest state does not have the name, it is looked up
    /// linearizably.
    async fn find(&self, location: &Location, freshness: Freshness) -> Result<Attributes, Errno> {
        if freshness == Freshness::Nearest
            && let Some(found) = self.find_nearest(location).await
        {
            return Ok(found);
        }
        self.ask_for_change(ask::lookup(location.parent, location.name.clone())).await
    }

    async fn find_nearest(&self, location: &Location) -> Option<Attributes> {
        let query = Query::Lookup { parent: location.parent, name: location.name.clone() };
        let answer = self.proxy().peek(query, self.deadline).await.ok()?;
        typed(answer).ok()
    }

    /// What a rename expects at its target. `None`: nothing is checked here, because the state machine refuses
    /// `NoReplace` itself. `Some(None)`: the name must not exist.
    async fn find_replaced(
        &self,
        to: &Location,
        options: RenameOptions,
        freshness: Freshness,
    ) -> Result<Option<Option<Attributes>>, Errno> {
        let expected = match (options.mode, freshness) {
            (RenameMode::NoReplace, _) => return Ok(None),
            (RenameMode::Exchange, _) => Some(self.find(to, freshness).await?),
            // If the name exists after all, the command is refused as `Raced`, and the name is looked up linearizably.
            (RenameMode::Replace | RenameMode::Whiteout, Freshness::Nearest) if options.no_replace => None,
            (RenameMode::Replace | RenameMode::Whiteout, Freshness::Nearest) => self.find_nearest(to).await,
            (RenameMode::Replace | RenameMode::Whiteout, _) => match self.find(to, freshness).await {
                Ok(_) if options.no_replace => return Err(Errno::EEXIST),
                Ok(found) => Some(found),
                Err(Errno::ENOENT) => None,
                Err(other) => return Err(other),
            },
        };
        Ok(Some(expected))
    }
}

fn remove_command(location: &Location, seen: Ino, removal: Removal) -> Command {
    let Location { parent, name } = location.clone();
    let expected = Some(seen);
    match removal {
        Removal::File => Command::Unlink { parent, name, expected },
        Removal::Directory => Command::RemoveDirectory { parent, name, expected },
    }
}
