//! Lets the leader recognize a [late](crate::base::barrier) request even in an idle cluster.

use crate::base::types::LeaderId;
use crate::replica::Replica;
use bytes::Bytes;
use keelfs_base::timing::{COMMAND_AGE_NS_MAX, TICK_INTERVAL};
use keelfs_fs::{ClusterTime, Command, Request};
use keelfs_protocol::TryError;
use std::time::{Duration, Instant};

impl Replica {
    /// If the cluster is idle and `client_time` is too old, propose a tick, so that the request is found to be late.
    ///
    /// The check for lateness compares `client_time` with the time of the last applied entry, because clients learn no
    /// other time. In an idle cluster that time stands still, so a request that the network has delayed for a minute
    /// would look recent.
    pub(super) async fn tick_if_late(&self, leader: LeaderId, client_time: ClusterTime) -> Result<(), TryError> {
        self.start_clock_once(leader).await?;
        let applied = self.state().cluster_time();
        // `peek` never returns less than `applied`, so the subtraction below cannot overflow.
        let now = self.clock.peek(leader.term, applied, Instant::now());
        // While a session or a file can expire soon, the log gets an entry every `TICK_INTERVAL`.
        let is_idle = Duration::from_nanos(now.0 - applied.0) > 2 * TICK_INTERVAL;
        let is_too_old = client_time.0.saturating_add(COMMAND_AGE_NS_MAX) < now.0;
        if is_idle && is_too_old {
            let ticked = self.propose(Request::sessionless(Command::Tick), Bytes::new()).await;
            // The tick's outcome may be unknown, but the client's command was certainly not proposed.
            if ticked.is_err() {
                return Err(TryError::NotLeader { leader: None });
            }
        }
        Ok(())
    }
}
