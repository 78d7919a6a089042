//! How a client reads its own queued changes.
//!
//! The shadow answers the queries that it can. Any other query goes to the cluster, once the cluster has the queued
//! changes on which the answer depends. For example, a program has appended to a borrowed file. `stat` gets the new
//! size from the shadow at once. The shadow has no contents, so a `read` of the new bytes first waits until the cluster
//! has confirmed the append.
//!
//! The shadow does not know all names of a borrowed directory. So when the cluster says that a name does not exist
//! there, the shadow remembers that, and can then create the name without another lookup.

use super::borrower::Borrower;
use super::calls::{PendingAnswer, WriteBehindClient};
use crate::client::cache::CacheGuard;
use keelfs_fs::{Answer, Attributes, DirectoryEntry, Ino, LogIndex, Query, Refusal, syntax};
use keelfs_protocol::{Failure, FileRange, READ_BYTES_MAX};
use std::task::Poll;
use std::time::Instant;

/// Who answers a query.
enum Source {
    Shadow(Result<Answer, Refusal>),
    Cluster {
        /// For a lookup in a borrowed directory: the id of the delegation, to tell later whether the directory has
        /// stayed borrowed.
        parent_delegation: Option<LogIndex>,
    },
}

/// Which queued changes the cluster must have before it answers a query.
enum NeededChanges {
    None,
    OfInode(Ino),
    All,
}

impl WriteBehindClient {
    /// The answer of the shadow, or else that of the cache. `None`: the query would have to wait.
    pub fn answer_from_memory(
        &self,
        query: &Query,
        from_cache: impl FnOnce() -> Option<Result<Answer, Refusal>>,
    ) -> Option<Result<Answer, Refusal>> {
        let mut borrower = self.borrower.lock();
        let Poll::Ready(source) = source(&borrower, query) else { return None };
        if let Source::Shadow(answer) = source {
            return Some(answer);
        }
        let answer = from_cache()?;
        match &answer {
            Ok(Answer::Attributes(found)) => borrower.advance_seen_time(found),
            // `borrower` has been locked since before the cache was asked, so the delegation cannot have changed.
            Err(Refusal::NoSuchName) => remember_missing_name(&mut borrower, query),
            _ => {}
        }
        Some(answer)
    }

    /// For a borrowed inode, the guard also has the attributes from the shadow. `None`: the kernel must not cache the
    /// attributes.
    pub fn hold_attributes(&self, ino: Ino) -> Option<CacheGuard<'_>> {
        let borrower = self.borrower.lock();
        let mut guard = self.shared.cache.get()?.block_invalidations();
        let Poll::Ready(source) = source(&borrower, &Query::Attributes { ino }) else { return None };
        if let Source::Shadow(answer) = source {
            let Ok(Answer::Attributes(attributes)) = answer else { return None };
            guard.borrowed = Some((attributes, borrower.delegation.as_ref()?.usable_time()));
        }
        Some(guard)
    }

    /// Run a query whose answer reflects the queued changes. `cluster` runs a query without regard to them.
    pub async fn query<'a>(
        &self,
        query: Query,
        cluster: impl Fn(Query) -> PendingAnswer<'a>,
        deadline: Instant,
    ) -> Result<Answer, Failure> {
        match (self.query_once(&query, &cluster, deadline).await?, &query) {
            // A `Parent` query waits only for the queued changes of the child, so the parent's attributes may be stale.
            // Its inode number is right, because the move of a directory is never queued.
            (Answer::Attributes(parent), Query::Parent { .. }) => {
                self.query_once(&Query::Attributes { ino: parent.ino }, &cluster, deadline).await
            }
            (answer, _) => Ok(answer),
        }
    }

    async fn query_once<'a>(
        &self,
        query: &Query,
        cluster: &impl Fn(Query) -> PendingAnswer<'a>,
        deadline: Instant,
    ) -> Result<Answer, Failure> {
        let delegation_before = match self.wait_for(deadline, |borrower| source(borrower, query)).await? {
            Source::Shadow(answer) => return Ok(answer?),
            Source::Cluster { parent_delegation } => parent_delegation,
        };

        match needed_changes(query) {
            NeededChanges::None => {}
            NeededChanges::OfInode(ino) => self.wait_for_changes_of(ino, deadline).await?,
            NeededChanges::All => self.wait_all_confirmed(deadline).await?,
        }
        let answer = cluster(query.clone()).await;

        let mut borrower = self.borrower.lock();
        let is_same_delegation = delegation_of_parent(&borrower, query) == delegation_before;
        match &answer {
            Ok(Answer::Attributes(found)) => borrower.advance_seen_time(found),
            // Unless the directory was borrowed during the whole lookup, another client may have created the name.
            Err(Failure::Refused(Refusal::NoSuchName)) if is_same_delegation => {
                remember_missing_name(&mut borrower, query)
            }
            _ => {}
        }
        answer
    }

    /// Whether the file has queued changes, but none of them alters these bytes. A change that is queued after this
    /// check is concurrent with the read, and so need not be visible.
    pub fn may_pass_queue(&self, range: FileRange) -> bool {
        let queue = &self.borrower.lock().queue;
        // Two kinds of reads must wait even if `alters` finds no change of their bytes:
        //
        // * An empty read. It overlaps no change, not even the queued creation of its file.
        // * A read that is too long for one response. It would begin again whenever the cluster applies a queued change
        //   of the file.
        let has_usual_length = (1..=READ_BYTES_MAX).contains(&range.length);
        let has_queued_changes = queue.last_entry_changing(range.ino).is_some();
        has_usual_length && has_queued_changes && !queue.alters(range)
    }

    pub async fn wait_for_changes_of(&self, ino: Ino, deadline: Instant) -> Result<(), Failure> {
        let Some(entry) = self.borrower.lock().queue.last_entry_changing(ino) else { return Ok(()) };
        self.wait_confirmed(entry, deadline).await
    }

    pub fn advance_seen_time(&self, inode: &Attributes) {
        self.borrower.lock().advance_seen_time(inode);
    }

    pub fn remember_listing(&self, directory: Ino, entries: &[DirectoryEntry]) {
        let now = Instant::now();
        let mut borrower = self.borrower.lock();
        borrower.policy.remember_page(directory, entries, now);
        borrower.walk.follow_listing(directory, entries, now);
    }
}

/// `Pending` if the shadow has an answer, but its delegation is no longer usable: the query goes to the cluster when
/// the inodes are returned.
fn source(borrower: &Borrower, query: &Query) -> Poll<Source> {
    if let Some(delegation) = &borrower.delegation
        && let Some(answer) = delegation.shadow.answer(query)
    {
        return if delegation.is_usable() { Poll::Ready(Source::Shadow(answer)) } else { Poll::Pending };
    }
    Poll::Ready(Source::Cluster { parent_delegation: delegation_of_parent(borrower, query) })
}

fn delegation_of_parent(borrower: &Borrower, query: &Query) -> Option<LogIndex> {
    let Query::Lookup { parent, .. } = query else { return None };
    borrower.usable_for(*parent)
}

/// The changes that a query needs, if the shadow cannot answer it.
fn needed_changes(query: &Query) -> NeededChanges {
    match query {
        Query::ReadDirectory { ino, .. } | Query::Parent { ino } | Query::Space { ino } => NeededChanges::OfInode(*ino),
        // A lookup in a borrowed directory gets here only if the shadow does not know the name. No queued change has
        // created or removed such a name.
        Query::Lookup { .. } => NeededChanges::None,
        // The shadow answers the queries of the next two arms for every borrowed inode. So the inode here has no queued
        // changes.
        Query::Xattr { name, .. } if syntax::virtual_name(name).is_none() => NeededChanges::None,
        Query::Attributes { .. }
        | Query::ReadLink { .. }
        | Query::ListXattrs { .. }
        | Query::Seek { .. }
        | Query::EmptyBlock { .. }
        | Query::TestLock { .. } => NeededChanges::None,
        // That includes virtual attributes, which only the cluster computes.
        _ => NeededChanges::All,
    }
}

fn remember_missing_name(borrower: &mut Borrower, query: &Query) {
    let Query::Lookup { parent, name } = query else { return };
    let is_borrowed = borrower.usable_for(*parent).is_some();
    if is_borrowed && let Some(delegation) = &mut borrower.delegation {
        delegation.shadow.note_free(*parent, name);
    }
}
