//! How files and sessions end: expiry, orphans, ephemeral files, and the end of a session.

use super::*;
use keelfs_base::limits::SESSION_TTL_NS;

fn expire_after(ino: Ino, seconds: u64) -> Command {
    Command::SetExpiry { ino, expiry: ExpiryChange::After { ns: seconds * SECOND } }
}

#[test]
fn nothing_expires_early_and_renewed_files_remain() {
    let mut fs = TestFs::new();
    let file = fs.file("f");
    fs.run(expire_after(file, 10)).unwrap();
    let deadline = fs.state.next_deadline().unwrap();
    assert_eq!(fs.due(ClusterTime(deadline.0 - 1)), []);
    let expire = Command::Expire { ino: file, deadline };
    assert_eq!(fs.due(deadline), std::slice::from_ref(&expire));
    fs.propose(expire.clone()).unwrap();
    assert!(fs.at("f").is_ok(), "proposed before the deadline");
    fs.now = deadline.0;
    fs.run(expire_after(file, 10)).unwrap();
    fs.propose(expire).unwrap();
    assert!(fs.at("f").is_ok(), "renewed while the removal was pending");
    fs.expire_until(fs.now + 10 * SECOND);
    assert_eq!(fs.at("f"), Err(Refusal::NoSuchName));
}

/// The wall clock of one leader is an hour ahead, for one entry. Before format 13, times of changes stay ahead. But
/// deadlines set as wall times are converted by the clocks of later leaders.
#[test]
fn a_wrong_wall_clock_does_not_shorten_deadlines_set_after_it() {
    let mut fs = TestFs::with_oldest_format();
    let file = fs.file("f");
    let mut ahead = fs.stamp();
    ahead.wall.seconds += 3600;
    fs.state.apply(ahead, &request(SessionId(0), 0, 0, USER, Command::Tick), 0).unwrap();
    fs.run(Command::SetExpiry { ino: file, expiry: ExpiryChange::At { unix_seconds: 1_000_600 } }).unwrap();
    assert_eq!(fs.xattr(file, "user.keelfs.ttl"), Ok("600".into()));
    assert_eq!(fs.xattr(file, "user.keelfs.expires"), Ok("1000600".into()));
    assert!(fs.stat(file).ctime >= ahead.wall, "ctime never falls");
    fs.expire_until(599 * SECOND);
    assert!(fs.at("f").is_ok());
    fs.expire_until(600 * SECOND);
    assert_eq!(fs.at("f"), Err(Refusal::NoSuchName));
}

/// Found by chaos (torn, seed 1005): the renewal of an expired file succeeded if the client had looked it up before.
#[test]
fn an_expired_file_can_be_neither_renewed_nor_replaced() {
    let mut fs = TestFs::new();
    let file = fs.file("f");
    fs.run(expire_after(file, 1)).unwrap();
    fs.expire_until(fs.now + SECOND);
    assert_eq!(fs.run(expire_after(file, 1)), Err(Refusal::NoSuchInode));
    let ephemeral = |ephemeral| Command::SetEphemeral { ino: file, ephemeral };
    assert_eq!(fs.run(ephemeral(true)), Err(Refusal::NoSuchInode));
    assert_eq!(fs.run(ephemeral(false)), Ok(Reply::Done));
    let version = fs.stat(file).version;
    let cas = Command::Replace { ino: file, expected: version, expiry: ExpiryChange::Keep, length: 0 };
    assert_eq!(fs.run(cas), Err(Refusal::NoSuchInode), "it exists only for processes that have it open");
}

#[test]
fn all_names_of_a_file_expire_together() {
    let mut fs = TestFs::new();
    let directory = fs.directory("d");
    let file = fs.file("f");
    fs.run(expire_after(file, 1)).unwrap();
    attributes(fs.run(Command::Link { ino: file, parent: Ino::ROOT, name: name("g") }));
    fs.rename((Ino::ROOT, "g"), (directory, "g"), RenameMode::Replace).unwrap();
    fs.expire_until(fs.now + SECOND);
    assert_eq!((fs.names(Ino::ROOT).len(), fs.names(directory).len()), (1, 0));
    assert_eq!(fs.stat(directory).version.0, fs.index);
}

#[test]
fn a_directory_expires_once_it_is_empty() {
    let mut fs = TestFs::new();
    let directory = fs.directory("d");
    fs.make_in(directory, "f", NewNode::File);
    fs.run(expire_after(directory, 1)).unwrap();
    assert_eq!(fs.due(ClusterTime(u64::MAX)).len(), 1, "only the end of the session, not the expiry of the directory");
    fs.now += 2 * SECOND;
    fs.run(Command::Unlink { parent: directory, name: name("f"), expected: None }).unwrap();
    fs.expire_until(fs.now);
    assert_eq!(fs.at("d"), Err(Refusal::NoSuchName));
}

#[test]
fn a_default_ttl_applies_only_to_new_files() {
    let mut fs = TestFs::new();
    let directory = fs.directory("d");
    let older = fs.make_in(directory, "older", NewNode::File);
    fs.run(Command::SetDefaultTtl { ino: directory, ttl_ns: Some(5 * SECOND) }).unwrap();
    let made = fs.make_in(directory, "made", NewNode::File);
    let put = |at: &str, expiry| {
        let (parent, name, expected) = (directory, name(at), Expected::Anything);
        Command::Put { parent, name, expected, expiry, mode: 0o644, length: 1 }
    };
    let plain = attributes(fs.run(put("plain", ExpiryChange::Clear))).ino;
    let own = attributes(fs.run(put("own", ExpiryChange::After { ns: 9 * SECOND }))).ino;
    let ttl = |fs: &TestFs, ino| fs.xattr(ino, "user.keelfs.ttl");
    assert_eq!(ttl(&fs, older), Err(Refusal::NoSuchXattr));
    assert_eq!([made, plain, own].map(|ino| ttl(&fs, ino).unwrap()), ["5", "5", "9"]);
    fs.write(made, 0, 1);
    assert!(ttl(&fs, made).is_ok(), "a plain write keeps the deadline");
    attributes(fs.run(put("made", ExpiryChange::Clear)));
    assert_eq!(ttl(&fs, made), Err(Refusal::NoSuchXattr));
}

#[test]
fn an_open_file_outlives_its_name() {
    let mut fs = TestFs::new();
    let file = fs.file("f");
    let written = fs.write(file, 0, 100).version;
    let (xattr, value) = (Bytes::from_static(b"user.a"), Bytes::from_static(b"b"));
    fs.run(Command::SetXattr { ino: file, name: xattr, value, mode: XattrMode::Any }).unwrap();
    let (owner, range) = (LockOwner::Posix(1), LockRange { start: 0, end: 0 });
    fs.run(Command::Lock { ino: file, owner, range, mode: LockMode::Exclusive, pid: 1, wait: false }).unwrap();
    let other = fs.open_session();
    fs.unlink("f").unwrap();
    assert_eq!(fs.stat(file).nlink, 0);
    let link = Command::Link { ino: file, parent: Ino::ROOT, name: name("back") };
    assert_eq!(fs.run(link), Err(Refusal::NoSuchName), "an orphan cannot be linked");
    assert_eq!(fs.write(file, 100, 1).size, 101);
    assert_eq!(fs.state.orphans_of(other, Ino(0), 10), [file]);
    assert_eq!(fs.state.orphans_of(other, file, 10), [], "the next page");
    let late = fs.open_session();
    assert_eq!(fs.state.orphans_of(late, Ino(0), 10), [], "a later session cannot have it open");
    fs.run(Command::KeepAlive { closed: vec![file] }).unwrap();
    assert!(fs.state.refers_to(written));
    fs.apply(&request(other, 1, 1, USER, Command::KeepAlive { closed: vec![file, Ino(99)] }), 0).unwrap();
    assert_eq!(fs.state.attributes(file), Err(Refusal::NoSuchInode));
    assert_eq!(fs.state.live_bodies(LogIndex(0)).count(), 0);
}

#[test]
fn a_file_without_a_name_is_held_only_by_its_creator() {
    let mut fs = TestFs::with_oldest_format();
    let make = Command::MakeNameless { parent: Ino::ROOT, mode: 0o640, umask: 0o022 };
    assert_eq!(fs.run(make.clone()), Err(Refusal::Unsupported), "not supported by older nodes");
    fs.propose(Command::Node(NodeCommand::Raise { format: 3 })).unwrap();
    let other = fs.open_session();
    let made = attributes(fs.run(make.clone()));
    assert_eq!((made.nlink, made.mode, made.kind), (0, 0o640, FileKind::File));
    assert_eq!(fs.state.orphans_of(other, Ino(0), 10), [], "no other session can have it open");
    assert_eq!(fs.state.orphans_of(fs.session, Ino(0), 10), [made.ino]);
    fs.write(made.ino, 0, 5);
    let link = |ino, at: &str| Command::LinkNameless { ino, parent: Ino::ROOT, name: name(at) };
    assert_eq!(attributes(fs.run(link(made.ino, "a"))).nlink, 1);
    assert_eq!(attributes(fs.run(link(made.ino, "b"))).nlink, 2);
    fs.run(Command::KeepAlive { closed: vec![made.ino] }).unwrap();
    assert_eq!(fs.at("a").unwrap().size, 5, "a late release does not delete a file with a name");
    let given_up = attributes(fs.run(make)).ino;
    fs.run(Command::CloseSession).unwrap();
    assert_eq!(fs.state.attributes(given_up), Err(Refusal::NoSuchInode));
}

#[test]
fn the_end_of_a_session_removes_its_locks_holds_and_ephemeral_files() {
    let mut fs = TestFs::new();
    let guarded = fs.file("guarded");
    let (mine, theirs) = (fs.session, fs.open_session());
    let lock = |wait| Command::Lock {
        ino: guarded,
        owner: LockOwner::Flock(1),
        range: LockRange { start: 0, end: u64::MAX },
        mode: LockMode::Exclusive,
        pid: 1,
        wait,
    };
    assert_eq!(fs.run(lock(false)), Ok(Reply::Locked { generation: fs.index }));
    assert_eq!(fs.apply(&request(theirs, 1, 1, USER, lock(true)), 0), Ok(Reply::Waiting));
    let directory = fs.directory("d");
    let inside = fs.make_in(directory, "inside", NewNode::File);
    let kept = fs.make_in(directory, "kept", NewNode::File);
    for ino in [directory, inside] {
        fs.run(Command::SetEphemeral { ino, ephemeral: true }).unwrap();
    }
    assert_eq!(fs.run(Command::CloseSession), Ok(Reply::Done));
    let generation = fs.index;
    assert_eq!(fs.run(Command::KeepAlive { closed: vec![] }), Err(Refusal::SessionEnded));
    let standing = Query::LockStanding {
        ino: guarded,
        session: theirs,
        owner: LockOwner::Flock(1),
        range: LockRange { start: 0, end: u64::MAX },
    };
    assert_eq!(fs.state.answer(&standing), Ok(Answer::LockStanding(LockStatus::Held { generation })));
    assert_eq!(fs.at("d/inside"), Err(Refusal::NoSuchName));
    assert_eq!(fs.state.orphans_of(mine, Ino(0), 10), []);
    assert_eq!(fs.at("d/kept").unwrap().ino, kept, "the directory remains until it is empty");
    let unlink = Command::Unlink { parent: directory, name: name("kept"), expected: None };
    fs.apply(&request(theirs, 2, 2, USER, unlink), 0).unwrap();
    fs.expire_until(fs.now);
    assert_eq!(fs.at("d"), Err(Refusal::NoSuchName));
}

#[test]
fn ephemeral_files_beyond_the_limit_of_one_entry_expire_at_once() {
    let mut fs = TestFs::new();
    let most = keelfs_base::limits::EPHEMERAL_NAMES_AT_ONCE_MAX as usize;
    for number in 0..most + 70 {
        let (node, name) = (NewNode::File, name(&number.to_string()));
        let made = fs.run_unchecked(Command::Make { parent: Ino::ROOT, name, node, mode: 0, umask: 0 });
        let ino = attributes(made).ino;
        fs.run_unchecked(Command::SetEphemeral { ino, ephemeral: true }).unwrap();
    }
    fs.run(Command::CloseSession).unwrap();
    assert_eq!(fs.state.dentries.len(), 70);
    fs.expire_until(fs.now);
    assert_eq!(fs.state.dentries.len(), 0);
}

#[test]
fn only_an_idle_session_is_ended() {
    let mut fs = TestFs::new();
    let due = fs.state.next_deadline().unwrap();
    let end = fs.due(due).remove(0);
    fs.now = due.0;
    fs.run(Command::KeepAlive { closed: vec![] }).unwrap();
    fs.propose(end).unwrap();
    assert!(fs.state.session_exists(fs.session), "it was active in the meantime");
    fs.expire_until(fs.now + SESSION_TTL_NS);
    assert!(!fs.state.session_exists(fs.session));
}
