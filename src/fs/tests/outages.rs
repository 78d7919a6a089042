//! The sessions of mounts that are silent, and what mounts report of their programs.

use super::*;
use keelfs_base::limits::{ENDED_SESSIONS_MAX, INCIDENTS_MAX, REPORTED_PROGRAMS_MAX, SESSION_TTL_NS};

const RANGE: LockRange = LockRange { start: 0, end: 9 };
const OWNER: LockOwner = LockOwner::Posix(1);

fn lock(ino: Ino, wait: bool) -> Command {
    Command::Lock { ino, owner: OWNER, range: RANGE, mode: LockMode::Exclusive, pid: 1, wait }
}

pub(super) fn report(fenced: usize, restarted: usize) -> Command {
    let programs = |count, harm| (0..count).map(|number| HitProgram { name: format!("p{number}"), harm }).collect();
    Command::ReportPrograms {
        fenced: programs(fenced, Harm::LostLock),
        restarted: programs(restarted, Harm::DeadMount),
    }
}

impl TestFs {
    fn with_outages() -> TestFs {
        let mut fs = TestFs::with_oldest_format();
        fs.propose(Command::Node(NodeCommand::Raise { format: OUTAGES_FORMAT })).unwrap();
        fs
    }

    /// Open the session of a mount, and use it for the next commands.
    fn begin_mount(&mut self) -> SessionId {
        self.propose(Command::OpenSession { label: "mount".into() }).unwrap();
        self.session = SessionId(self.state.applied().0);
        self.run(Command::RegisterMount(MountProfile::default())).unwrap();
        self.session
    }

    fn pass_lifetime(&mut self) {
        self.now += SESSION_TTL_NS;
        self.propose(Command::Tick).unwrap();
    }

    fn end_overdue(&mut self, session: SessionId) {
        let last_seen = self.state.sessions.get(&session).unwrap().last_seen;
        self.propose(Command::EndSession { session, last_seen }).unwrap();
        assert!(!self.state.session_exists(session));
    }
}

/// Holds [L6].
#[test]
fn a_silent_mount_keeps_its_lock_until_somebody_wants_the_lock() {
    let mut fs = TestFs::with_outages();
    let (other, ino, unrelated) = (fs.session, fs.file("lock"), fs.file("unrelated"));
    let silent = fs.begin_mount();
    fs.run(lock(ino, false)).unwrap();
    fs.session = other;
    assert_eq!(fs.run(lock(ino, false)), Err(Refusal::LockConflict), "the mount is not overdue yet");
    fs.pass_lifetime();
    fs.run(lock(unrelated, false)).unwrap();
    assert!(fs.state.deserves_courtesy(silent));
    assert!(!fs.state.deserves_courtesy(other), "it is no mount");

    let test = Query::TestLock { ino, session: other, owner: OWNER, range: RANGE, mode: LockMode::Shared };
    let blocked = fs.state.blocks(&test, SessionId(0)).unwrap();
    let (mut testing, mut trying, mut waiting) = (fs.clone(), fs.clone(), fs.clone());
    testing.propose(Command::Recall(blocked)).unwrap();
    assert_eq!(trying.run(lock(ino, false)), Err(Refusal::Delegated(blocked)));
    assert_eq!(waiting.run(lock(ino, true)), Ok(Reply::Waiting));
    assert_eq!([&testing, &trying, &waiting].map(|fs| fs.state.deserves_courtesy(silent)), [false; 3]);

    // The wait for the mount ends with its session, or when the mount returns.
    assert_eq!(trying.state.is_recalled(blocked.delegation), Some(true));
    trying.end_overdue(silent);
    testing.session = silent;
    testing.run(Command::KeepAlive { closed: Vec::new() }).unwrap();
    assert_eq!([&testing, &trying].map(|fs| fs.state.is_recalled(blocked.delegation)), [None; 2]);
    assert!(testing.state.deserves_courtesy(silent));
    assert!(trying.run(lock(ino, false)).is_ok());
}

/// Holds [D4].
#[test]
fn a_mount_learns_after_the_expiry_of_its_session_what_was_executed() {
    let mut fs = TestFs::with_outages();
    let ino = fs.file("log");
    let mount = fs.begin_mount();
    let numbered = |sequence, command| request(mount, sequence, 100, USER, command);
    let append = Command::Append { ino, length: 3 };
    let executed = fs.apply(&numbered(100, append.clone()), 3);
    fs.apply(&numbered(101, lock(ino, false)), 0).unwrap();
    fs.pass_lifetime();
    fs.end_overdue(mount);

    assert_eq!(fs.apply(&numbered(100, append.clone()), 3), executed);
    assert_eq!(fs.apply(&numbered(101, lock(ino, false)), 0), Err(Refusal::SessionEndedBefore), "the lock has ended");
    assert_eq!(fs.apply(&numbered(102, append.clone()), 3), Err(Refusal::SessionEndedBefore));
    assert_eq!(fs.apply(&numbered(99, append.clone()), 3), Err(Refusal::SessionEnded), "that reply is deleted");
    assert_eq!(fs.stat(ino).size, 3);

    for _ in 0..ENDED_SESSIONS_MAX {
        let later = fs.begin_mount();
        fs.pass_lifetime();
        fs.end_overdue(later);
    }
    assert_eq!(fs.apply(&numbered(100, append), 3), Err(Refusal::SessionEnded), "the session is forgotten");
}

#[test]
fn fenced_programs_last_as_long_as_their_mount_reports_them_and_restarts_last_longer() {
    let mut fs = TestFs::with_outages();
    let counts = |fs: &TestFs| {
        [false, true].map(|kind| fs.state.incidents().filter(|incident| incident.is_restarted == kind).count())
    };
    let first = fs.begin_mount();
    fs.run(report(2, 1)).unwrap();
    fs.run(report(1, 1)).unwrap();
    assert_eq!(counts(&fs), [1, 2]);
    assert_eq!(fs.run(report(REPORTED_PROGRAMS_MAX + 1, 0)), Err(Refusal::Invalid));

    fs.begin_mount();
    for _ in 0..=INCIDENTS_MAX / REPORTED_PROGRAMS_MAX {
        fs.run(report(0, REPORTED_PROGRAMS_MAX)).unwrap();
    }
    assert_eq!(counts(&fs), [1, INCIDENTS_MAX - 1], "the restarts of others displace no fenced program");
    fs.pass_lifetime();
    assert_eq!(counts(&fs), [0, INCIDENTS_MAX - 1]);
    fs.end_overdue(first);
}
