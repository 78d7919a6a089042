//! Sets and removes extended attributes: parses the value, checks the caller's rights, and submits the command.

use super::names::{VIRTUAL_PREFIX, needs_administrator};
use crate::abi::errno::of_refusal;
use crate::abi::translate;
use crate::callers::rights;
use crate::operations::call::Call;
use bytes::Bytes;
use fuser::Errno;
use keelfs_fs::syntax::{self, Part, StagedCas, Virtual};
use keelfs_fs::{AclKind, Command, ExpiryChange, Ino, Refusal};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::time::UNIX_EPOCH;

impl Call {
    pub async fn set_xattr(&self, ino: Ino, name: &OsStr, value: Bytes, flags: i32) -> Result<(), Errno> {
        if let Some(kind) = AclKind::named(name.as_bytes()) {
            return self.set_acl(ino, kind, value).await;
        }
        let mode = translate::xattr_mode(flags)?;
        let refused = |refusal: Refusal| {
            if refusal == Refusal::Invalid {
                // The caller gets only an error number.
                let message = syntax::why_invalid(name.as_bytes(), &value);
                self.mounted.warnings.warn(&message, &message);
            }
            of_refusal(&refusal)
        };
        match syntax::virtual_name(name.as_bytes()).and_then(Virtual::named) {
            Some(Virtual::Stage) => {
                let Part { id, offset, bytes } = Part::parse(&value).map_err(refused)?;
                self.check_xattr_change(ino, name).await?;
                self.mounted.files.staged().add(self.content_key(ino, id), offset, bytes)
            }
            Some(Virtual::CasStaged) => {
                let cas = StagedCas::parse(&value).map_err(refused)?;
                self.check_xattr_change(ino, name).await?;
                self.check_expiry_change(ino, cas.expiry).await?;
                Box::pin(self.swap_staged(ino, cas)).await.map_err(|errno| self.explain_expiry_error(errno))
            }
            Some(Virtual::Expires) if is_past_date(&value) => Err(refused(Refusal::Invalid)),
            _ => {
                let (command, body) = syntax::set_attribute(ino, name.as_bytes(), &value, mode).map_err(refused)?;
                self.check_quota_change(&command)?;
                self.check_xattr_change(ino, name).await?;
                self.submit_attribute(ino, command, body).await.map_err(|errno| self.explain_expiry_error(errno))
            }
        }
    }

    async fn submit_attribute(&self, ino: Ino, command: Command, body: Bytes) -> Result<(), Errno> {
        match command {
            Command::Transaction(transaction) => self.transact(ino, *transaction).await,
            Command::SetDefaultTtl { .. } | Command::SetInsideTtl { .. } | Command::SetUnchangedTtl { .. } => {
                self.check_may_set_default_ttl()?;
                self.submit(command).await.map(drop)
            }
            // A program may set the expiry of an `O_TMPFILE` file before it gives the file a name, so that the file
            // never appears without the expiry. `SetExpiry` would refuse a file without a name as deleted.
            Command::SetExpiry { ino, expiry } if self.handles().is_nameless(ino) => {
                self.submit(Command::SetNamelessExpiry { ino, expiry }).await.map(drop)
            }
            Command::SetExpiry { expiry: ExpiryChange::After { .. } | ExpiryChange::At { .. }, .. }
            | Command::SetEphemeral { ephemeral: true, .. } => {
                self.check_may_expire(ino).await?;
                self.check_has_no_entries(ino).await?;
                self.submit(command).await.map(drop)
            }
            Command::SetExpiry { ino, expiry } => {
                self.check_expiry_change(ino, expiry).await?;
                self.submit(command).await.map(drop)
            }
            Command::Replace { ino, expected, expiry, .. } => {
                self.check_expiry_change(ino, expiry).await?;
                self.check_swap(ino, expected).await?;
                self.submit_with(command, body).await.map(drop)
            }
            command => self.submit_with(command, body).await.map(drop),
        }
    }

    pub async fn remove_xattr(&self, ino: Ino, name: &OsStr) -> Result<(), Errno> {
        if let Some(kind) = AclKind::named(name.as_bytes()) {
            self.check_owner(&self.attributes(ino).await?)?;
            // Only a new access ACL can clear the setgid bit.
            return self.submit(Command::SetAcl { ino, kind, acl: None, keep_setgid: true }).await.map(drop);
        }
        let command = syntax::remove_attribute(ino, name.as_bytes()).map_err(|refusal| of_refusal(&refusal))?;
        self.check_quota_change(&command)?;
        self.check_xattr_change(ino, name).await?;
        self.submit_attribute(ino, command, Bytes::new()).await
    }

    /// Set an ACL. A new access ACL clears the setgid bit, unless the caller is in the file's group or has
    /// `CAP_FSETID`.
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

    /// The checks that the kernel does not make reliably, or cannot make.
    async fn check_xattr_change(&self, ino: Ino, name: &OsStr) -> Result<(), Errno> {
        let name = name.as_bytes();
        if self.mounted.options.read_only_attributes && syntax::virtual_name(name).is_some() {
            return Err(Errno::EPERM);
        }
        if needs_administrator(name) {
            return self.check_security_change();
        }
        let is_short_name = syntax::virtual_name(name).is_some() && !name.starts_with(VIRTUAL_PREFIX);
        if is_short_name { self.check_change_by_short_name(ino).await } else { Ok(()) }
    }
}

/// A date means 00:00 of that day, so today's date would delete the file at once.
fn is_past_date(value: &[u8]) -> bool {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let date = syntax::strip_inside(value).unwrap_or(value);
    // No date before 1970 is parsed, so `unsigned_abs` only converts the type.
    syntax::parse_date(date).is_some_and(|begins| begins.unsigned_abs() <= now)
}
