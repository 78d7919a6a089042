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
//! * The first lookup may use the *nearest* state, that of the connected node, which may be stale. That is safe,
//!   because the cluster checks the inode. After `Raced`, the lookup is linearizable.
//! * A stale state never causes `ENOENT`. Another mount may just have created the name, so a name that the nearest
//!   state lacks is looked up linearizably.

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
    /// The query that these attributes answer, from which the reply derives how long the kernel may cache them. `None`:
    /// the kernel may not cache the attributes.
    pub query: Option<Query>,
    /// Counts the kernel's reference to the inode, which keeps the cluster from deleting an orphan.
    pub lookup: LookupGuard,
    /// The kernel may cache the name that leads to the inode. See [`Call::after_lookup`].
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
    /// The cluster was [unreachable](super::waiting), so the kernel may have permitted this open of a directory by
    /// outdated permissions. The mount must check the current ones before it lists the directory.
    pub is_unchecked: bool,
}

/// An open file that a reply returns to the kernel together with its inode.
pub struct Created {
    pub entry: Entry,
    pub flags: i32,
    pub open: OpenGuard,
}

/// The FUSE node ids by which the kernel knows the two parent directories of a rename.
#[derive(Clone, Copy)]
pub struct RenameNodes {
    pub from: INodeNo,
    pub to: INodeNo,
}

impl Call {
    /// Look up a name. `None`: the name does not exist, and the kernel may cache that.
    ///
    /// The kernel resolves `.` and `..` in paths itself. It looks them up only for the file handles of NFS exports and
    /// of `open_by_handle_at(2)`, where `.` means the inode with this number.
    pub async fn lookup(&self, parent: Ino, name: &OsStr) -> Result<Option<Entry>, Errno> {
        let found = match name.as_encoded_bytes() {
            // The number of an inode in a snapshot depends on the `.snapshots` through which it was reached, and a file
            // handle does not say which one that was.
            b"." | b".." if is_alias(parent) || parent.snapshot().is_some() => return Err(Errno::ESTALE),
            b"." => self.by_number(parent).await?,
            b".." => self.ask(ask::parent(parent)).await?,
            _ => return self.lookup_name(translate::location(parent, name)?).await,
        };
        self.entry(found).await.map(Some)
    }

    async fn lookup_name(&self, at: Location) -> Result<Option<Entry>, Errno> {
        let name = at.name.clone();
        self.check_lookup(at.parent).await?;
        // The directory `.snapshots` is made up by the mount, so the kernel knows it, and all that is in it, by made-up
        // numbers: *aliases*. A program may still have that `.snapshots` open after a real directory of the same name
        // has been created. Its lookups then go to the real directory, if the caller is root or the owner of that
        // directory, and may write to it. Other callers get `ESTALE`.
        let parent = match self.handles().alias(at.parent) {
            None => at.parent,
            Some(alias) => match Box::pin(self.real_directory(alias)).await? {
                Some(real) => real,
                None => return Box::pin(self.lookup_in_alias(alias, name)).await.map(Some),
            },
        };

        // The kernel cannot forget a removed directory while it has names in it, even names that do not exist. Record
        // the name, so that the mount can have it dropped if the directory is removed (see `forget.rs`).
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

        self.note_name_for_locks(found.ino, &at);
        let entry = self.entry(found).await?;
        let may_cache_name = self.after_lookup(at, Some(&found)).await;
        // The cache time of a name begins only when the caller runs again and processes this reply, and the mount must
        // learn that moment. If the caller's process has several threads, `/proc` may not show it, and the only sure
        // sign is the caller's next request. Without cached attributes, the caller must send one to continue its path.
        let may_cache_attributes = !(may_cache_name && self.has_several_threads());
        Ok(Some(Entry { query: may_cache_attributes.then_some(query), may_cache_name, ..entry }))
    }

    /// Record a name under which a program may open this inode. Some databases share a file that only one mount at a
    /// time may lock. Such a file is [recognized by its name](crate::locks::indexes), which a lock request lacks.
    fn note_name_for_locks(&self, ino: Ino, at: &Location) {
        self.mounted.locks.indexes().record(ino, at.name.as_bytes());
    }

    /// Answer a lookup. After a miss of the cache, the directory's listing may be read ahead.
    pub(super) async fn lookup_and_prefetch(&self, parent: Ino, query: &Query) -> Result<Answer, Errno> {
        if let Some(answer) = self.cached(query) {
            return answer;
        }
        let answer = self.query(query.clone()).await?;
        // If the answer is not cached now, the mount has no lease, and would not keep the listing either.
        if self.cached(query).is_some() {
            self.prefetch(parent).await;
        }
        Ok(answer)
    }

    /// Prepare a reply that returns this inode to the kernel, and count the kernel's new reference to it.
    ///
    /// The cluster respects that reference only if the mount has a session. The proxy opens the session in the
    /// background, so a lookup does not wait for it.
    pub async fn entry(&self, attributes: Attributes) -> Result<Entry, Errno> {
        // The inode may have been deleted since it was found. ESTALE makes the kernel look up the name again.
        let lookup = self.handles().count_lookup(attributes.ino).ok_or(Errno::ESTALE)?;
        Ok(Entry {
            // The purpose is known only if the kernel asks for the attributes of an open file, to seek or to read.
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
        // `Link` is for an inode that has a name. A file of `O_TMPFILE` has none, and needs its own command. Such a
        // file may not be linked if it was opened with `O_EXCL`, but the kernel has already checked that.
        let command = if self.handles().is_nameless(ino) {
            self.mounted.files.drafts().before_link(ino, &location);
            Command::LinkNameless { ino, parent, name }
        } else {
            Command::Link { ino, parent, name }
        };
        let linked: Attributes = typed(self.submit(command).await?)?;
        self.handles().set_named(ino);
        let entry = self.new_entry(&location, linked).await?;
        // The kernel usually discards a reply's attributes if it has got others since the request began. The reply to a
        // link is *unconditional*: however late the caller processes it, it overwrites the kernel's attributes. So
        // replies with newer attributes must wait until the caller has processed this one.
        self.inodes().with(ino, |inode| inode.note_unconditional(self.tid, PROCESS_TIME));
        Ok(entry)
    }

    /// Create and open a file without a name (`O_TMPFILE`).
    pub async fn create_nameless(&self, parent: Ino, mode: CreateMode, flags: i32) -> Result<Created, Errno> {
        let CreateMode { mode, umask } = mode;
        while !self.is_past_deadline() {
            let made: Attributes = typed(self.submit(Command::MakeNameless { parent, mode, umask }).await?)?;
            // The new inode is an orphan. If the cluster has already asked whether this mount uses it, the answer was
            // no, and the cluster will delete it. The open then fails, so create another file.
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
            // `run_unlink` awaits the command, and keeps the kernel's link count right if the inode has other names.
            let removed = self.run_unlink(&seen, self.try_submit(remove_command(&location, seen.ino, removal))).await;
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

    /// Update the mount's records of an inode that has moved to the name `to`.
    fn note_rename(&self, ino: Ino, to: &Location, nodes: RenameNodes) {
        self.mounted.kernel.directory_nodes().note_rename(ino, nodes.from, nodes.to);
        self.inodes().with(ino, |inode| inode.note_move());
        self.mounted.files.drafts().note_rename(ino);
        // A program may open the new name without a lookup.
        self.note_name_for_locks(ino, to);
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
                self.note_name_for_locks(made.ino, &location);
                // If another mount has already removed the file, ESTALE makes the kernel create it again.
                let open = self.count_open(made.ino).await?;
                // A new file counts as written, so that its close is reported to watchers even if it stays empty.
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
        // For a file of another owner, the mode does not decide: an ACL or the sysctl fs.protected_regular may apply.
        let is_own = found.kind == FileKind::File && found.uid == self.credentials.uid;
        if !is_own || !mode_permits_open(&found, self.credentials, flags) {
            return Err(Errno::ESTALE);
        }
        self.note_name_for_locks(found.ino, location);
        let Opened { attributes, open, .. } = self.open(found.ino, flags).await?;
        Ok(Created { entry: self.entry(attributes).await?, flags, open })
    }

    /// Open an inode whose permissions the kernel has checked. If another client has changed them, the kernel may have
    /// used the old ones, so the mount checks them again.
    pub async fn open_checked(&self, ino: Ino, flags: i32) -> Result<Opened, Errno> {
        let opened = self.open(ino, flags).await?;
        self.inodes().with(ino, |inode| inode.note_attributes(&opened.attributes));
        self.check_new_permissions(ino, wanted_by_open(flags)).await?;
        Ok(opened)
    }

    /// Count an open, and then read the attributes, or truncate the file if the flags have `O_TRUNC`. The count comes
    /// first, so that the cluster cannot delete the inode after the mount has found that it exists.
    async fn open(&self, ino: Ino, flags: i32) -> Result<Opened, Errno> {
        let open = self.count_open(ino).await?;
        // The link count is not checked, so a file that has lost its name since the kernel's lookup is opened too.
        // ESTALE would make the kernel resolve the path again, but only once. An open of a file that others keep
        // replacing could then fail.
        let attributes = match flags & libc::O_TRUNC {
            0 => self.attributes(ino).await?,
            _ => {
                let changes = AttributeChanges { size: Some(0), ..AttributeChanges::default() };
                self.change_attributes(ino, None, changes).await?
            }
        };
        Ok(Opened { attributes, flags, open, tid: self.tid, is_unchecked: false })
    }

    /// Count an open of this inode, so that the cluster keeps the inode even if it loses its names. `ESTALE`: the mount
    /// has already told the cluster that it does not use the inode.
    async fn count_open(&self, ino: Ino) -> Result<OpenGuard, Errno> {
        // The cluster asks only mounts with a session which orphans they use, so wait for the session. The exception is
        // a mount that allows stale reads: it must open files even without a majority, and so without a session.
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
            // Here `no_replace` means `RENAME_WHITEOUT` with `RENAME_NOREPLACE`, which no `RenameMode` expresses. So
            // the first try (`Nearest`) expects a free name. If the name exists, the cluster refuses the command as
            // `Raced`, and the second try fails with `EEXIST` in the last arm.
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
}

fn remove_command(location: &Location, seen: Ino, removal: Removal) -> Command {
    let Location { parent, name } = location.clone();
    let expected = Some(seen);
    match removal {
        Removal::File => Command::Unlink { parent, name, expected },
        Removal::Directory => Command::RemoveDirectory { parent, name, expected },
    }
}
