//! Requests that wait until something changes: a session's waiting lock requests, or the files below a path.
//!
//! A node cannot call its clients. So a client says what it has seen, and the node responds when there is something
//! newer, or when the time is up.

use super::parts::{Server, respond};
use super::waiting::{UNKNOWN_DEPENDENCIES, no_blockers};
use crate::reading::no_dependencies;
use keelfs_fs::State;
use keelfs_protocol::*;
use std::sync::Arc;
use std::time::Instant;
use tokio::time::timeout_at;

impl Server {
    pub(super) async fn await_locks(&self, AwaitLocks { session, seen, count_max, wait_ms }: AwaitLocks) -> Response {
        let replica = &self.inner.replica;
        let until = deadline(wait_ms);
        let mut applied = replica.applied();
        loop {
            let state = replica.state();
            let hash_of_all_locks = state.locks_hash();
            let (waits, hash) = state.lock_waits(session, count_max.into());
            drop(state);
            if hash != seen || Instant::now() >= until {
                return respond::<AwaitLocks>(Ok((waits, hash)));
            }

            // The session's list can change only if the hash of all locks does, so it is not built after each entry.
            let any_lock_changed = async {
                while applied.changed().await.is_ok() {
                    if replica.state().locks_hash() != hash_of_all_locks {
                        break;
                    }
                }
            };
            let has_timed_out = timeout_at(until.into(), any_lock_changed).await.is_err();
            if has_timed_out {
                return respond::<AwaitLocks>(Ok((waits, hash)));
            }
        }
    }

    /// A client that begins to watch has no `after`, and only gets the index at which to begin.
    pub(super) async fn await_events(&self, request: AwaitEvents) -> Result<Result<Events, Gap>, TryError> {
        let AwaitEvents { path, after, except, wait_ms } = request;
        let wait_until = deadline(wait_ms / 2);

        // Begin with a linearizable read of the applied index, for two reasons:
        //
        // * The read fails on a node that is cut off, so the watcher moves to another node.
        // * A node that serves reads keeps its lease, and so learns of each commit at once.
        let applied_index = |state: &Arc<State>| {
            let has_reached_after = after.is_some_and(|after| after <= state.applied());
            let dependencies = if has_reached_after {
                // This index is new enough, because the watcher waits for the later entries anyway.
                no_dependencies()
            } else {
                // The index must cover all completed changes, or a valid `after` could seem to lie in the future.
                UNKNOWN_DEPENDENCIES
            };
            (state.applied(), dependencies)
        };
        let newest = self.with_state(Freshness::Linearizable, deadline(wait_ms), no_blockers, applied_index).await?;

        Ok(match after {
            None => Ok(Events { events: Vec::new(), through: newest }),
            Some(after) if after > newest => Err(Gap::Future { newest }),
            Some(after) => self.inner.replica.history().wait(&path, after, except, wait_until).await,
        })
    }
}
