//! The commands that restore one inode. They are sent as root, because they set any owner, and quotas.

use crate::backup::nightly::record::is_record;
use crate::client::Client;
use crate::fs::syntax::{self, Virtual};
use crate::fs::*;
use crate::proxy::Failure;
use crate::proxy::ask::Copied;
use bytes::Bytes;
use std::time::UNIX_EPOCH;

/// What a backup notes for an inode that lived only with a session.
pub const EPHEMERAL: Option<ExpiryChange> = Some(ExpiryChange::At { unix_seconds: 1 });

#[derive(Clone)]
pub struct StepSender {
    /// Acts as root.
    pub client: Client,
    /// All nodes know [`Command::Restore`]. Before that, the ordinary commands are used, which quotas judge.
    pub has_restore_steps: bool,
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
        let (Location { parent, name }, length) = (at, data.len() as u32);
        let (expected, expiry) = (Expected::Version(LogIndex(0)), ExpiryChange::Keep);
        let command = match node {
            _ if self.has_restore_steps => Command::Restore(RestoreStep::Make { parent, name, node, changes, length }),
            NewNode::File => Command::Put { parent, name, expected, expiry, mode: 0, length },
            _ => Command::Make { parent, name, node, mode: 0, umask: 0 },
        };
        let made: Attributes = self.client.execute(command, data).await?;
        if !self.has_restore_steps {
            self.set_attributes(made.ino, changes).await?;
        }
        Ok(made)
    }

    /// The same with a distant deadline before the data, so that no snapshot keeps what is to expire.
    pub async fn make_expiring(
        &self,
        at: Location,
        node: NewNode,
        changes: AttributeChanges,
        data: Bytes,
    ) -> Result<Ino, Failure> {
        const YEAR_NS: u64 = 365 * 24 * 3600 * 1_000_000_000;
        let ino = self.make(at, node, changes, Bytes::new()).await?.ino;
        self.submit(Command::SetExpiry { ino, expiry: ExpiryChange::After { ns: YEAR_NS } }).await?;
        if !data.is_empty() {
            self.write(ino, 0, data).await?;
            self.set_attributes(ino, changes).await?;
        }
        Ok(ino)
    }

    pub async fn write(&self, ino: Ino, offset: u64, data: Bytes) -> Result<(), Failure> {
        let length = data.len() as u32;
        let command = if self.has_restore_steps {
            Command::Restore(RestoreStep::Write { ino, offset, length })
        } else {
            Command::Write { ino, offset, length }
        };
        self.client.submit(command, data).await.map(drop)
    }

    /// Give a file the data of one in a snapshot.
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
        let command = if self.has_restore_steps {
            Command::Restore(RestoreStep::Link { ino, parent, name })
        } else {
            Command::Link { ino, parent, name }
        };
        self.submit(command).await
    }

    pub async fn unlink(&self, Location { parent, name }: Location) -> Result<(), Failure> {
        self.submit(Command::Unlink { parent, name, expected: None }).await
    }

    pub async fn set_attributes(&self, ino: Ino, changes: AttributeChanges) -> Result<(), Failure> {
        self.submit(Command::SetAttributes { ino, changes }).await
    }

    /// All but the expiry and the records of nightly backups. They must come after the owner and the content, whose
    /// changes remove capabilities.
    pub async fn set_xattrs(&self, ino: Ino, xattrs: &[(Bytes, Bytes)]) -> Result<(), Failure> {
        for (name, value) in xattrs.iter().filter(|(name, _)| !is_virtual(name, Virtual::Expires) && !is_record(name)) {
            let command = match AclKind::named(name) {
                Some(kind) => Command::SetAcl { ino, kind, acl: Some(value.clone()), keep_setgid: true },
                None => syntax::set_attribute(ino, name, value, XattrMode::Any)?.0,
            };
            self.submit(command).await?;
        }
        Ok(())
    }

    /// Remove what a new inode has inherited.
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

/// The expiry among these attributes. A backup has any Unix time there, also one that no user may set.
pub fn expiry(xattrs: &[(Bytes, Bytes)]) -> Result<Option<ExpiryChange>, Refusal> {
    let Some((_, value)) = xattrs.iter().find(|(name, _)| is_virtual(name, Virtual::Expires)) else { return Ok(None) };
    let inside = syntax::strip_inside(value);
    match std::str::from_utf8(inside.unwrap_or(value)).ok().and_then(|text| text.parse().ok()) {
        Some(unix_seconds @ 1..) if inside.is_some() => Ok(Some(ExpiryChange::InsideAt { unix_seconds })),
        Some(unix_seconds @ 1..) => Ok(Some(ExpiryChange::At { unix_seconds })),
        _ => syntax::parse_expires(value).map(Some),
    }
}

/// Whether a file with this expiry is due already.
pub fn has_passed(expiry: Option<ExpiryChange>) -> bool {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() as i64;
    let Some(ExpiryChange::At { unix_seconds } | ExpiryChange::InsideAt { unix_seconds }) = expiry else {
        return false;
    };
    unix_seconds <= now && expiry != EPHEMERAL
}

/// An ephemeral file still stays away: it would claim that its program runs.
pub fn drop_expiry(xattrs: &mut Vec<(Bytes, Bytes)>) {
    if expiry(xattrs) != Ok(EPHEMERAL) {
        xattrs.retain(|(name, value)| !is_virtual(name, Virtual::Expires) || value == "0");
    }
}

/// The quota among these attributes; without one, a quota without limits.
pub fn quota(xattrs: &[(Bytes, Bytes)]) -> Result<Quota, Refusal> {
    let found = xattrs.iter().find(|(name, _)| is_virtual(name, Virtual::Quota));
    found.map_or(Ok(Quota::default()), |(_, value)| syntax::parse_quota(value))
}
