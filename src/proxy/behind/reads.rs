//! How a client reads its own queued changes.
//!
//! The shadow answers what it can, but only while its delegation is usable: afterwards, others may have changed the
//! inodes. Any other query goes to the cluster, once that has the queued changes on which the answer depends.

use super::calls::{PendingAnswer, WriteBehindClient};
use super::holder::Holder;
use crate::client::cache::CacheGuard;
use keelfs_fs::{Answer, Attributes, DirectoryEntry, Ino, LogIndex, Query, Refusal, syntax};
use keelfs_protocol::{Failure, FileRange, READ_BYTES_MAX};
use std::time::Instant;

/// Who answers a query.
enum Source {
    Shadow(Result<Answer, Refusal>),
    /// With the delegation that holds the directory of a lookup.
    Cluster {
        parent_held_in: Option<LogIndex>,
    },
}

impl WriteBehindClient {
    /// The answer of the shadow, or else the `kept` one.
    pub fn known(
        &self,
        query: &Query,
        kept: impl FnOnce() -> Option<Result<Answer, Refusal>>,
    ) -> Option<Result<Answer, Refusal>> {
        let mut holder = self.holder.lock();
        if let Source::Shadow(answer) = source(&holder, query)? {
            return Some(answer);
        }
        let answer = kept()?;
        note_answer(&mut holder, query, answer.as_ref(), true);
        Some(answer)
    }

    pub fn hold_attributes(&self, ino: Ino) -> Option<CacheGuard<'_>> {
        let holder = self.holder.lock();
        let mut held = self.shared.cache.get()?.hold();
        if let Source::Shadow(answer) = source(&holder, &Query::Attributes { ino })? {
            let Ok(Answer::Attributes(attributes)) = answer else { return None };
            held.borrowed = Some((attributes, holder.delegation.as_ref()?.usable_time()));
        }
        Some(held)
    }

    pub async fn query<'a>(
        &self,
        query: Query,
        cluster: impl Fn(Query) -> PendingAnswer<'a>,
        deadline: Instant,
    ) -> Result<Answer, Failure> {
        match (self.query_once(&query, &cluster, deadline).await?, &query) {
            // The number is right, because no queue moves a directory.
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
        let held_before = match self.until(deadline, |holder| source(holder, query)).await? {
            Source::Shadow(answer) => return Ok(answer?),
            Source::Cluster { parent_held_in } => parent_held_in,
        };
        let entry = awaited(&self.holder.lock(), query);
        self.confirmed(entry, deadline).await?;
        let answer = cluster(query.clone()).await;
        let mut holder = self.holder.lock();
        let is_same_grant = delegation_of_parent(&holder, query) == held_before;
        match &answer {
            Ok(answer) => note_answer(&mut holder, query, Ok(answer), is_same_grant),
            Err(Failure::Refused(refusal)) => note_answer(&mut holder, query, Err(refusal), is_same_grant),
            Err(_) => {}
        }
        answer
    }

    /// Whether the file has queued changes, but none that alters these bytes. A change that is queued later is concurrent
    /// with the read.
    pub fn may_pass_queue(&self, range: FileRange) -> bool {
        let queue = &self.holder.lock().queue;
        // An empty read overlaps nothing, not even the creation of its file. A read in several responses would begin
        // again whenever an entry arrives.
        let has_usual_length = (1..=READ_BYTES_MAX).contains(&range.length);
        has_usual_length && queue.last_of(range.ino) > 0 && !queue.alters(range)
    }

    pub async fn before_read(&self, ino: Ino, deadline: Instant) -> Result<(), Failure> {
        let entry = self.holder.lock().queue.last_of(ino);
        self.confirmed(entry, deadline).await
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

/// `None`: the shadow has the answer, but its delegation must be returned first.
fn source(holder: &Holder, query: &Query) -> Option<Source> {
    if let Some(delegation) = &holder.delegation
        && let Some(answer) = delegation.shadow.answer(query)
    {
        return if delegation.is_usable() { Some(Source::Shadow(answer)) } else { None };
    }
    Some(Source::Cluster { parent_held_in: delegation_of_parent(holder, query) })
}

fn delegation_of_parent(holder: &Holder, query: &Query) -> Option<LogIndex> {
    let Query::Lookup { parent, .. } = query else { return None };
    holder.usable_for(*parent)
}

/// The entry that the cluster needs for a query that the shadow cannot answer.
fn awaited(holder: &Holder, query: &Query) -> u64 {
    match query {
        Query::ReadDirectory { ino, .. } | Query::Parent { ino } | Query::Space { ino } => holder.queue.last_of(*ino),
        Query::Xattr { name, .. } if syntax::virtual_name(name).is_none() => 0,
        // These are about an inode that the shadow lacks, and so has not changed.
        Query::Lookup { .. }
        | Query::Attributes { .. }
        | Query::ReadLink { .. }
        | Query::ListXattrs { .. }
        | Query::Seek { .. }
        | Query::EmptyBlock { .. }
        | Query::TestLock { .. } => 0,
        // All changes are enough for any query.
        _ => holder.queue.last_change,
    }
}

/// `is_same_grant`: if the directory of a lookup is held now, it was so when the lookup began.
fn note_answer(holder: &mut Holder, query: &Query, answer: Result<&Answer, &Refusal>, is_same_grant: bool) {
    match (query, answer) {
        (_, Ok(Answer::Attributes(found))) => holder.note_seen(found),
        (Query::Lookup { parent, name }, Err(Refusal::NoSuchName))
            if is_same_grant && holder.usable_for(*parent).is_some() =>
        {
            if let Some(delegation) = &mut holder.delegation {
                delegation.shadow.note_free(*parent, name);
            }
        }
        _ => {}
    }
}
