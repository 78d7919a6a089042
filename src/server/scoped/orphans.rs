//! Which deleted files a scoped client may still use.
//!
//! An orphan, a deleted file that is still open, has no path by which a check could tell that it lies within the
//! client's directory. So the node remembers which files a certificate has used, and allows only these as orphans.
//! Cost: other nodes do not know this, so the mount loses such a file when it moves to another node.
//!
//! A used file may be moved out of the directory, get secret content, and then be deleted. So the node also remembers
//! which version the certificate has seen. Unless an orphan's last name is known to have been within the directory, the
//! certificate must have seen the orphan's present version.

use super::client::ScopedClient;
use keelfs_fs::{Attributes, Ino, LogIndex};

impl ScopedClient<'_> {
    /// Whether this certificate has used the file, and has seen this version of it, or a later one. `Subtree` asks this
    /// before it allows an orphan, and passes the version 0 if any earlier use of the file suffices.
    pub(super) fn has_used(&self, ino: Ino, version: LogIndex) -> bool {
        self.scoped.used.get(&(self.certificate, ino)).is_some_and(|seen| seen >= version)
    }

    /// Remember that the client has seen or written this version of a file.
    pub(super) fn remember(&self, Attributes { ino, nlink, version, .. }: &Attributes) {
        // A client that has seen a file as deleted may also see all later versions, because only those who have the
        // file open can still change it. So such a file is remembered with the highest possible version, for which
        // `has_used` is always true.
        const DELETED: LogIndex = LogIndex(u64::MAX);
        let key = (self.certificate, *ino);
        let seen = if *nlink == 0 { DELETED } else { *version };

        // Replies may come in another order than the changes were made, so an older version must not replace a later
        // one. The exception is a recorded `DELETED`, which holds only for a file without a name: if these attributes
        // show a name, the file may be moved out and changed by others, so their real version replaces `DELETED`.
        let knows_later_version = self.scoped.used.get(&key).is_some_and(|known| known != DELETED && known > seen);
        if !knows_later_version {
            self.scoped.used.insert(key, seen);
        }
    }
}

/// `State::subtree` takes a function that says which orphans the client may use. This one allows none.
pub(super) fn no_orphans(_: Ino, _: LogIndex) -> bool {
    false
}
