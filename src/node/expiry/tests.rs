//! What the leader proposes for sessions that have fallen silent.

use super::*;
use keelfs_base::timing::{ALL_RENEWED_TIME, TICK_INTERVAL};
use keelfs_fs::{Reply, SessionId, Stamp, Timestamp};

fn stamp(index: u64, cluster: ClusterTime) -> Stamp {
    Stamp { index: LogIndex(index), cluster, wall: Timestamp { seconds: index as i64, nanos: 0 } }
}

#[test]
fn expired_sessions_are_ended_and_ticks_are_added_when_idle() {
    let (at, mut state, start) = (ClusterTime(5_000_000_000), State::new(), Instant::now());
    let now = start + ALL_RENEWED_TIME;
    let commits = |last_seen_at| Commits { last_stamp: at, last_seen_at, steady_since: start };
    let (long, short) = (commits(now - TICK_INTERVAL), commits(now));
    assert_eq!(
        due(&state, at, &long, &IdleSessions::default(), now, || true),
        Due::Nothing,
        "without deadlines no entry is needed"
    );
    let open = Request::sessionless(Command::OpenSession { label: "test".into() });
    assert_eq!(state.apply(stamp(3, at), &open, 0), Ok(Reply::Session(SessionId(3))));
    let end = ClusterTime(at.0 + keelfs_base::limits::SESSION_TTL_NS);
    let before = ClusterTime(end.0 - 1_000_000_000);
    assert_eq!(
        (
            due(&state, before, &short, &IdleSessions::default(), now, || true),
            due(&state, before, &long, &IdleSessions::default(), now, || true)
        ),
        (Due::Nothing, Due::Tick)
    );
    let (ended, after) = (Command::EndSession { session: SessionId(3), last_seen: at }, ClusterTime(end.0 + 1));
    assert_eq!(due(&state, after, &long, &IdleSessions::default(), now, || true), Due::Commands(vec![ended]));
    let after_break = Commits { steady_since: start + Duration::from_millis(1), ..long };
    assert_eq!(
        due(&state, after, &after_break, &IdleSessions::default(), now, || true),
        Due::Tick,
        "the client may be alive; its renewal was lost"
    );
}

/// Holds [D7].
#[test]
fn a_silent_holder_lives_for_ten_minutes_unless_the_disks_are_full() {
    use keelfs_fs::{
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
    let mut state = State::new();
    for (index, request) in (1..).zip(&requests) {
        state.apply(stamp(index, ClusterTime(0)), request, 0).unwrap();
    }
    let commits = Commits::new(Instant::now());
    let ends = |seconds, has_space| {
        let now = commits.last_seen_at + Duration::from_secs(seconds);
        matches!(
            due(&state, ClusterTime(seconds * 1_000_000_000), &commits, &IdleSessions::default(), now, || has_space),
            Due::Commands(_)
        )
    };
    assert_eq!([ends(599, true), ends(600, true)], [false, true]);
    assert_eq!([ends(14, false), ends(15, false)], [false, true]);
}

/// The seconds at which a leader ticks, and at which it ends the session of a mount that falls silent at second 0.
/// At `deletion`, another client deletes a file, and the disks are full.
fn after_silence(deletion: Option<u64>) -> (Vec<u64>, u64) {
    use keelfs_fs::{FORMAT, Ino, Name, NewNode, NodeCommand, Sequence};
    let name = || Name::new(b"file").unwrap();
    let mut state = State::new();
    let apply = |state: &mut State, second: u64, session, command| {
        let index = state.applied().0 + 1;
        let request =
            Request { session: SessionId(session), sequence: Sequence(index), ..Request::sessionless(command) };
        state.apply(stamp(index, ClusterTime(second * 1_000_000_000)), &request, 0).unwrap();
        index
    };
    apply(&mut state, 0, 0, Command::Node(NodeCommand::Raise { format: FORMAT }));
    let mount = apply(&mut state, 0, 0, Command::OpenSession { label: "mount".into() });
    apply(&mut state, 0, mount, Command::RegisterMount(Default::default()));
    let make = Command::Make { parent: Ino::ROOT, name: name(), node: NewNode::File, mode: 0o600, umask: 0 };
    apply(&mut state, 0, mount, make);
    let start = Instant::now();
    let mut commits = Commits::new(start);
    let mut idle = IdleSessions::default();
    let mut ticks = Vec::new();
    for second in 0..1000 {
        let (now, time) = (start + Duration::from_secs(second), ClusterTime(second * 1_000_000_000));
        if deletion == Some(second) {
            let other = apply(&mut state, second, 0, Command::OpenSession { label: "other".into() });
            apply(&mut state, second, other, Command::Unlink { parent: Ino::ROOT, name: name(), expected: None });
            apply(&mut state, second, other, Command::CloseSession);
        }
        idle.observe(&state, [1].into(), now);
        match due(&state, time, &commits, &idle, now, || deletion.is_none()) {
            Due::Nothing => {}
            Due::Tick => {
                apply(&mut state, second, 0, Command::Tick);
                ticks.push(second);
            }
            Due::Commands(_) => return (ticks, second),
        }
        commits.observe(state.cluster_time(), now);
    }
    panic!("the session never ends");
}

/// Holds [L6].
#[test]
fn an_idle_mount_needs_no_ticks_and_its_session_still_ends() {
    let (ticks, end) = after_silence(None);
    assert_eq!(ticks[..3], [1, 150, 151]);
    assert_eq!(end, 720);
    assert_eq!(after_silence(Some(100)).1, 129);
    assert_eq!(after_silence(Some(200)).1, 229);
}
