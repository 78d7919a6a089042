//! Opens files, and creates the files that `open(2)` asks for. An open writes no entry to the log, so the mount [counts
//! it](crate::files::handles).

use super::condition::Naming;
use super::entry::Entry;
use crate::abi::errno::{CallKind, of_failure};
use crate::abi::translate::{self, CreateMode};
use crate::files::handles::OpenGuard;
use crate::kernel_cache::times::PROCESS_TIME;
use crate::operations::call::{Call, typed};
use crate::operations::permissions::{mode_permits_open, wanted_by_open};
use fuser::Errno;
use keelfs_fs::{AttributeChanges, Attributes, Command, FileKind, Ino, Location, NewNode, Query, Refusal};
use keelfs_proxy::{Failure, Freshness};
use std::ffi::OsStr;

pub struct Opened {
    pub attributes: Attributes,
    pub flags: i32,
    pub open: OpenGuard,
    pub tid: u32,
    /// The kernel may have permitted this open of a directory by the last known permissions.
    pub is_unchecked: bool,
}

pub struct Created {
    pub entry: Entry,
    pub flags: i32,
    pub open: OpenGuard,
}

impl Call {
    /// If another client has changed the permissions, the kernel may have used the old ones, so the mount checks them
    /// again.
    pub async fn open_checked(&self, ino: Ino, flags: i32) -> Result<Opened, Errno> {
        self.check_open_keeps_target(ino, flags).await?;
        let opened = self.open(ino, flags).await?;
        // Recording the attributes reveals whether the permissions have changed.
        self.inodes().with(ino, |inode| inode.note_attributes(&opened.attributes));
        self.check_new_permissions(ino, wanted_by_open(flags)).await?;
        Ok(opened)
    }

    /// The count comes first, so that the cluster cannot delete the inode after the mount has found that it exists.
    async fn open(&self, ino: Ino, flags: i32) -> Result<Opened, Errno> {
        let open = self.count_open(ino).await?;
        // A file that has lost its name since the kernel's lookup is opened too. After ESTALE, the kernel would resolve
        // the path again only once, so an open of a file that others keep replacing could fail.
        let attributes = match flags & libc::O_TRUNC {
            0 => self.attributes(ino).await?,
            _ => {
                let changes = AttributeChanges { size: Some(0), ..AttributeChanges::default() };
                self.change_attributes(ino, None, changes).await?
            }
        };
        Ok(Opened { attributes, flags, open, tid: self.tid, is_unchecked: false })
    }

    /// `ESTALE`: the mount has already told the cluster that it does not use the inode.
    async fn count_open(&self, ino: Ino) -> Result<OpenGuard, Errno> {
        // The cluster asks only mounts with a session which orphans they use. But a mount that allows stale reads must
        // open files even without a majority, and so without a session.
        if self.mounted.options.freshness != Freshness::Nearest {
            let session = self.proxy().session(self.deadline).await;
            session.map_err(|failure| of_failure(&failure, CallKind::Query))?;
        }
        self.handles().open(ino).ok_or(Errno::ESTALE)
    }

    pub async fn create(&self, parent: Ino, name: &OsStr, mode: CreateMode, flags: i32) -> Result<Created, Errno> {
        let location = translate::location(parent, name)?;
        self.check_new_name_keeps_target(&location, Naming { file: None, is_free: true }).await?;
        let CreateMode { mode, umask } = mode;
        let make = Command::Make { parent, name: location.name.clone(), node: NewNode::File, mode, umask };
        match self.try_submit(make).await {
            Err(Failure::Refused(Refusal::NameTaken)) if flags & libc::O_EXCL == 0 => {
                self.open_existing(&location, flags).await
            }
            outcome => {
                let reply = outcome.map_err(|failure| of_failure(&failure, CallKind::Change))?;
                let made: Attributes = typed(reply)?;
                self.record_name_for_locks(made.ino, &location);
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
        self.record_name_for_locks(found.ino, location);
        let Opened { attributes, open, .. } = self.open(found.ino, flags).await?;
        let entry = self.entry(attributes).await?;
        // The kernel may know the inode by another name, and never discards this reply.
        self.inodes().with(found.ino, |inode| inode.note_unconditional(self.tid, PROCESS_TIME));
        Ok(Created { entry, flags, open })
    }

    pub async fn create_nameless(&self, parent: Ino, mode: CreateMode, flags: i32) -> Result<Created, Errno> {
        let CreateMode { mode, umask } = mode;
        while !self.is_past_deadline() {
            let made: Attributes = typed(self.submit(Command::MakeNameless { parent, mode, umask }).await?)?;
            // The new inode is an orphan. If this mount has already reported it as unused, the open fails, so create
            // another file.
            if let Some(open) = self.handles().open_nameless(made.ino) {
                return Ok(Created { entry: self.entry(made).await?, flags, open });
            }
        }
        Err(Errno::ETIMEDOUT)
    }
}
