//! Files that expire.

use super::calls::Client;
use super::error::{Error, ErrorKind, Result};
use super::path::TreePath;
use crate::fs::{Command, ExpiryChange, Ino};
use crate::proxy::Failure;
use bytes::Bytes;
use std::path::Path;
use std::time::Duration;

impl Client {
    /// The time until a file expires, rounded up to seconds. `None`: it does not expire.
    pub async fn ttl(&self, path: impl AsRef<Path>) -> Result<Option<Duration>> {
        let ttl = |path| async move { Ok(self.on_file(&path, |file| self.seconds_left(file.ino)).await?) };
        Ok(TreePath::with(path.as_ref(), "read the expiry of", ttl).await?.map(Duration::from_secs))
    }

    /// Let a file expire after this time: the cluster then removes it. With `None` or zero, it no longer expires.
    pub async fn set_ttl(&self, path: impl AsRef<Path>, ttl: Option<Duration>) -> Result {
        let set = |path| async move {
            let expiry = expiry(ttl)?;
            Ok(self.on_file(&path, |file| self.run(Command::SetExpiry { ino: file.ino, expiry })).await?)
        };
        TreePath::with(path.as_ref(), "set the expiry of", set).await
    }

    pub(crate) async fn seconds_left(&self, ino: Ino) -> Result<Option<u64>, Failure> {
        let Some(digits) = self.xattr(ino, Bytes::from_static(b"user.keelfs.ttl")).await? else { return Ok(None) };
        let seconds = std::str::from_utf8(&digits).ok().and_then(|digits| digits.parse().ok());
        seconds.map(Some).ok_or_else(|| Failure::Stopped("the cluster's response is no time to live".into()))
    }
}

pub fn expiry(ttl: Option<Duration>) -> Result<ExpiryChange> {
    match u64::try_from(ttl.unwrap_or_default().as_nanos()) {
        Ok(0) => Ok(ExpiryChange::Clear),
        Ok(ns) => Ok(ExpiryChange::After { ns }),
        Err(_) => Err(Error::new(ErrorKind::InvalidInput, "a time to live is at most 584 years; use none instead")),
    }
}
