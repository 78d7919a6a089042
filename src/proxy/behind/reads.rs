//! How a client reads its own queued changes.
//!
//! With write-behind, a client *borrows* inodes under a delegation. It applies its changes to the *shadow*, a state in
//! memory with copies of these inodes, and queues the changes for the cluster. [`Holder`] has the shadow and the queue.
//!
//! The cluster lacks the queued changes, but a program must see them. For example, a program has appended to a borrowed
//! file. `stat` gets the new size from the shadow at once. The shadow has no contents, so a `read` of the new bytes
//! first waits until the cluster has confirmed the append.
//!
//! The shadow answers what it can, but only while its delegation is *usable*: until the delegation runs out, or the
//! client begins to return the inodes. Afterwards, other clients may have changed the inodes. Any other query goes to
//! the cluster, once the cluster has the queued changes on which the answer depends.
//!
//! The shadow does not know all names of a borrowed directory. So when the cluster says that a name does not exist
//! there, the shadow remembers that, and can then create the name without another lookup.

use super::calls::{PendingAnswer, WriteBehindClient};
use super::holder::Holder;
use crate::client::cache::CacheGuard;
use keelfs_fs::{Answer, Attributes, DirectoryEntry, Ino, LogIndex, Query, Refusal, syntax};
use keelfs_protocol::{Failure, FileRange, READ_BYTES_MAX};
use std::time::Instant;

/// Who answers a query.
enum Source {
    /// The shadow, with this answer.
    Shadow(Result<Answer, Refusal>),
    Cluster {
        /// For a lookup in a borrowed directory: the id of the delegation that holds the directory. A comparison after
        /// the lookup tells whether the directory has stayed borrowed.
        parent_delegation: Option<LogIndex>,
    },
}

impl WriteBehindClient {
    /// The answer of the shadow, or else that of the cache. `None`: the query would have to wait.
    pub fn answer_from_memory(
        &self,
        query: &Query,
        from_cache: impl FnOnce() -> Option<Result<Answer, Refusal>>,
    ) -> Option<Result<Answer, Refusal>> {
        let mut holder = self.holder.lock();
        if let Source::Shadow(answer) = source(&holder, query)? {
            return Some(answer);
        }
        let answer = from_cache()?;
        // `holder` has been locked since before the cache was asked, so the delegation cannot have changed.
        let is_same_delegation = true;
        note_answer(&mut holder, query, answer.as_ref(), is_same_delegation);
        Some(answer)
    }

    /// For a mount that is about to give the attributes of this inode to the kernel. The guard blocks invalidations,
    /// because one that overtook the attributes would leave them outdated in the kernel's cache. If the inode is
    /// borrowed, the guard has its attributes from the shadow. `None`: the kernel must not cache the attributes.
    pub fn hold_attributes(&self, ino: Ino) -> Option<CacheGuard<'_>> {
        let holder = self.holder.lock();
        let mut guard = self.shared.cache.get()?.hold();
        if let Source::Shadow(answer) = source(&holder, &Query::Attributes { ino })? {
            let Ok(Answer::Attributes(attributes)) = answer else { return None };
            guard.borrowed = Some((attributes, holder.delegation.as_ref()?.usable_time()));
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
            // A `Parent` query waits only for the queued changes of the child, so the parent's attributes in its answer
            // may be stale. Ask for them again by the parent's inode number. That number is right, because the move of
            // a directory is never queued.
            (Answer::Attributes(parent), Query::Parent { .. }) => {
                self.query_once(&Query::Attributes { ino: parent.ino }, &cluster, deadline).await
            }
            (answer, _) => Ok(answer),
        }
    }

    /// Ask the shadow. If it has no answer, wait until the cluster has the changes that matter, and ask the cluster.
    async fn query_once<'a>(
        &self,
        query: &Query,
        cluster: &impl Fn(Query) -> PendingAnswer<'a>,
        deadline: Instant,
    ) -> Result<Answer, Failure> {
        let delegation_before = match self.wait_for(deadline, |holder| source(holder, query)).await? {
            Source::Shadow(answer) => return Ok(answer?),
            Source::Cluster { parent_delegation } => parent_delegation,
        };

        let entry = entry_needed_by(&self.holder.lock(), query);
        self.wait_confirmed(entry, deadline).await?;
        let answer = cluster(query.clone()).await;

        let mut holder = self.holder.lock();
        let is_same_delegation = delegation_of_parent(&holder, query) == delegation_before;
        match &answer {
            Ok(answer) => note_answer(&mut holder, query, Ok(answer), is_same_delegation),
            Err(Failure::Refused(refusal)) => note_answer(&mut holder, query, Err(refusal), is_same_delegation),
            Err(_) => {}
        }
        answer
    }

    /// Whether the file has queued changes, but a read need not wait for them, because none of them alters these bytes.
    /// A change that is queued after this check is concurrent with the read, and so need not be visible.
    pub fn may_pass_queue(&self, range: FileRange) -> bool {
        let queue = &self.holder.lock().queue;
        // Two kinds of reads must wait even if `alters` finds no change of their bytes:
        //
        // * An empty read. It overlaps no change, not even the creation of its file. If that creation is still queued,
        //   the cluster does not know the file.
        // * A read that is too long for one response. All its parts must come from one version of the file, so it would
        //   begin again whenever the cluster applies a queued change of the file.
        let has_usual_length = (1..=READ_BYTES_MAX).contains(&range.length);
        // The entries of the queue are numbered from 1, and 0 means that there is none.
        let has_queued_changes = queue.last_entry_changing(range.ino) > 0;
        has_usual_length && has_queued_changes && !queue.alters(range)
    }

    /// Wait until the cluster has the queued changes of this inode.
    pub async fn wait_for_changes_of(&self, ino: Ino, deadline: Instant) -> Result<(), Failure> {
        let entry = self.holder.lock().queue.last_entry_changing(ino);
        self.wait_confirmed(entry, deadline).await
    }

    /// Note that a program has got these attributes, so that its later changes get later times.
    pub fn note_seen(&self, inode: &Attributes) {
        self.holder.lock().note_seen(inode);
    }

    /// Note that a program has listed these entries. That helps to predict which inodes to borrow.
    pub fn note_listed(&self, directory: Ino, entries: &[DirectoryEntry]) {
        let now = Instant::now();
        let mut holder = self.holder.lock();
        holder.policy.note_listed(directory, entries, now);
        holder.walk.note_listed(directory, entries, now);
    }
}

/// Who answers this query. `None`: the shadow has an answer, but its delegation is no longer usable. The query must
/// wait until the inodes are returned, and then goes to the cluster.
fn source(holder: &Holder, query: &Query) -> Option<Source> {
    if let Some(delegation) = &holder.delegation
        && let Some(answer) = delegation.shadow.answer(query)
    {
        return if delegation.is_usable() { Some(Source::Shadow(answer)) } else { None };
    }
    Some(Source::Cluster { parent_delegation: delegation_of_parent(holder, query) })
}

/// For a lookup: the id of the usable delegation that holds its directory, if any.
fn delegation_of_parent(holder: &Holder, query: &Query) -> Option<LogIndex> {
    let Query::Lookup { parent, .. } = query else { return None };
    holder.usable_for(*parent)
}

/// For a query that the shadow cannot answer: the number of the last entry of the queue that the cluster must have
/// before it answers. Entries are numbered from 1, so 0 means that the query waits for nothing.
fn entry_needed_by(holder: &Holder, query: &Query) -> u64 {
    match query {
        Query::ReadDirectory { ino, .. } | Query::Parent { ino } | Query::Space { ino } => {
            holder.queue.last_entry_changing(*ino)
        }
        // A lookup in a borrowed directory gets here only if the shadow does not know the name. No queued change has
        // created or removed such a name.
        Query::Lookup { .. } => 0,
        // The shadow answers the queries of the next two arms for every borrowed inode. So the inode here is not
        // borrowed, and has no queued changes.
        Query::Xattr { name, .. } if syntax::virtual_name(name).is_none() => 0,
        Query::Attributes { .. }
        | Query::ReadLink { .. }
        | Query::ListXattrs { .. }
        | Query::Seek { .. }
        | Query::EmptyBlock { .. }
        | Query::TestLock { .. } => 0,
        // Any other answer may depend on any change. That includes a virtual extended attribute, which only the cluster
        // computes.
        _ => holder.queue.last_change,
    }
}

/// Remember two things from an answer of the cluster: the file times that the program has now seen, and that a name
/// in a borrowed directory does not exist.
///
/// The name is certain not to exist only if the directory was borrowed during the whole lookup, because otherwise
/// another client may have created the name meanwhile. `is_same_delegation` says that the directory's delegation has
/// not changed since the lookup began. It is also true if the directory was not borrowed then, and still is not.
fn note_answer(holder: &mut Holder, query: &Query, answer: Result<&Answer, &Refusal>, is_same_delegation: bool) {
    match (query, answer) {
        (_, Ok(Answer::Attributes(found))) => holder.note_seen(found),
        (Query::Lookup { parent, name }, Err(Refusal::NoSuchName))
            if is_same_delegation && holder.usable_for(*parent).is_some() =>
        {
            if let Some(delegation) = &mut holder.delegation {
                delegation.shadow.note_free(*parent, name);
            }
        }
        _ => {}
    }
}
