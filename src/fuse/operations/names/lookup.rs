//! Looks up a name in a directory, and decides what the kernel may cache of the result.

use super::entry::{Entry, FoundAt};
use crate::abi::translate;
use crate::files::alias::{SNAPSHOTS, is_alias};
use crate::kernel_cache::rename_sources::Source;
use crate::operations::call::{Call, typed};
use fuser::Errno;
use keelfs_fs::{Answer, Attributes, FileKind, Ino, Location, Query};
use keelfs_proxy::ask;
use std::ffi::OsStr;

impl Call {
    /// `None`: the name does not exist, and the kernel may cache that.
    ///
    /// The kernel looks up `.` and `..` only for the file handles of NFS exports and of `open_by_handle_at(2)`, where
    /// `.` means the inode with this number.
    pub async fn lookup(&self, parent: Ino, name: &OsStr) -> Result<Option<Entry>, Errno> {
        let found = match name.as_encoded_bytes() {
            // A file handle does not say through which `.snapshots` the inode was reached.
            b"." | b".." if is_alias(parent) || parent.snapshot().is_some() => return Err(Errno::ESTALE),
            b"." => self.by_number(parent).await?,
            b".." => self.ask(ask::parent(parent)).await?,
            _ => return self.lookup_name(translate::location(parent, name)?).await,
        };
        self.entry(found).await.map(Some)
    }

    async fn lookup_name(&self, at: Location) -> Result<Option<Entry>, Errno> {
        let name = at.name.clone();
        // Read this before any wait, during which the record could expire.
        let previous = self.mounted.kernel.rename_sources().of(self.tid);
        self.check_lookup(at.parent).await?;

        // A real directory `.snapshots` may have been created while a program has the made-up one open.
        let parent = match self.handles().alias(at.parent) {
            None => at.parent,
            Some(alias) => match Box::pin(self.real_directory(alias)).await? {
                Some(real) => real,
                None => return Box::pin(self.lookup_in_alias(alias, name)).await.map(Some),
            },
        };

        self.handles().note_name(parent, name.as_bytes());
        let query = Query::Lookup { parent, name };
        match self.lookup_and_prefetch(parent, &query).await {
            Ok(answer) => {
                let found: Attributes = typed(answer)?;
                if found.kind != FileKind::Directory && self.mounted.siblings.is_some() {
                    Box::pin(self.check_moved_directory(parent)).await?;
                }
                let avoided_nodes = self.check_not_source(&at, &found, previous).await?;
                self.found_entry(FoundAt { at, avoided_nodes }, found, query).await.map(Some)
            }
            Err(Errno::ENOENT) if at.name.as_bytes() == SNAPSHOTS => {
                Box::pin(self.lookup_snapshots_directory(parent)).await.map(Some)
            }
            Err(Errno::ENOENT) => {
                let may_cache_absence = self.try_grant_absence(at).await;
                if may_cache_absence { Ok(None) } else { Err(Errno::ENOENT) }
            }
            Err(errno) => Err(errno),
        }
    }

    async fn found_entry(&self, found_at: FoundAt, found: Attributes, query: Query) -> Result<Entry, Errno> {
        let at = &found_at.at;
        self.record_name_for_locks(found.ino, at);
        if found.kind == FileKind::Directory {
            self.mounted.files.recent_names().note_directory(found.ino, at);
        }
        let entry = self.entry(found).await?;
        let may_cache_name = self.try_grant_name(at.clone(), &found).await;
        self.note_possible_source(Source { ino: found.ino, at: at.clone() });

        // With several threads, the only sure proof that the caller has processed this reply is its next request. To
        // force one, the kernel may not cache the attributes, which the caller needs to continue its path.
        let must_force_request = may_cache_name && self.has_several_threads();
        let cacheable_query = if must_force_request { None } else { Some(query) };
        Ok(Entry { query: cacheable_query, may_cache_name, found_at: Some(found_at), ..entry })
    }

    pub async fn lookup_and_prefetch(&self, parent: Ino, query: &Query) -> Result<Answer, Errno> {
        if let Some(answer) = self.cached(query) {
            return answer;
        }
        let answer = self.query(query.clone()).await?;
        // Without a lease, neither this answer nor the listing is cached.
        if self.cached(query).is_some() {
            self.prefetch(parent, query).await;
        }
        Ok(answer)
    }

    /// An inode by the number in an NFS file handle. An inode without a name is found only while this mount uses it.
    async fn by_number(&self, ino: Ino) -> Result<Attributes, Errno> {
        let found = self.attributes(ino).await?;
        let is_deleted = found.nlink == 0 && !self.handles().is_in_use(ino);
        if is_deleted { Err(Errno::ESTALE) } else { Ok(found) }
    }
}
