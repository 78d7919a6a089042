//! Looks up a name in a directory, and decides what the kernel may cache of the result.
//!
//! Most lookups become the query `Lookup`. The exceptions are `.` and `..`, and the directory `.snapshots` with all
//! that is in it. The mount makes that directory up, and the kernel knows it and its contents by made-up inode numbers,
//! called [*aliases*](crate::files::alias).
//!
//! The kernel may cache two things of a reply: the inode's attributes, and the name itself, or that the name does not
//! exist. The mount cannot safely make the kernel drop a name early, so it must know when each name expires. It
//! therefore records a [*grant*](crate::operations::paths) for each name that the kernel may cache.

use super::entry::Entry;
use crate::abi::translate;
use crate::files::alias::{SNAPSHOTS, is_alias};
use crate::kernel_cache::rename_sources::Source;
use crate::operations::call::{Call, typed};
use fuser::Errno;
use keelfs_fs::{Answer, Attributes, FileKind, Ino, Location, Query};
use keelfs_proxy::ask;
use std::ffi::OsStr;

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

    /// Look up any name other than `.` and `..`. The result is that of [`Call::lookup`].
    async fn lookup_name(&self, at: Location) -> Result<Option<Entry>, Errno> {
        let name = at.name.clone();
        // Read this before any wait, during which the record could expire.
        let previous = self.mounted.kernel.rename_sources().of(self.tid);
        // The kernel has checked the caller's right to search the directory, but perhaps by outdated permissions.
        self.check_lookup(at.parent).await?;

        // A lookup in an alias is answered from the snapshots, with one exception. A real directory `.snapshots` may
        // have been created while a program has the made-up one open. The lookup then goes to the real directory.
        // `real_directory` checks the caller's right to that directory, and otherwise fails with `ESTALE`.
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
        match self.lookup_and_prefetch(parent, &query).await {
            Ok(answer) => {
                let found: Attributes = typed(answer)?;
                if found.kind != FileKind::Directory && self.mounted.siblings.is_some() {
                    Box::pin(self.check_moved_directory(parent)).await?;
                }
                self.check_not_source(&at, &found, previous).await?;
                self.found_entry(at, found, query).await.map(Some)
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

    /// The reply to a lookup whose `query` has `found` an inode, with what the kernel may cache of it.
    async fn found_entry(&self, at: Location, found: Attributes, query: Query) -> Result<Entry, Errno> {
        self.record_name_for_locks(found.ino, &at);
        if found.kind == FileKind::Directory {
            self.mounted.files.recent_names().note_directory(found.ino, &at);
        }
        let entry = self.entry(found).await?;
        let may_cache_name = self.try_grant_name(at.clone(), &found).await;
        self.note_possible_source(Source { ino: found.ino, at }, may_cache_name);

        // The kernel's cache time for the name begins only when the calling thread runs again, and processes this
        // reply. So the mount needs proof that the thread has run. `/proc` usually gives that proof, but may not if the
        // process has several threads. The only sure proof is then the thread's next request.
        //
        // To force a request, the mount does not let the kernel cache the attributes, which the thread needs to
        // continue its path. The kernel may not cache the attributes of an `Entry` without a `query`.
        let must_force_request = may_cache_name && self.has_several_threads();
        let cacheable_query = if must_force_request { None } else { Some(query) };
        Ok(Entry { query: cacheable_query, may_cache_name, ..entry })
    }

    /// Answer a lookup. After a miss of the cache, the directory's listing may be read ahead.
    pub async fn lookup_and_prefetch(&self, parent: Ino, query: &Query) -> Result<Answer, Errno> {
        if let Some(answer) = self.cached(query) {
            return answer;
        }
        let answer = self.query(query.clone()).await?;
        // The mount caches answers only while it has a lease. If this answer is not cached now, the listing would not
        // be cached either.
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
