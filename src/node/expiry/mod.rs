//! The leader's task that makes deadlines take effect: it has expired files removed, and expired sessions ended.
//!
//! The state machine has no clock, so a deadline takes effect only through an entry. Deadlines are in *cluster time*,
//! which the leader stamps on each command. For example, a file's deadline is 130 s. At its next check after that time,
//! [`run`] proposes `Expire { ino, deadline }`. Every node applies that entry, and removes the file unless the file was
//! renewed meanwhile (`fs/commands/expiry.rs`).
//!
//! A session has a deadline too, which its client renews. But a live client may have been unable to renew it, because
//! the cluster has committed nothing for a while. An *idle* mount, whose session holds nothing, even renews seldom on
//! purpose. So each check also records when entries were committed (`Commits`), and which sessions were idle
//! (`IdleSessions`). These records decide whether a session may end. They also decide when the next *tick* is due, an
//! entry that only advances the cluster time.
//!
//! Invariants:
//!
//! * This module only proposes. It selects what is due by the cluster time that a proposal would get now, and the
//!   entry's own stamp decides again. So a deadline never takes effect before its cluster time. Usually it takes effect
//!   within one poll interval; a failover or a delegation of the file adds to that.
//! * While there is a deadline, a cluster without changes gets ticks. A new leader continues from the last entry, so
//!   without ticks each change of leader would extend all deadlines.
//! * An inode cannot expire while it is delegated to a mount. The `Expire` is then refused, and the cluster *recalls*
//!   the delegation: it asks the mount to return it. [`run`] proposes the expiry again when the delegation has ended.
//!
//! Cost: one tick a second while there is any deadline. An idle cluster needs fewer.
//!
//! | file | question |
//! |---|---|
//! | `sessions` | may a session end whose deadline has passed? |
//! | `commits` | when was the last entry committed, and since when have entries come without a break? |
//! | `idle` | how soon is the next tick needed? |

mod commits;
mod idle;
mod sessions;
#[cfg(test)]
mod tests;

pub(super) use commits::POLL_INTERVAL;

use bytes::Bytes;
use commits::Commits;
use futures_util::future::join_all;
use idle::IdleSessions;
use keelfs_fs::{ClusterTime, Command, LogIndex, Refusal, Request, State};
use keelfs_raft::Replica;
use keelfs_raft::pauses::until_next;
use sessions::SessionCheck;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// The most proposals in flight. If a full batch was applied, the next check follows without a pause.
pub(super) const BATCH_MAX: usize = 256;
const BATCH_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, PartialEq, Eq)]
enum Due {
    Nothing,
    Tick,
    Commands(Vec<Command>),
}

/// While this node leads, propose what is due, until `stop`.
pub async fn run(replica: Replica, stop: CancellationToken) {
    let last_stamp = || replica.state().cluster_time();
    let mut commits = Commits { last_stamp: last_stamp(), ..Commits::new(Instant::now()) };
    let mut idle = IdleSessions::default();
    // The delegations that have blocked an expiry, and that the cluster is recalling for it.
    let mut recalled = BTreeSet::new();
    let mut may_be_more_due = false;
    loop {
        if !may_be_more_due {
            let Some(()) = stop.run_until_cancelled(pause(&replica, &mut recalled)).await else { return };
        }
        may_be_more_due = false;

        // `leaders_time` must be read first, because the process may be suspended between any two of these reads. If
        // `state` were older than `leaders_time`, a deadline that was renewed meanwhile would seem to have passed. If
        // `now` were older, the cluster time would seem to have jumped.
        let leaders_time = replica.cluster_time();
        let state = replica.state();
        let now = Instant::now();

        // Followers observe the commits and the idle sessions too, because they may become the leader.
        commits.observe(state.cluster_time(), now);
        let Some(time) = leaders_time else {
            idle.observe(&state, BTreeSet::new(), now);
            continue;
        };
        idle.observe(&state, replica.members_up_to_date(), now);
        // After a downtime, the deadlines of sessions may have passed before any entry shows the jump of the cluster
        // time. `commits` must learn of the jump now, so that the clients get time to return before `due` ends their
        // sessions.
        commits.detect_downtime(time, now);

        let commands = match due(&state, time, &commits, &idle, now, || !replica.are_disks_full()) {
            Due::Nothing => continue,
            Due::Tick => vec![Command::Tick],
            Due::Commands(commands) => commands,
        };
        drop(state);

        let is_full_batch = commands.len() == BATCH_MAX;
        let proposing = commits.observe_during(propose(&replica, commands, &mut recalled), last_stamp);
        let are_all_applied = stop.run_until_cancelled(proposing).await == Some(true);
        may_be_more_due = is_full_batch && are_all_applied;
    }
}

/// Wait for the next check, or only until one of the `recalled` delegations has ended. The borrower will soon ask for a
/// new one, so the expiry must be proposed before that.
async fn pause(replica: &Replica, recalled: &mut BTreeSet<LogIndex>) {
    let has_recalled = !recalled.is_empty();
    tokio::select! {
        biased;
        () = until_next(POLL_INTERVAL) => {}
        Some(()) = until_one_has_ended(replica, recalled), if has_recalled => {}
    }
}

/// Wait until at least one of these delegations has ended, and remove those that have. `None`: the replica has stopped.
async fn until_one_has_ended(replica: &Replica, delegations: &mut BTreeSet<LogIndex>) -> Option<()> {
    let mut applied = replica.applied();
    loop {
        let count_before = delegations.len();
        let still_exists = |delegation: &LogIndex| replica.state().is_recalled(*delegation).is_some();
        delegations.retain(still_exists);
        if delegations.len() < count_before {
            return Some(());
        }
        applied.changed().await.ok()?;
    }
}

/// What to propose at the cluster time `time`.
fn due(
    state: &State,
    time: ClusterTime,
    commits: &Commits,
    idle: &IdleSessions,
    now: Instant,
    has_space: impl Fn() -> bool,
) -> Due {
    // Ticks serve only deadlines.
    if state.next_deadline().is_none() {
        return Due::Nothing;
    }
    let sessions = SessionCheck { state, time, now, commits, idle, has_space: &has_space };
    let may_propose = |command: &Command| match command {
        Command::EndSession { session, last_seen } => sessions.may_end(*session, *last_seen),
        _ => true,
    };
    let commands: Vec<Command> = state.due(time).filter(may_propose).take(BATCH_MAX).collect();
    if !commands.is_empty() {
        Due::Commands(commands)
    } else if commits.time_since_last(now) >= idle.tick_interval(state, time) {
        Due::Tick
    } else {
        Due::Nothing
    }
}

/// Propose these commands, and wait until they are applied, so that the next check does not find them again. Returns
/// whether all of them were applied; a refused command counts as applied. If a delegation was the reason for a refusal,
/// it is added to `recalled`.
async fn propose(replica: &Replica, commands: Vec<Command>, recalled: &mut BTreeSet<LogIndex>) -> bool {
    let proposals = commands.into_iter().map(|command| replica.propose(Request::sessionless(command), Bytes::new()));
    let Ok(results) = timeout(BATCH_TIMEOUT, join_all(proposals)).await else {
        tracing::debug!("expiries and session ends were not committed within {BATCH_TIMEOUT:?}");
        return false;
    };
    let mut are_all_applied = true;
    for result in results {
        match result {
            Ok(Err(Refusal::Delegated(blocked))) => {
                recalled.insert(blocked.delegation);
            }
            Ok(_) => {}
            Err(error) => {
                tracing::debug!("an expiry or session end was not committed: {error}");
                are_all_applied = false;
            }
        }
    }
    are_all_applied
}
