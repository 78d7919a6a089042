//! Answers to queries, and to the request for the free space.

use super::reader::{ReadOptions, Reader};
use keelfs_fs::{Answer, Ino, Query, Refusal, State};
use keelfs_protocol::{Capacity, Freshness, LeasedAnswer, TryError};
use keelfs_raft::{LocalAnswer, compute};
use std::sync::Arc;
use std::time::Instant;

impl Reader {
    pub(crate) async fn query(&self, query: &Query, options: ReadOptions) -> Result<LeasedAnswer, TryError> {
        // `with_state` would ask for a lease, which makes each change wait for this node. But the query for `statfs`
        // depends on all files, so a lease cannot answer it. `Nearest` never asks for a lease.
        if matches!(query, Query::Space { .. }) && options.freshness != Freshness::Nearest {
            self.must_be_data_node()?;
            let state = self.state(options.freshness, options.deadline).await?;
            return Ok(LeasedAnswer { answer: answer(&state, query), dependencies: None, without_xattrs: Vec::new() });
        }

        let blockers = |state: &State| state.blockers(query, options.borrower);
        let evaluate = |state: &Arc<State>| {
            let answer = self.answer_with_log(state, query);
            let dependencies = state.dependencies(query, &answer);
            let without_xattrs = inodes(&answer).filter(|ino| state.has_no_xattrs(*ino)).collect();
            ((answer, without_xattrs), dependencies)
        };
        let LocalAnswer { value, dependencies } = self.with_state(options, blockers, evaluate).await?;
        let (answer, without_xattrs) = value;
        Ok(LeasedAnswer { answer, dependencies, without_xattrs })
    }

    /// The sizes of snapshots depend on the lengths of the bodies, which only the log knows.
    fn answer_with_log(&self, state: &State, query: &Query) -> Result<Answer, Refusal> {
        match query {
            Query::SnapshotSizes => {
                let sizes = compute(|| state.snapshot_sizes_with(&|index| self.replica.body_length(index)));
                Ok(Answer::SnapshotSizes(sizes))
            }
            _ => answer(state, query),
        }
    }

    /// The free bytes are those that a majority's disks have space for, which only the leader knows. Without a
    /// majority, a node reports the free space of its own disk.
    ///
    /// The total is not the size of a disk, but the free bytes plus the bytes of this node's log.
    pub(crate) async fn capacity(&self, deadline: Instant) -> Capacity {
        let free_bytes = match self.leader.writable_bytes(deadline).await {
            Some(bytes) => bytes,
            None => self.replica.free_bytes(),
        };
        Capacity { total_bytes: free_bytes.saturating_add(self.replica.status().log_bytes), free_bytes }
    }
}

pub(super) fn answer(state: &State, query: &Query) -> Result<Answer, Refusal> {
    if query.may_take_long() { compute(|| state.answer(query)) } else { state.answer(query) }
}

/// The inodes whose attributes an answer contains.
fn inodes(answer: &Result<Answer, Refusal>) -> impl Iterator<Item = Ino> {
    let (single, listed) = match answer {
        Ok(Answer::Attributes(attributes)) => (Some(attributes.ino), &[][..]),
        Ok(Answer::Directory { entries, .. }) => (None, &entries[..]),
        _ => (None, &[][..]),
    };
    single.into_iter().chain(listed.iter().map(|entry| entry.attributes.ino))
}
