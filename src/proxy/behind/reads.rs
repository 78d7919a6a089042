//! How a client reads its own queued changes.
//!
//! The cluster lacks the queued changes, but a program must see them. For example, a program has appended to a borrowed
//! file. `stat` gets the new size from the shadow at once. The shadow has no contents, so a `read` of the new bytes
//! first waits until the cluster has confirmed the append.
//!
//! The shadow answers what it can, but only while its delegation is usable: afterwards, other clients may have changed
//! the inodes. Any other query goes to the cluster, once the cluster has the queued changes on which the answer
//! depends.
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
        /// For a lookup in a borrowed directory: the id of the delegation.
        parent_held_in: Option<LogIndex>,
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
        // The holder has been locked all the time.
        let is_same_delegation = true;
        note_answer(&mut holder, query, answer.as_ref(), is_same_delegation);
        Some(answer)
    }

    /// Block invalidations, so that the attributes of this inode can be passed on to the kernel. If the inode is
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
            // The attributes of the parent may lack queued changes, so ask for them again. Its inode number is right,
            // because the move of a directory is never queued.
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
        let delegation_before = match self.wait_for(deadline, |holder| source(holder, query)).await? {
            Source::Shadow(answer) => return Ok(answer?),
            Source::Cluster { parent_held_in } => parent_held_in,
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

    /// Whether a read may go ahead although its file has queued changes, because none of them alters these bytes. A
    /// change that is queued later is concurrent with the read, and so need not be visible.
    pub fn may_pass_queue(&self, range: FileRange) -> bool {
        let queue = &self.holder.lock().queue;
        // An empty read must wait: it overlaps no change, not even the creation of its file. So must a read that takes
        // several responses: it would begin again whenever the cluster applies an entry for the file.
        let has_usual_length = (1..=READ_BYTES_MAX).contains(&range.length);
        let has_queued_changes = queue.last_of(range.ino) > 0;
        has_usual_length && has_queued_changes && !queue.alters(range)
    }

    /// Wait until the cluster has the queued changes of this inode.
    pub async fn before_read(&self, ino: Ino, deadline: Instant) -> Result<(), Failure> {
        let entry = self.holder.lock().queue.last_of(ino);
        self.wait_confirmed(entry, deadline).await
    }

    pub fn note_seen(&self, inode: &Attributes) {
        self.holder.lock().note_seen(inode);
    }

    pub fn note_listed(&self, directory: Ino, entries: &[DirectoryEntry]) {
        let now = Instant::now();
        let mut holder = self.holder.lock();
        holder.policy.note_listed(directory, entries, now);
        holder.walk.note_listed(directory, entries, now);
    }
}

/// Who answers this query. `None`: the shadow has the answer, but is no longer usable. The query must wait for the
/// return, and then goes to the cluster.
fn source(holder: &Holder, query: &Query) -> Option<Source> {
    if let Some(delegation) = &holder.delegation
        && let Some(answer) = delegation.shadow.answer(query)
    {
        return if delegation.is_usable() { Some(Source::Shadow(answer)) } else { None };
    }
    Some(Source::Cluster { parent_held_in: delegation_of_parent(holder, query) })
}

/// For a lookup: the id of the usable delegation that holds its directory, if any.
fn delegation_of_parent(holder: &Holder, query: &Query) -> Option<LogIndex> {
    let Query::Lookup { parent, .. } = query else { return None };
    holder.usable_for(*parent)
}

/// The number of the queued entry that the cluster must have before it answers this query; 0: none. The shadow has no
/// answer to the query.
fn entry_needed_by(holder: &Holder, query: &Query) -> u64 {
    match query {
        Query::ReadDirectory { ino, .. } | Query::Parent { ino } | Query::Space { ino } => holder.queue.last_of(*ino),
        Query::Xattr { name, .. } if syntax::virtual_name(name).is_none() => 0,
        // The shadow answers these queries for its own inodes. So this one is about an inode without queued changes.
        Query::Lookup { .. }
        | Query::Attributes { .. }
        | Query::ReadLink { .. }
        | Query::ListXattrs { .. }
        | Query::Seek { .. }
        | Query::EmptyBlock { .. }
        | Query::TestLock { .. } => 0,
        // Any other answer may depend on any change.
        _ => holder.queue.last_change,
    }
}

/// Learn from an answer of the cluster: which times the program has seen, or that a name in a borrowed directory is
/// free.
///
/// `is_same_delegation`: if the directory of a lookup is borrowed now, it has been borrowed since the lookup began.
/// Otherwise another client may have created the name in between.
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
