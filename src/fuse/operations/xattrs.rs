//! Extended attributes on a mount, and the targets of symbolic links. Compare-and-swap and expiry begin here.
//!
//! The names `user.keelfs.*` are *virtual*: they are not stored. Reading one computes its value, and setting one
//! usually becomes a command ([`syntax::set_attribute`]). For example, setting `user.keelfs.cas` to `41\nhello` sends
//! `Replace { expected: 41, .. }` with the body `hello`, and setting `user.keelfs.ttl` to `30s` sends `SetExpiry`.
//! Each virtual name also has the *alias* `keelfs.*`.
//!
//! Invariants:
//!
//! * Only the state machine lets a swap succeed. The mount may refuse a swap that has already lost, to save an entry.
//! * Other names in `user.*`, `trusted.*` and `security.*` are stored. The rest is refused with `EOPNOTSUPP`, because a
//!   stored `system.*` attribute would have no effect.
//! * The exceptions are `system.posix_acl_access` and `_default`, the ACLs. The kernel checks who may set them and
//!   whether they are valid, and enforces them. It keeps an ACL as long as it may cache the inode's attributes.
//! * Setting `security.*` needs `CAP_SYS_ADMIN`, and `CAP_SETFCAP` for file capabilities. A security module (SELinux,
//!   IMA) may refuse its own names. Without a module, these attributes are plain data, as on a local disk.

use super::call::Call;
use crate::abi::errno::{CallKind, of_failure, of_refusal};
use crate::abi::translate;
use crate::callers::rights;
use crate::files::staged::ContentKey;
use bytes::Bytes;
use fuser::Errno;
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_fs::syntax::{self, Part, StagedCas, Virtual};
use keelfs_fs::{AclKind, Command, FileKind, Ino, LogIndex, Refusal, Reply, Transaction};
use keelfs_proxy::{InUse, Sender, ask};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::time::{Instant, UNIX_EPOCH};

/// The log shows at most so much of a value that was refused, in bytes.
const SHOWN_BYTES_MAX: usize = 60;
const VIRTUAL_PREFIX: &[u8] = b"user.keelfs.";
/// Nightly backups keep their records in attributes of the root with this prefix. Lists omit them, because `rsync -X`
/// deletes each listed attribute of its destination that its source lacks.
const NIGHTLY_PREFIX: &[u8] = syntax::NIGHTLY_RECORD_PREFIX.as_bytes();
const STORED_PREFIXES: [&[u8]; 3] = [b"user.", b"trusted.", b"security."];
/// The `security.*` attributes that the kernel checks by rules of their own. It may change them on behalf of a caller
/// without privileges, so the mount demands no administrator for them.
const KERNEL_NAMES: [&[u8]; 4] = [b"capability", b"selinux", b"ima", b"evm"];

/// Whether attributes of this name are supported. Callers must handle the two names of ACLs before they ask.
pub fn is_supported(name: &OsStr) -> bool {
    let name = name.as_bytes();
    let is_stored = STORED_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    is_stored || syntax::virtual_name(name).is_some()
}

/// Whether this list of extended attributes contains an ACL. Each name in the list is followed by NUL.
pub fn lists_acl(names: &[u8]) -> bool {
    names.split(|&byte| byte == 0).any(|name| AclKind::named(name).is_some())
}

impl Call {
    pub async fn set_xattr(&self, ino: Ino, name: &OsStr, value: Bytes, flags: i32) -> Result<(), Errno> {
        if let Some(kind) = AclKind::named(name.as_bytes()) {
            return self.set_acl(ino, kind, value).await;
        }
        let mode = translate::xattr_mode(flags)?;
        let refused = |refusal: Refusal| {
            if refusal == Refusal::Invalid {
                self.log_invalid(name, &value);
            }
            of_refusal(&refusal)
        };
        match syntax::virtual_name(name.as_bytes()).and_then(Virtual::named) {
            // A content that is too large for one attribute is passed in parts, which the mount collects in memory.
            // Setting `cas-staged` then swaps the collected content in.
            Some(Virtual::Stage) => {
                let Part { id, offset, bytes } = Part::parse(&value).map_err(refused)?;
                self.check_xattr_change(ino, name).await?;
                self.mounted.files.staged().add(self.content_key(ino, id), offset, bytes)
            }
            Some(Virtual::CasStaged) => {
                let cas = StagedCas::parse(&value).map_err(refused)?;
                self.check_xattr_change(ino, name).await?;
                Box::pin(self.swap_staged(ino, cas)).await
            }
            Some(Virtual::Expires) if is_past_date(&value) => Err(refused(Refusal::Invalid)),
            _ => {
                let (command, body) = syntax::set_attribute(ino, name.as_bytes(), &value, mode).map_err(refused)?;
                self.check_quota_change(&command)?;
                self.check_xattr_change(ino, name).await?;
                self.submit_attribute(ino, command, body).await
            }
        }
    }

    /// Submit the command for an attribute, after the checks that this kind of command needs.
    async fn submit_attribute(&self, ino: Ino, command: Command, body: Bytes) -> Result<(), Errno> {
        match command {
            Command::Transaction(transaction) => self.transact(ino, *transaction).await,
            // Only the owner may make or change a folder for temporary files, because such a folder also deletes files
            // in subdirectories to which the caller has no access. The first two commands make such a folder.
            // `SetDefaultTtl` concerns one only if the directory is a folder already.
            Command::SetInsideTtl { .. } | Command::SetUnchangedTtl { .. } | Command::SetDefaultTtl { .. } => {
                let makes_folder = !matches!(command, Command::SetDefaultTtl { .. });
                if makes_folder || self.is_temporary_folder(ino).await? {
                    let directory = self.ask_for_change(ask::attributes(ino)).await?;
                    self.check_owner_strictly(&directory)?;
                }
                self.submit(command).await.map(drop)
            }
            // A program may set the expiry of an `O_TMPFILE` file before it gives the file a name, so that the file
            // never appears without the expiry. `SetExpiry` would refuse a file without a name as deleted.
            Command::SetExpiry { ino, expiry } if self.handles().is_nameless(ino) => {
                self.submit(Command::SetNamelessExpiry { ino, expiry }).await.map(drop)
            }
            Command::Replace { ino, expected, .. } => {
                self.check_swap(ino, expected).await?;
                self.submit_with(command, body).await.map(drop)
            }
            command => self.submit_with(command, body).await.map(drop),
        }
    }

    /// Whether this directory is a folder for temporary files. Its `default-ttl` then has a space and a word after the
    /// duration, as in `1h unchanged`.
    async fn is_temporary_folder(&self, ino: Ino) -> Result<bool, Errno> {
        match self.ask_for_change(ask::xattr(ino, "user.keelfs.default-ttl".into())).await {
            Err(errno) if errno == Errno::ENODATA => Ok(false),
            value => Ok(value?.contains(&b' ')),
        }
    }

    /// Refuse the swap of a running program (`ETXTBSY`), and a swap that has already lost (`EBUSY`).
    ///
    /// Refusing a lost swap here saves the upload and an entry in the log. Versions only rise, so a version above the
    /// expected one proves the loss. A lower version proves nothing: a write that write-behind has queued gets its
    /// version only in the cluster, so the mount may show too low a version after such a write.
    async fn check_swap(&self, ino: Ino, expected: LogIndex) -> Result<(), Errno> {
        // The expected version 0 means "only if the file does not exist", but a file whose attribute is being set does
        // exist. The state machine refuses that with `EEXIST`. `EBUSY` would tell the program to try again.
        if expected == LogIndex(0) {
            return Ok(());
        }
        let found = self.ask_for_change(ask::attributes(ino)).await?;
        // The kernel protects a running program only against an open for writing, and a swap needs no such open.
        if self.handles().is_running(ino) && !self.is_script(ino).await? {
            return Err(Errno::ETXTBSY);
        }
        // Anything but a regular file with a name is left to the state machine, which refuses it with another error.
        let is_named_file = found.kind == FileKind::File && found.nlink > 0;
        if is_named_file && found.version > expected { Err(Errno::EBUSY) } else { Ok(()) }
    }

    /// Whether the file begins with `#!`. A script may be swapped: the kernel executes it only for a moment, to find
    /// its interpreter.
    async fn is_script(&self, ino: Ino) -> Result<bool, Errno> {
        let start = self.proxy().read(self.cluster_ino(ino), 0, 2, self.deadline).await;
        Ok(start.map_err(|failure| of_failure(&failure, CallKind::Change))? == "#!")
    }

    /// The key under which the mount collects the parts of one content. The program chooses the `id`.
    fn content_key(&self, ino: Ino, id: &[u8]) -> ContentKey {
        ContentKey { ino, uid: self.credentials.uid, id: id.into() }
    }

    /// `user.keelfs.cas-staged`: swap in a content that the program has passed [in parts](crate::files::staged).
    async fn swap_staged(&self, ino: Ino, cas: StagedCas<'_>) -> Result<(), Errno> {
        let StagedCas { id, length, expected, expiry } = cas;
        // The content counts against the limit of memory for staged contents until the permit is dropped.
        let (content, _memory_permit) = self.mounted.files.staged().take(&self.content_key(ino, id), length)?;
        self.check_swap(ino, expected).await?;
        if content.len() <= BODY_BYTES_MAX {
            let replace = Command::Replace { ino, expected, expiry, length: content.len() as u32 };
            return self.submit_with(replace, content).await.map(drop);
        }

        // The content is too large for one entry, so it is uploaded in pieces first.
        let sender = self.sender().await?;
        let staged = self.proxy().stage_content(sender, &content).await;
        let staged = staged.map_err(|failure| of_failure(&failure, CallKind::Change))?;
        // The upload may have taken seconds, so check again.
        self.check_swap(ino, expected).await?;
        let pieces = staged.iter().map(InUse::ino).collect();
        match self.submit(Command::ReplaceStaged { ino, expected, expiry, pieces }).await {
            // The session has ended since the upload, and the cluster has deleted its pieces. Report that as a lost
            // swap, which the program can repeat.
            Err(Errno::EINVAL) if self.proxy().live_session() != sender.session => Err(Errno::EBUSY),
            swapped => swapped.map(drop),
        }
    }

    /// The session, credentials and timeout for a change that takes several commands, all in one session. Fails if the
    /// caller has lost a lock.
    async fn sender(&self) -> Result<Sender, Errno> {
        let failed = |failure| of_failure(&failure, CallKind::Change);
        // While a program of this mount holds a lock, or has lost one, `may_write` names the session for which it has
        // checked the caller. Otherwise any session will do, so take the live one.
        let session = match self.may_write(None).await.map_err(failed)?.session() {
            Some(session) => session,
            None => self.proxy().session(self.deadline).await.map_err(failed)?,
        };
        let timeout = self.deadline.saturating_duration_since(Instant::now());
        Ok(Sender { session, credentials: self.credentials, timeout })
    }

    /// `user.keelfs.txn`: run a transaction, which makes some checks and then changes several names in this directory
    /// at once. A failed check is `EBUSY`, as with `cas`.
    async fn transact(&self, directory: Ino, transaction: Transaction) -> Result<(), Errno> {
        self.check_entries_change(directory, &transaction.steps).await?;
        // The kernel sees only a `setxattr`, and will not update the names that it has cached in the directory.
        self.before_hidden_change(directory).await;
        let failed = |failure| of_failure(&failure, CallKind::Change);
        let sender = self.sender().await?;
        let checks = transaction.checks.len();
        match self.proxy().transact(sender, transaction, Vec::new()).await.map_err(failed)? {
            // `position` says which part has failed. It counts the checks first, and then the steps.
            Reply::Aborted { position, .. } if (position as usize) < checks => Err(Errno::EBUSY),
            Reply::Aborted { why, .. } => Err(of_refusal(&why)),
            _ => Ok(()),
        }
    }

    /// Log why a value is invalid, because the caller gets only an error number.
    fn log_invalid(&self, name: &OsStr, value: &[u8]) {
        // Only the first line is shown. The rest of a `cas` is the content of a file.
        let line = value.split(|byte| *byte == b'\n').next().unwrap_or_default();
        let shown = line[..line.len().min(SHOWN_BYTES_MAX)].escape_ascii();
        let advice = syntax::advice(name.as_bytes());
        let message = format!("cannot set {} to \"{shown}\": {advice}", name.as_bytes().escape_ascii());
        self.mounted.warnings.warn(&message, &message);
    }

    pub async fn remove_xattr(&self, ino: Ino, name: &OsStr) -> Result<(), Errno> {
        if let Some(kind) = AclKind::named(name.as_bytes()) {
            self.check_owner(&self.attributes(ino).await?)?;
            // Only a new access ACL can clear the setgid bit. A removal keeps the bit.
            return self.submit(Command::SetAcl { ino, kind, acl: None, keep_setgid: true }).await.map(drop);
        }
        let command = syntax::remove_attribute(ino, name.as_bytes()).map_err(|refusal| of_refusal(&refusal))?;
        self.check_quota_change(&command)?;
        self.check_xattr_change(ino, name).await?;
        self.submit_attribute(ino, command, Bytes::new()).await
    }

    /// Set an ACL. A new access ACL clears the setgid bit, unless the caller is in the file's group or has
    /// `CAP_FSETID`. The mount decides that itself: the kernel sends its decision only with `FUSE_SETXATTR_EXT`, which
    /// fuser does not support.
    async fn set_acl(&self, ino: Ino, kind: AclKind, value: Bytes) -> Result<(), Errno> {
        let attributes = self.attributes(ino).await?;
        self.check_owner(&attributes)?;
        let keep_setgid = match kind {
            // The caller's rights are slow to read, and matter only if the file has the bit.
            AclKind::Access => {
                attributes.mode & libc::S_ISGID != 0 && rights::may_keep_setgid(self.tid, self.credentials, &attributes)
            }
            AclKind::Default => true,
        };
        self.submit(Command::SetAcl { ino, kind, acl: Some(value), keep_setgid }).await.map(drop)
    }

    /// The checks before an attribute is set or removed that the kernel does not make reliably, or cannot make.
    async fn check_xattr_change(&self, ino: Ino, name: &OsStr) -> Result<(), Errno> {
        let name = name.as_bytes();
        if self.mounted.options.read_only_attributes && syntax::virtual_name(name).is_some() {
            return Err(Errno::EPERM);
        }
        if needs_administrator(name) {
            return self.check_security_change();
        }
        // The kernel applies its restrictions for `user.*` only to the full name, and not to the alias.
        let is_alias = syntax::virtual_name(name).is_some() && !name.starts_with(VIRTUAL_PREFIX);
        if is_alias { self.check_alias_change(ino).await } else { Ok(()) }
    }

    /// Read an attribute.
    ///
    /// The kernel caches each ACL that it reads, and the mount must then be stricter about letting it cache the inode's
    /// attributes. So this counts the reads of ACLs, and every value for the kernel must come from here.
    pub async fn xattr(&self, ino: Ino, name: &OsStr) -> Result<Bytes, Errno> {
        let is_acl = AclKind::named(name.as_bytes()).is_some();
        if is_acl {
            self.inodes().with(ino, |inode| inode.begin_acl_read());
        }
        let value = self.ask(ask::xattr(ino, full_name(name))).await;
        // The read was counted before its result was known. If it returns no ACL, take it out of the count again.
        if is_acl && value.is_err() {
            self.inodes().with(ino, |inode| inode.end_empty_acl_read());
        }
        value
    }

    /// The names that the caller gets in a list, each followed by NUL. As on other file systems, `trusted.*` is listed
    /// only for callers who may read it, because programs that copy files fail if they cannot read a listed attribute.
    pub fn visible_xattr_names(&self, stored: &[u8]) -> Bytes {
        let names = without(NIGHTLY_PREFIX, stored);
        let public = without(b"trusted.", &names);
        // Ask for the caller's capabilities only if the list has a `trusted.*` name. That question is slow, and `ls -l`
        // lists the names of each file.
        if public == names || rights::is_administrator(self.tid, self.credentials) { names } else { public }
    }

    pub async fn read_link(&self, ino: Ino) -> Result<Bytes, Errno> {
        self.ask(ask::read_link(ino)).await
    }
}

/// Whether this is a name in `security.*` for which neither the kernel nor the security module Smack has its own rules.
fn needs_administrator(name: &[u8]) -> bool {
    let Some(name) = name.strip_prefix(b"security.") else { return false };
    !KERNEL_NAMES.contains(&name) && !name.starts_with(b"SMACK64")
}

/// Whether this value of `user.keelfs.expires` is today's date or an earlier one. A date means 00:00 of that day, so
/// such a value would delete the file at once.
fn is_past_date(value: &[u8]) -> bool {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let date = syntax::strip_inside(value).unwrap_or(value);
    // No date before 1970 is parsed, so `unsigned_abs` only converts the type.
    syntax::parse_date(date).is_some_and(|begins| begins.unsigned_abs() <= now)
}

/// The name that the cluster knows: an alias `keelfs.*` becomes `user.keelfs.*`, and other names stay as they are.
fn full_name(name: &OsStr) -> Bytes {
    match syntax::virtual_name(name.as_bytes()) {
        Some(word) => Bytes::from([VIRTUAL_PREFIX, word].concat()),
        None => Bytes::copy_from_slice(name.as_bytes()),
    }
}

/// A list of names, each followed by NUL, without those that have this prefix.
fn without(prefix: &[u8], names: &[u8]) -> Bytes {
    let kept = names.split_inclusive(|&byte| byte == 0).filter(|name| !name.starts_with(prefix));
    Bytes::from(kept.collect::<Vec<_>>().concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trusted_names_are_hidden_from_users() {
        assert_eq!(without(b"trusted.", b"user.a\0trusted.b\0user.trusted.c\0").as_ref(), b"user.a\0user.trusted.c\0");
        assert_eq!(without(b"trusted.", b"").as_ref(), b"");
    }
}
