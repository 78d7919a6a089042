//! The [`Reader`], and how it gets a state that is fresh enough for an answer.
//!
//! For a linearizable answer, a node asks the leader for a *read index*, a log index that covers all completed changes,
//! and waits until it has applied that index. A node with a lease needs no read index ([`Replica::leases`]).
//!
//! A borrower may have changes that no node knows yet. If a query needs a borrowed inode, the delegation is a
//! *blocker*. The node recalls the delegation, and then runs the query again.
//!
//! A witness answers only queries that may be stale, and otherwise makes its clients try the next node. It gets no
//! lease, because each change would then have to wait for the witness, which may be the slowest machine.

use crate::delegations::Delegations;
use crate::gate::ReadGate;
use crate::leader::{LeaderCheck, LeaderClient};
use futures_util::FutureExt;
use keelfs_base::bugs::{self, Bug};
use keelfs_base::timing::READ_INDEX_TIME;
use keelfs_fs::{Blocked, LogIndex, Object, SessionId, State};
use keelfs_protocol::{Freshness, TryError, Unavailable};
use keelfs_raft::{LocalAnswer, Replica};
use std::sync::Arc;
use std::time::Instant;

/// Answers queries and reads of files, from the current state or from a view.
pub(crate) struct Reader {
    pub(super) replica: Replica,
    pub(super) leader: Arc<LeaderClient<Replica>>,
    gate: ReadGate,
    pub(crate) delegations: Delegations,
}

#[derive(Clone, Copy)]
pub(crate) struct ReadOptions {
    pub freshness: Freshness,
    /// The session whose delegation does not block the read; 0: none.
    pub borrower: SessionId,
    pub deadline: Instant,
}

enum Evaluation<T> {
    Done(T),
    Blocked(Vec<Blocked>),
}

impl Reader {
    pub(crate) fn new(replica: Replica, leader: Arc<LeaderClient<Replica>>) -> Reader {
        let gate_leader = leader.clone();
        let gate = ReadGate::new(move || {
            let leader = gate_leader.clone();
            async move { leader.read_index(LeaderCheck::UnlessTrusted, Instant::now() + READ_INDEX_TIME).await }.boxed()
        });
        Reader { delegations: Delegations::new(replica.clone(), leader.clone()), replica, leader, gate }
    }

    /// Clients of all releases try another node after this error.
    pub(super) fn must_be_data_node(&self) -> Result<(), TryError> {
        if self.replica.is_witness() { Err(Unavailable::Witness.into()) } else { Ok(()) }
    }

    async fn read_index(&self, freshness: Freshness, deadline: Instant) -> Result<LogIndex, TryError> {
        if freshness == Freshness::Confirmed {
            return self.leader.read_index(LeaderCheck::ByMajority, deadline).await;
        }
        if self.leader.is_leader() {
            // On the leader, openraft combines the requests itself, so the gate would only add waiting.
            self.leader.read_index(LeaderCheck::UnlessTrusted, deadline).await
        } else {
            self.gate.pass(deadline).await
        }
    }

    pub(super) async fn state(&self, freshness: Freshness, deadline: Instant) -> Result<Arc<State>, TryError> {
        self.replica.check_running()?;
        if freshness != Freshness::Nearest && !bugs::is_enabled(Bug::LocalRead) {
            let index = self.read_index(freshness, deadline).await?;
            let is_applied = self.replica.wait_applied(index, deadline).await;
            if !is_applied {
                return Err(Unavailable::Lagging.into());
            }
        }
        Ok(self.replica.state())
    }

    /// Compute a value from a state that is as fresh as requested. Both functions may be called several times.
    ///
    /// The `blockers` are recalled first, unless a stale value is enough. `evaluate` returns the value and its
    /// dependencies, or `None` if these are unknown. The result includes the dependencies only if a client may cache
    /// the value.
    pub(crate) async fn with_state<T>(
        &self,
        ReadOptions { freshness, deadline, .. }: ReadOptions,
        blockers: impl Fn(&State) -> Vec<Blocked>,
        evaluate: impl Fn(&Arc<State>) -> (T, Option<Vec<Object>>),
    ) -> Result<LocalAnswer<T>, TryError> {
        self.replica.check_running()?;
        if freshness != Freshness::Nearest {
            self.must_be_data_node()?;
        }

        let evaluate_unless_blocked = |state: &Arc<State>| {
            let delegations = if freshness == Freshness::Nearest { Vec::new() } else { blockers(state) };
            if !delegations.is_empty() {
                // The list of blockers may be stale, because it never reaches the client. Without dependencies, the
                // recall begins at once.
                return (Evaluation::Blocked(delegations), no_dependencies());
            }
            let (value, dependencies) = evaluate(state);
            (Evaluation::Done(value), dependencies)
        };
        loop {
            // No client may cache an answer that was not given under this node's lease.
            let under_lease = match freshness {
                Freshness::Linearizable => self.replica.leases().answer(deadline, &evaluate_unless_blocked).await,
                Freshness::Nearest | Freshness::Confirmed => None,
            };
            let LocalAnswer { value, dependencies } = match under_lease {
                Some(local) => local,
                None => {
                    let (value, _) = evaluate_unless_blocked(&self.state(freshness, deadline).await?);
                    LocalAnswer { value, dependencies: None }
                }
            };
            match value {
                Evaluation::Done(value) => return Ok(LocalAnswer { value, dependencies }),
                Evaluation::Blocked(delegations) => {
                    Box::pin(self.delegations.recall_all(delegations, deadline)).await?
                }
            }
        }
    }
}

/// For [`Reader::with_state`], if no change can outdate the value. A node with a lease then answers at once.
pub(crate) fn no_dependencies() -> Option<Vec<Object>> {
    Some(Vec::new())
}
