//! Lets the leader recognize a late request even in an idle cluster.
//!
//! A command that the network has delayed must not take effect long after it was sent: its client may have lost a lock
//! meanwhile. So each request carries the newest time that its client knows. That is a *cluster time*, the time with
//! which the leader stamps each log entry. The leader refuses the request as *late* if that time is too old, or
//! precedes the last moment at which some client lost a lock ([`crate::base::barrier`]).
//!
//! An idle cluster has no new entries, so its time stands still, and no request looks old. The leader then proposes a
//! *tick*, an entry that only advances the cluster time.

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
    /// other time. Without the tick, this could happen:
    ///
    /// 1. The last entry has the time 100 s, and a client sends a request with the `client_time` 100 s.
    /// 2. The network delays the request for a minute. The time of the state is still 100 s.
    /// 3. The request looks recent, and is executed a minute late.
    ///
    /// The leader's own clock has run on, and stamps the tick with 160 s. After the tick, the request is late.
    pub(super) async fn tick_if_late(&self, leader: LeaderId, client_time: ClusterTime) -> Result<(), TryError> {
        // A new leader must set its clock for this term before it reads the clock.
        self.start_clock_once(leader).await?;
        let applied = self.state().cluster_time();
        // `peek` never returns less than `applied`, so the subtraction below cannot overflow.
        let now = self.clock.peek(leader.term, applied, Instant::now());
        // While a session or a file can expire soon, the log gets an entry every `TICK_INTERVAL`, and the time of the
        // state is recent enough. If that time is more than two intervals old, the cluster is idle.
        let is_idle = Duration::from_nanos(now.0 - applied.0) > 2 * TICK_INTERVAL;
        let is_too_old = client_time.0.saturating_add(COMMAND_AGE_NS_MAX) < now.0;
        if is_idle && is_too_old {
            let ticked = self.propose(Request::sessionless(Command::Tick), Bytes::new()).await;
            // The tick's error may say that its outcome is unknown. But the client's command was certainly not
            // proposed, so it gets an error that says so.
            if ticked.is_err() {
                return Err(TryError::NotLeader { leader: None });
            }
        }
        Ok(())
    }
}
