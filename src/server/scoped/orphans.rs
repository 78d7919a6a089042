//! Which orphans a scoped client may still use.
//!
//! The node checks by a file's path that the file lies within the client's directory, but an orphan has no path. So the
//! node remembers which files a certificate has used, and allows only those files as orphans. Cost: other nodes lack
//! this record, so a mount loses its orphans when it moves to another node.
//!
//! An earlier use alone does not always suffice:
//!
//! 1. A client that is scoped to `/app` opens `/app/a`, and sees version 41.
//! 2. Somebody moves the file to `/private`, writes a secret to it (version 50), and deletes it.
//! 3. The client reads the orphan, and must not get the secret.
//!
//! So unless an orphan's last name is known to have been within the directory, the certificate must have seen the
//! orphan's present version.

use super::client::ScopedClient;
use keelfs_fs::{Attributes, Ino, LogIndex};

/// Recorded for a file whose version is not known yet. It is below all real versions.
const NO_VERSION: LogIndex = LogIndex(0);
/// Recorded for a file that the client has seen as deleted. The client may see all later versions too, because only
/// those who have the file open can still change it.
const ALL_VERSIONS: LogIndex = LogIndex(u64::MAX);

impl ScopedClient<'_> {
    /// Whether this certificate has seen this version of the file, or a later one. With the version 0, any earlier use
    /// suffices.
    pub(super) fn has_used(&self, ino: Ino, version: LogIndex) -> bool {
        self.scoped.used.get(&(self.certificate, ino)).is_some_and(|seen| seen >= version)
    }

    pub(super) fn remember(&self, Attributes { ino, nlink, version, .. }: &Attributes) {
        let key = (self.certificate, *ino);
        let seen = if *nlink == 0 { ALL_VERSIONS } else { *version };
        match self.scoped.used.get(&key) {
            // `ALL_VERSIONS` holds only while the file has no name. A file that was created without a name can get one
            // later, and others may then move it out and change it.
            Some(ALL_VERSIONS) => self.scoped.used.insert(key, seen),
            // Replies may come in another order than the changes were made.
            Some(known) if known > seen => {}
            Some(_) | None => self.scoped.used.insert(key, seen),
        }
    }

    /// With write-behind, the client may create a file, delete it and keep it open without ever having queried it. This
    /// record allows that orphan, unless the file is first moved out of the directory.
    pub(super) fn remember_queued_creation(&self, ino: Ino) {
        self.scoped.used.insert((self.certificate, ino), NO_VERSION);
    }
}

/// For `State::subtree`: allows no orphan.
pub(super) fn no_orphans(_: Ino, _: LogIndex) -> bool {
    false
}
