//! What the leader proposes on its own: expiries and ends of sessions that are due, and ticks.
//!
//! The state machine has no clock, so a deadline takes effect only through an entry. For example, a file's deadline is
//! 130 s of cluster time. At its next check after that time, [`run`] proposes `Expire { ino, deadline }`. Every node
//! applies that entry, and removes the file unless the file was renewed meanwhile (`fs/commands/expiry.rs`).
//!
//! Invariants:
//!
//! * This module only proposes. It selects what is due by the cluster time that a proposal would get now, and the
//!   entry's own stamp decides again. So a deadline never takes effect before its cluster time. Usually it takes effect
//!   within one poll interval; a failover or a delegation of the file adds to that.
//! * While there is a deadline, an idle cluster gets ticks: entries that only advance cluster time. A new leader
//!   continues from the last entry, so without ticks each change of leader would extend all deadlines.
//!
//! # Sessions
//!
//! A session has a deadline too, which its client renews with each sign of life.
//!
//! Decision: a session ends only if its client could have renewed it. Without a majority no renewal is committed, while
//! cluster time may continue at a leader that stays. So a session is ended only after entries were committed without a
//! break for [`ALL_RENEWED_TIME`], or for the session's own lifetime if its client has chosen one.
//! Cost: after a break, the locks of a dead mount are held for that much longer.
//!
//! When the session of a mount ends, the mount's programs lose their locks and queued changes. So that session gets
//! courtesy: it lives for [`COURTESY_NS`], unless another client needs what it holds. Cost: files that are deleted
//! meanwhile keep their space, so there is no courtesy on full disks.
//!
//! After a downtime of the whole cluster, cluster time jumps forward (`raft::members::downtime`). Sessions survive
//! that: each client then has the full lifetime of a session to return.
//!
//! Cost: one entry a second in an idle cluster while there is any deadline, unless it is at [rest](super::rest).

use super::rest::Rest;
use crate::fs::{COURTESY_NS, ClusterTime, Command, LogIndex, Refusal, Request, State};
use crate::limits::SESSION_TTL_NS;
use crate::raft::Replica;
use crate::raft::pauses::until_next;
use crate::timing::{ALL_RENEWED_TIME, COMMIT_BREAK_TIME, REST_RENEWAL_INTERVAL, REST_TIME_MAX};
use bytes::Bytes;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// How often the leader checks what is due.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The most proposals in flight. If a full batch was applied, the next check follows without a pause.
pub(super) const BATCH_MAX: usize = 256;
/// The time limit of a batch.
const BATCH_TIMEOUT: Duration = Duration::from_secs(10);

/// What to propose at one check.
#[derive(Debug, PartialEq, Eq)]
enum Due {
    Nothing,
    Tick,
    Commands(Vec<Command>),
}

/// How much longer the lifetime of a session is than [`ALL_RENEWED_TIME`].
const GRACE: Duration = Duration::from_nanos(SESSION_TTL_NS).saturating_sub(ALL_RENEWED_TIME);

/// How long ago, on this node's monotonic clock, the last entry was committed, and for how long entries came without a
/// break.
struct Silence {
    /// Cluster time of the last entry.
    last: ClusterTime,
    /// When this node first saw that time.
    since: Instant,
    /// When the last break ended; after a downtime of the cluster, [`GRACE`] later.
    unbroken: Instant,
}

impl Silence {
    fn begin(now: Instant) -> Silence {
        Silence { last: ClusterTime(0), since: now, unbroken: now }
    }

    fn see(&mut self, last: ClusterTime, now: Instant) {
        if now.saturating_duration_since(self.since) >= COMMIT_BREAK_TIME {
            self.unbroken = self.unbroken.max(now);
        }
        if last != self.last {
            self.see_jump(last, now);
            (self.last, self.since) = (last, now);
        }
    }

    /// If cluster time advanced more than real time since the last entry, the cluster was down in between.
    fn see_jump(&mut self, time: ClusterTime, now: Instant) {
        let passed = Duration::from_nanos(time.0.saturating_sub(self.last.0));
        if passed >= now.saturating_duration_since(self.since) + COMMIT_BREAK_TIME {
            self.unbroken = now + GRACE;
        }
    }

    /// Keep observing while `work` runs: a slow batch is not a break.
    async fn see_during<T>(&mut self, work: impl Future<Output = T>, last: impl Fn() -> ClusterTime) -> T {
        let mut work = pin!(work);
        loop {
            match timeout(POLL_INTERVAL, &mut work).await {
                Ok(done) => return done,
                Err(_) => self.see(last(), Instant::now()),
            }
        }
    }

    fn length(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.since)
    }

    /// Whether every live client had time to renew its session.
    fn has_listened(&self, now: Instant) -> bool {
        self.has_listened_for(ALL_RENEWED_TIME, now)
    }

    fn has_listened_for(&self, time: Duration, now: Instant) -> bool {
        now.saturating_duration_since(self.unbroken) >= time
    }
}

/// While this node leads, propose what is due, until `stop`.
pub async fn run(replica: Replica, stop: CancellationToken) {
    let mut silence = Silence { last: replica.state().cluster_time(), ..Silence::begin(Instant::now()) };
    let mut rest = Rest::default();
    let mut more = false;
    let mut recalled = BTreeSet::new();
    while more || stop.run_until_cancelled(pause(&replica, &mut recalled)).await.is_some() {
        more = false;
        // Cluster time must be read first: the process may be paused between any two of these reads.
        let (time, root, now) = (replica.cluster_time(), replica.state(), Instant::now());
        silence.see(root.cluster_time(), now);
        rest.see(&root, time.map(|_| replica.members_up_to_date()).unwrap_or_default(), now);
        let Some(time) = time else { continue };
        silence.see_jump(time, now);
        let commands = match due(&root, time, &silence, &rest, now, || !replica.are_disks_full()) {
            Due::Nothing => continue,
            Due::Tick => vec![Command::Tick],
            Due::Commands(commands) => commands,
        };
        drop(root);
        let full = commands.len() == BATCH_MAX;
        let proposed =
            silence.see_during(propose(&replica, commands, &mut recalled), || replica.state().cluster_time());
        more = stop.run_until_cancelled(proposed).await == Some(true) && full;
    }
}

/// Wait for the next check, or until a delegation that expiries have recalled has ended: its holder will soon borrow
/// again.
async fn pause(replica: &Replica, recalled: &mut BTreeSet<LogIndex>) {
    let has_ended = |delegation: &LogIndex| replica.state().is_recalled(*delegation).is_none();
    let is_waiting = !recalled.is_empty();
    let one_ended = async {
        let mut applied = replica.applied();
        while recalled.extract_if(.., has_ended).count() == 0 {
            applied.changed().await.ok()?;
        }
        Some(())
    };
    tokio::select! {
        biased;
        () = until_next(POLL_INTERVAL) => {}
        Some(()) = one_ended, if is_waiting => {}
    }
}

fn due(
    root: &State,
    time: ClusterTime,
    silence: &Silence,
    rest: &Rest,
    now: Instant,
    has_space: impl Fn() -> bool,
) -> Due {
    if root.next_deadline().is_none() {
        return Due::Nothing;
    }
    // On full disks, the lifetime of a session that has rested counts from the end of its rest.
    let has_courtesy = |session, renewed| {
        let lifetime = Duration::from_nanos(SESSION_TTL_NS);
        let has_just_rested = rest.rested_until(session, renewed).is_some_and(|until| now < until + lifetime);
        root.deserves_courtesy(session) && (has_just_rested || has_space())
    };
    let may_be_ended = |command: &Command| match command {
        Command::EndSession { session, last_seen } if has_courtesy(*session, *last_seen) => {
            let courtesy = Duration::from_nanos(root.lifetime(*session).unwrap_or(0).max(COURTESY_NS));
            let silent = Duration::from_nanos(time.0.saturating_sub(last_seen.0));
            match rest.rested_until(*session, *last_seen) {
                None => silent >= courtesy && silence.has_listened_for(courtesy, now),
                // The mount may have been cut off just before its next renewal. A rest also looks like a break.
                Some(_) => {
                    silent >= courtesy + REST_RENEWAL_INTERVAL
                        && silence.has_listened_for(courtesy - REST_TIME_MAX, now)
                }
            }
        }
        Command::EndSession { session, .. } => match root.lifetime(*session) {
            Some(ns) => silence.has_listened_for(Duration::from_nanos(ns), now),
            None => silence.has_listened(now),
        },
        _ => true,
    };
    let commands: Vec<Command> = root.due(time).filter(may_be_ended).take(BATCH_MAX).collect();
    match commands.is_empty() {
        false => Due::Commands(commands),
        true if silence.length(now) >= rest.tick_interval(root, time) => Due::Tick,
        true => Due::Nothing,
    }
}

/// Propose these commands, and wait until they are applied, so that the next check does not find them again. Returns
/// whether all of them were applied.
async fn propose(replica: &Replica, commands: Vec<Command>, recalled: &mut BTreeSet<LogIndex>) -> bool {
    let proposals = commands.into_iter().map(|command| replica.propose(Request::sessionless(command), Bytes::new()));
    let Ok(results) = timeout(BATCH_TIMEOUT, join_all(proposals)).await else {
        tracing::debug!("expiries and session ends were not committed within {BATCH_TIMEOUT:?}");
        return false;
    };
    for committed in results.iter().flatten() {
        if let Err(Refusal::Delegated(blocked)) = committed {
            recalled.insert(blocked.delegation);
        }
    }
    let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    errors.iter().for_each(|error| tracing::debug!("an expiry or session end was not committed: {error}"));
    errors.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::{Reply, SessionId, Stamp, Timestamp};
    use crate::timing::TICK_INTERVAL;
    use std::cell::Cell;
    use tokio::time::sleep;

    fn stamp(index: u64, cluster: ClusterTime) -> Stamp {
        Stamp { index: LogIndex(index), cluster, wall: Timestamp { seconds: index as i64, nanos: 0 } }
    }

    #[test]
    fn expired_sessions_are_ended_and_ticks_are_added_when_idle() {
        let (at, mut root, start) = (ClusterTime(5_000_000_000), State::new(), Instant::now());
        let now = start + ALL_RENEWED_TIME;
        let silence = |since| Silence { last: at, since, unbroken: start };
        let (long, short) = (silence(now - TICK_INTERVAL), silence(now));
        assert_eq!(
            due(&root, at, &long, &Rest::default(), now, || true),
            Due::Nothing,
            "without deadlines no entry is needed"
        );
        let open = Request::sessionless(Command::OpenSession { label: "test".into() });
        assert_eq!(root.apply(stamp(3, at), &open, 0), Ok(Reply::Session(SessionId(3))));
        let end = ClusterTime(at.0 + crate::limits::SESSION_TTL_NS);
        let before = ClusterTime(end.0 - 1_000_000_000);
        assert_eq!(
            (
                due(&root, before, &short, &Rest::default(), now, || true),
                due(&root, before, &long, &Rest::default(), now, || true)
            ),
            (Due::Nothing, Due::Tick)
        );
        let (ended, after) = (Command::EndSession { session: SessionId(3), last_seen: at }, ClusterTime(end.0 + 1));
        assert_eq!(due(&root, after, &long, &Rest::default(), now, || true), Due::Commands(vec![ended]));
        let after_break = Silence { unbroken: start + Duration::from_millis(1), ..long };
        assert_eq!(
            due(&root, after, &after_break, &Rest::default(), now, || true),
            Due::Tick,
            "the client may be alive; its renewal was lost"
        );
    }

    /// Holds [D7].
    #[test]
    fn a_silent_holder_lives_for_ten_minutes_unless_the_disks_are_full() {
        use crate::fs::{
            DELEGATION_LIFETIME_NS, FORMAT, Grant, Ino, Name, NewNode, NodeCommand, Queued, QueuedStep, Sequence,
        };
        let session = SessionId(2);
        let in_session = |command| Request { session, sequence: Sequence(1), ..Request::sessionless(command) };
        let name = Name::new(b"file").unwrap();
        let grant = Grant { inodes: vec![Ino(2)], format: FORMAT, lifetime_ns: DELEGATION_LIFETIME_NS, within: None };
        let requests = [
            Request::sessionless(Command::Node(NodeCommand::Raise { format: FORMAT })),
            Request::sessionless(Command::OpenSession { label: "holder".into() }),
            in_session(Command::Make { parent: Ino::ROOT, name, node: NewNode::File, mode: 0o600, umask: 0 }),
            in_session(Command::Queued(Queued { number: 1, step: QueuedStep::Grant(grant) })),
        ];
        let mut root = State::new();
        for (index, request) in (1..).zip(&requests) {
            root.apply(stamp(index, ClusterTime(0)), request, 0).unwrap();
        }
        let silence = Silence::begin(Instant::now());
        let ends = |seconds, has_space| {
            let now = silence.since + Duration::from_secs(seconds);
            matches!(
                due(&root, ClusterTime(seconds * 1_000_000_000), &silence, &Rest::default(), now, || has_space),
                Due::Commands(_)
            )
        };
        assert_eq!([ends(599, true), ends(600, true)], [false, true]);
        assert_eq!([ends(14, false), ends(15, false)], [false, true]);
    }

    /// The seconds at which a leader ticks, and at which it ends the session of a mount that falls silent at second 0.
    /// At `deletion`, another client deletes a file, and the disks are full.
    fn after_silence(deletion: Option<u64>) -> (Vec<u64>, u64) {
        use crate::fs::{FORMAT, Ino, Name, NewNode, NodeCommand, Sequence};
        let name = || Name::new(b"file").unwrap();
        let mut root = State::new();
        let apply = |root: &mut State, second: u64, session, command| {
            let index = root.applied().0 + 1;
            let request =
                Request { session: SessionId(session), sequence: Sequence(index), ..Request::sessionless(command) };
            root.apply(stamp(index, ClusterTime(second * 1_000_000_000)), &request, 0).unwrap();
            index
        };
        apply(&mut root, 0, 0, Command::Node(NodeCommand::Raise { format: FORMAT }));
        let mount = apply(&mut root, 0, 0, Command::OpenSession { label: "mount".into() });
        apply(&mut root, 0, mount, Command::RegisterMount(Default::default()));
        let make = Command::Make { parent: Ino::ROOT, name: name(), node: NewNode::File, mode: 0o600, umask: 0 };
        apply(&mut root, 0, mount, make);
        let start = Instant::now();
        let (mut silence, mut rest, mut ticks) = (Silence::begin(start), Rest::default(), Vec::new());
        for second in 0..1000 {
            let (now, time) = (start + Duration::from_secs(second), ClusterTime(second * 1_000_000_000));
            if deletion == Some(second) {
                let other = apply(&mut root, second, 0, Command::OpenSession { label: "other".into() });
                apply(&mut root, second, other, Command::Unlink { parent: Ino::ROOT, name: name(), expected: None });
                apply(&mut root, second, other, Command::CloseSession);
            }
            rest.see(&root, [1].into(), now);
            match due(&root, time, &silence, &rest, now, || deletion.is_none()) {
                Due::Nothing => {}
                Due::Tick => {
                    apply(&mut root, second, 0, Command::Tick);
                    ticks.push(second);
                }
                Due::Commands(_) => return (ticks, second),
            }
            silence.see(root.cluster_time(), now);
        }
        panic!("the session never ends");
    }

    /// Holds [L6].
    #[test]
    fn a_mount_at_rest_needs_no_ticks_and_its_session_still_ends() {
        let (ticks, end) = after_silence(None);
        assert_eq!(ticks[..3], [1, 150, 151]);
        assert_eq!(end, 720);
        assert_eq!(after_silence(Some(100)).1, 129);
        assert_eq!(after_silence(Some(200)).1, 229);
    }

    #[test]
    fn after_a_break_clients_have_time_to_renew() {
        let start = Instant::now();
        let mut silence = Silence::begin(start);
        let mut see = |tick: u64, at: Duration| {
            silence.see(ClusterTime(tick), start + at);
            silence.has_listened(start + at)
        };
        let seconds = |s| Duration::from_secs(s);
        (0..20).for_each(|s| assert!(!see(s, seconds(s))));
        assert!(see(20, seconds(20)), "no break so far");
        assert!(see(20, seconds(24)), "an election is not a break");
        assert!(!see(21, seconds(60)), "a break is noticed when it is over");
        assert!(!see(22, seconds(61)) && !see(22, seconds(70)) && !see(23, seconds(71)), "another break");
        (24..43).for_each(|s| assert!(!see(s, seconds(s + 48))));
        assert!(see(43, seconds(91)));
    }

    #[test]
    fn after_a_jump_of_cluster_time_each_client_has_the_full_lifetime_to_return() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let mut silence = Silence::begin(start);
        let mut see = |stamped: u32, at: u32| {
            silence.see(ClusterTime((second * stamped).as_nanos() as u64), start + second * at);
            silence.has_listened(start + second * at)
        };
        (0..25).for_each(|s| _ = see(s, s));
        assert!(see(25, 25));
        let session = (SESSION_TTL_NS / 1_000_000_000) as u32;
        (0..session).for_each(|s| assert!(!see(3600 + s, 26 + s), "{s} s after an hour without a cluster"));
        assert!(see(3600 + session, 26 + session));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_batch_is_not_a_break() {
        let (mut silence, stamps) = (Silence::begin(Instant::now()), Cell::new(0));
        let last = || ClusterTime(stamps.replace(stamps.get() + 1));
        silence.see_during(sleep(ALL_RENEWED_TIME), last).await;
        silence.see(last(), Instant::now());
        assert!(silence.has_listened(Instant::now()));
    }

    #[test]
    fn each_new_stamp_ends_the_silence() {
        let start = Instant::now();
        let mut silence = Silence::begin(start);
        silence.see(ClusterTime(0), start + TICK_INTERVAL);
        assert_eq!(silence.length(start + TICK_INTERVAL), TICK_INTERVAL);
        silence.see(ClusterTime(1), start + TICK_INTERVAL);
        assert_eq!(silence.length(start + TICK_INTERVAL), Duration::ZERO);
    }
}
