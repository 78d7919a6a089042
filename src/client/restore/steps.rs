//! Sends the commands that restore one inode, and parses the expiry and the quota among its saved extended attributes.
//!
//! The old and the restored tree both exist for a while. With ordinary commands, a directory that fills more than half
//! of its quota could not be restored. A restore therefore uses its own commands, the [`RestoreStep`]s. Quotas can
//! refuse only the step that makes the tree visible.

use crate::Client;
use bytes::Bytes;
use keelfs_fs::syntax::{self, Virtual};
use keelfs_fs::*;
use keelfs_proxy::Failure;
use keelfs_proxy::ask::Copied;
use std::time::UNIX_EPOCH;

/// The expiry by which a backup marks an ephemeral inode. Sessions are not restored, so a restore leaves out the files
/// with this mark.
pub const EPHEMERAL: Option<ExpiryChange> = Some(ExpiryChange::At { unix_seconds: 1 });

#[derive(Clone)]
pub struct StepSender {
    /// Acts as root, because a restore sets any owner, and quotas.
    pub client: Client,
}

impl StepSender {
    pub async fn submit(&self, command: Command) -> Result<(), Failure> {
        self.client.run(command).await
    }

    pub async fn make(
        &self,
        at: Location,
        node: NewNode,
        changes: AttributeChanges,
        data: Bytes,
    ) -> Result<Attributes, Failure> {
        let Location { parent, name } = at;
        let length = data.len() as u32;
        let step = RestoreStep::Make { parent, name, node, changes, length };
        self.client.execute(Command::Restore(step), data).await
    }

    /// Nothing may expire while the tree is being built, so the saved deadline is set only at the end of the restore.
    /// By then the file may have hard links, and would be refused a first expiry. So it gets a provisional one now.
    pub async fn prepare_expiry(&self, ino: Ino, saved: Option<ExpiryChange>) -> Result<(), Failure> {
        const YEAR_NS: u64 = 365 * 24 * 3600 * 1_000_000_000;
        if !saved.is_some_and(ExpiryChange::sets_deadline) {
            return Ok(());
        }
        self.submit(Command::SetExpiry { ino, expiry: ExpiryChange::After { ns: YEAR_NS } }).await
    }

    /// See [`RestoreStep::Inherit`]. Before format 19, a restored file inherits nothing.
    pub async fn inherit_expiry(&self, ino: Ino) -> Result<(), Failure> {
        match self.submit(Command::Restore(RestoreStep::Inherit { ino })).await {
            Err(Failure::Refused(Refusal::Unsupported)) => Ok(()),
            inherited => inherited,
        }
    }

    pub async fn write(&self, ino: Ino, offset: u64, data: Bytes) -> Result<(), Failure> {
        let length = data.len() as u32;
        let command = Command::Restore(RestoreStep::Write { ino, offset, length });
        self.client.submit(command, data).await.map(drop)
    }

    /// Let the file `to` share the data of the file `from` in a snapshot. One command may cover only a part of the
    /// file.
    pub async fn share(&self, from: &Attributes, to: Ino) -> Result<(), Failure> {
        let mut offset = 0;
        while from.allocated > 0 && offset < from.size {
            let copy = Command::Restore(RestoreStep::Copy { from: from.ino, to, offset });
            let Copied(bytes) = self.client.execute(copy, Bytes::new()).await?;
            offset += bytes;
        }
        Ok(())
    }

    pub async fn link(&self, ino: Ino, Location { parent, name }: Location) -> Result<(), Failure> {
        self.submit(Command::Restore(RestoreStep::Link { ino, parent, name })).await
    }

    pub async fn unlink(&self, Location { parent, name }: Location) -> Result<(), Failure> {
        self.submit(Command::Unlink { parent, name, expected: None }).await
    }

    pub async fn set_attributes(&self, ino: Ino, changes: AttributeChanges) -> Result<(), Failure> {
        self.submit(Command::SetAttributes { ino, changes }).await
    }

    /// Call this after setting the owner and the content, because changing those removes the attribute with the file's
    /// capabilities.
    ///
    /// The expiry is set at the end of the restore. The records of the nightly backup describe the cluster and not its
    /// files. So both are skipped.
    pub async fn set_xattrs(&self, ino: Ino, xattrs: &[(Bytes, Bytes)]) -> Result<(), Failure> {
        for (name, value) in xattrs.iter().filter(|(name, _)| !is_virtual(name, Virtual::Expires) && !is_record(name)) {
            let command = match AclKind::named(name) {
                // Setting an access list would otherwise clear the setgid bit of the restored mode.
                Some(kind) => Command::SetAcl { ino, kind, acl: Some(value.clone()), keep_setgid: true },
                None => {
                    // Only `user.keelfs.cas` yields a body, and keelfs never saves that attribute.
                    let (command, _body) = syntax::set_attribute(ino, name, value, XattrMode::Any)?;
                    command
                }
            };
            self.submit(command).await?;
        }
        Ok(())
    }

    /// Remove the expiry and the access lists that a new inode has inherited from its directory.
    pub async fn disinherit(&self, &Attributes { ino, kind, .. }: &Attributes) -> Result<(), Failure> {
        self.submit(Command::SetExpiry { ino, expiry: ExpiryChange::Clear }).await?;
        let lists: &[AclKind] = match kind {
            FileKind::Directory => &[AclKind::Access, AclKind::Default],
            FileKind::Symlink => &[],
            _ => &[AclKind::Access],
        };
        for &kind in lists {
            self.submit(Command::SetAcl { ino, kind, acl: None, keep_setgid: true }).await?;
        }
        Ok(())
    }
}

pub fn is_virtual(name: &[u8], which: Virtual) -> bool {
    syntax::virtual_name(name).and_then(Virtual::named) == Some(which)
}

/// [`syntax::parse_expires`] accepts only plausible times. A backup may have any positive number of seconds, such as
/// that of [`EPHEMERAL`], so such numbers are parsed here.
pub fn expiry(xattrs: &[(Bytes, Bytes)]) -> Result<Option<ExpiryChange>, Refusal> {
    let Some((_, value)) = xattrs.iter().find(|(name, _)| is_virtual(name, Virtual::Expires)) else { return Ok(None) };
    // With the word `inside`, the file has its deadline from a folder for temporary files.
    let inside = syntax::strip_inside(value);
    let digits = std::str::from_utf8(inside.unwrap_or(value)).ok();
    match digits.and_then(|digits| digits.parse().ok()) {
        Some(unix_seconds @ 1..) if inside.is_some() => Ok(Some(ExpiryChange::InsideAt { unix_seconds })),
        Some(unix_seconds @ 1..) => Ok(Some(ExpiryChange::At { unix_seconds })),
        _ => syntax::parse_expires(value).map(Some),
    }
}

/// The warning for restored files whose deadline [has passed](has_passed). `source` is "backup" or "snapshot".
pub fn expired_warning(files: usize, source: &str, option: &str) -> Option<String> {
    (files > 0).then(|| {
        format!(
            "files that have expired since the {source}: {files}. The cluster deletes them again, unless they leave their \
             folder for temporary files; to keep them, restore with {option}"
        )
    })
}

/// Whether the restored file will be deleted again at once. An [`EPHEMERAL`] file is not restored at all.
pub fn has_passed(expiry: Option<ExpiryChange>) -> bool {
    let Some(ExpiryChange::At { unix_seconds } | ExpiryChange::InsideAt { unix_seconds }) = expiry else {
        return false;
    };
    unix_seconds <= unix_now() && expiry != EPHEMERAL
}

pub fn unix_now() -> i64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() as i64
}

/// Remove the deadline from these extended attributes, for `--no-expiry`. Two values of the expiry stay:
///
/// * [`EPHEMERAL`], so that the restore still leaves out an ephemeral file. The presence of such a file would claim
///   that its program runs.
/// * `0`, which says that the file never expires, even in a folder for temporary files.
pub fn drop_expiry(xattrs: &mut Vec<(Bytes, Bytes)>) {
    if expiry(xattrs) != Ok(EPHEMERAL) {
        xattrs.retain(|(name, value)| !is_virtual(name, Virtual::Expires) || value == "0");
    }
}

/// The attribute `default-ttl` alone, or nothing.
pub fn default_ttl(xattrs: &[(Bytes, Bytes)]) -> Vec<(Bytes, Bytes)> {
    xattrs.iter().filter(|(name, _)| is_virtual(name, Virtual::DefaultTtl)).cloned().collect()
}

pub fn quota(xattrs: &[(Bytes, Bytes)]) -> Result<Quota, Refusal> {
    let found = xattrs.iter().find(|(name, _)| is_virtual(name, Virtual::Quota));
    found.map_or(Ok(Quota::default()), |(_, value)| syntax::parse_quota(value))
}

/// Copy the records of the nightly backup among `xattrs` to the directory `ino`.
pub async fn copy_records(client: &Client, xattrs: Vec<(Bytes, Bytes)>, ino: Ino) -> Result<(), Failure> {
    for (name, value) in xattrs.into_iter().filter(|(name, _)| is_record(name)) {
        client.run(Command::SetXattr { ino, name, value, mode: XattrMode::Any }).await?;
    }
    Ok(())
}

/// Whether this extended attribute is a record of the nightly backup.
pub fn is_record(attribute: &[u8]) -> bool {
    attribute.starts_with(syntax::NIGHTLY_RECORD_PREFIX.as_bytes())
}
