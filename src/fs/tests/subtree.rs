//! What a client sees that may use only one directory, and what it can change.

use super::samples::queries_about;
use super::*;

const TEAM: &[u8] = b"/teams/a";

/// The tree: /teams/a/{sub/deep, own, shared} is the client's directory. /teams/b/{secret, shared} lies outside;
/// `shared` is one file.
struct Teams {
    fs: TestFs,
    a: Ino,
    sub: Ino,
    deep: Ino,
    own: Ino,
    shared: Ino,
    b: Ino,
    secret: Ino,
}

impl Teams {
    fn new() -> Teams {
        let mut fs = TestFs::new();
        let teams = fs.directory("teams");
        let (a, b) = (fs.make_in(teams, "a", NewNode::Directory), fs.make_in(teams, "b", NewNode::Directory));
        let sub = fs.make_in(a, "sub", NewNode::Directory);
        let (deep, own) = (fs.make_in(sub, "deep", NewNode::File), fs.make_in(a, "own", NewNode::File));
        let (secret, shared) = (fs.make_in(b, "secret", NewNode::File), fs.make_in(b, "shared", NewNode::File));
        fs.run(Command::Link { ino: shared, parent: a, name: name("shared") }).unwrap();
        Teams { fs, a, sub, deep, own, shared, b, secret }
    }

    fn ask(&self, query: Query) -> Result<Answer, Refusal> {
        self.fs.state.subtree(TEAM, &|_, _| false)?.answer(&query).value
    }

    fn admit(&self, command: Command) -> Result<Command, Refusal> {
        self.fs.state.admit(&command, TEAM, &|_, _| false).value
    }

    fn stat(&self, query: Query) -> Result<(Ino, u32), Refusal> {
        match self.ask(query)? {
            Answer::Attributes(found) => Ok((found.ino, found.nlink)),
            other => panic!("{other:?}"),
        }
    }
}

fn resolve(path: &str) -> Query {
    Query::Resolve { path: Bytes::copy_from_slice(path.as_bytes()) }
}

/// All commands that act on an inode, each on `ino`, and on `other` if it needs two.
fn commands(ino: Ino, other: Ino) -> Vec<Command> {
    let (at, owner, range) = (|| name("x"), LockOwner::Posix(1), LockRange { start: 0, end: 9 });
    let rename = |from, to| {
        let (from, to) = (Location { parent: from, name: at() }, Location { parent: to, name: at() });
        Command::Rename { from, to, mode: RenameMode::Exchange, moved: None, replaced: None }
    };
    let copy = |from, to| Command::CopyRange { from, from_offset: 0, to, to_offset: 0, length: 9 };
    let expected = Expected::Anything;
    vec![
        Command::Make { parent: ino, name: at(), node: NewNode::File, mode: 0, umask: 0 },
        Command::Link { ino, parent: other, name: at() },
        Command::Link { ino: other, parent: ino, name: at() },
        Command::Unlink { parent: ino, name: at(), expected: None },
        Command::RemoveDirectory { parent: ino, name: at(), expected: None },
        rename(ino, other),
        rename(other, ino),
        Command::Write { ino, offset: 0, length: 1 },
        Command::Append { ino, length: 1 },
        Command::Replace { ino, expected: LogIndex(1), expiry: ExpiryChange::Keep, length: 1 },
        Command::Put { parent: ino, name: at(), expected, expiry: ExpiryChange::Keep, mode: 0, length: 1 },
        Command::Allocate { ino, mode: AllocateMode::Extend, offset: 0, length: 1 },
        copy(ino, other),
        copy(other, ino),
        Command::SetAttributes { ino, changes: AttributeChanges::default() },
        Command::SetXattr { ino, name: "user.x".into(), value: Bytes::new(), mode: XattrMode::Any },
        Command::RemoveXattr { ino, name: "user.x".into() },
        Command::SetAcl { ino, kind: AclKind::Access, acl: None, keep_setgid: false },
        Command::SetReplaceIf { ino, version: None },
        Command::SetExpiry { ino, expiry: ExpiryChange::Clear },
        Command::SetDefaultTtl { ino, ttl_ns: None },
        Command::SetInsideTtl { ino, ttl_ns: 1 },
        Command::SetUnchangedTtl { ino, ttl_ns: 1 },
        Command::SetNamelessExpiry { ino, expiry: ExpiryChange::Clear },
        Command::ReplaceStaged { ino, expected: LogIndex(1), expiry: ExpiryChange::Keep, pieces: Vec::new() },
        Command::SetEphemeral { ino, ephemeral: true },
        Command::Lock { ino, owner, range, mode: LockMode::Exclusive, pid: 0, wait: false },
        Command::MakeNameless { parent: ino, mode: 0, umask: 0 },
        Command::LinkNameless { ino, parent: other, name: at() },
        Command::LinkNameless { ino: other, parent: ino, name: at() },
    ]
}

#[test]
fn the_directory_is_the_whole_tree() {
    let teams = Teams::new();
    assert_eq!(teams.stat(resolve("/")), Ok((Ino::ROOT, 3)));
    assert_eq!(teams.stat(resolve("/../../sub/../own")), Ok((teams.own, 1)));
    assert_eq!(teams.stat(resolve("/secret")), Err(Refusal::NoSuchName));
    assert_eq!(teams.stat(Query::Parent { ino: Ino::ROOT }), Ok((Ino::ROOT, 3)));
    assert_eq!(teams.stat(Query::Parent { ino: teams.sub }), Ok((Ino::ROOT, 3)));
    assert_eq!(teams.stat(Query::Parent { ino: teams.deep }), Ok((teams.sub, 2)));
    // One of its two names lies outside.
    assert_eq!(teams.stat(resolve("/shared")), Ok((teams.shared, 1)));
    let Ok(Answer::Directory { entries, .. }) = teams.ask(Query::ReadDirectory { ino: Ino::ROOT, after: 0, limit: 9 })
    else {
        panic!("no list")
    };
    let entries: Vec<_> = entries.iter().map(|e| (e.name.to_string(), e.attributes.ino, e.attributes.nlink)).collect();
    let expected = [("sub", teams.sub, 2), ("own", teams.own, 1), ("shared", teams.shared, 1)];
    assert_eq!(entries, expected.map(|(name, ino, nlink)| (name.to_owned(), ino, nlink)));
    assert_eq!(teams.ask(Query::Usage), Ok(Answer::Usage(Usage::default())));
    let make = Command::Make { parent: Ino::ROOT, name: name("x"), node: NewNode::File, mode: 0, umask: 0 };
    assert!(matches!(teams.admit(make), Ok(Command::Make { parent, .. }) if parent == teams.a));
}

#[test]
fn nothing_outside_can_be_named() {
    let teams = Teams::new();
    let teams_directory = teams.fs.at("/teams").unwrap().ino;
    for outside in [teams.b, teams.secret, teams_directory, Ino(99)] {
        for query in queries_about(outside) {
            assert_eq!(teams.ask(query.clone()), Err(Refusal::NoSuchInode), "{query:?}");
        }
        for command in commands(outside, teams.own) {
            assert_eq!(teams.admit(command.clone()), Err(Refusal::NoSuchInode), "{command:?}");
        }
    }
    for inside in [teams.sub, teams.deep, teams.own, teams.shared] {
        for query in queries_about(inside) {
            assert_ne!(teams.ask(query.clone()), Err(Refusal::NoSuchInode), "{query:?}");
        }
        for command in commands(inside, teams.sub) {
            assert_eq!(teams.admit(command.clone()), Ok(command));
        }
    }
}

#[test]
fn a_directory_that_is_moved_takes_its_files_along() {
    let mut teams = Teams::new();
    let inside = |teams: &Teams| teams.ask(Query::Attributes { ino: teams.deep }).is_ok();
    assert!(inside(&teams));
    teams.fs.rename((teams.a, "sub"), (teams.b, "sub"), RenameMode::NoReplace).unwrap();
    assert!(!inside(&teams));
    // Locks on it can be released.
    let release = Command::ReleaseOwner { ino: teams.deep, owner: LockOwner::Posix(1) };
    assert_eq!(teams.admit(release.clone()), Ok(release));
    teams.fs.rename((teams.b, "sub"), (teams.a, "sub"), RenameMode::NoReplace).unwrap();
    assert!(inside(&teams));

    // Another directory at the path takes its place.
    let above = teams.fs.at("/teams").unwrap().ino;
    teams.fs.rename((above, "a"), (above, "old"), RenameMode::NoReplace).unwrap();
    assert_eq!(teams.ask(resolve("/")), Err(Refusal::NoSuchName));
    assert_eq!(teams.admit(Command::CloseSession), Ok(Command::CloseSession));
    teams.fs.rename((above, "b"), (above, "a"), RenameMode::NoReplace).unwrap();
    assert!(!inside(&teams) && teams.ask(resolve("/secret")).is_ok());
    teams.fs.run(Command::Unlink { parent: teams.b, name: name("secret"), expected: None }).unwrap();
    teams.fs.rename((above, "a"), (above, "b"), RenameMode::NoReplace).unwrap();
    teams.fs.make_in(above, "a", NewNode::File);
    assert_eq!(teams.ask(resolve("/")), Err(Refusal::NotDirectory));
}

#[test]
fn a_deleted_file_can_be_used_if_its_last_name_was_inside_or_its_content_was_seen() {
    let mut teams = Teams::new();
    let (own, deep, seen) = (teams.own, teams.deep, teams.fs.write(teams.own, 0, 4).version);
    let ask = |fs: &TestFs, ino, seen: Option<LogIndex>| {
        let orphans = |_, version| seen >= Some(version);
        fs.state.subtree(TEAM, &orphans).unwrap().answer(&Query::Attributes { ino }).value.is_ok()
    };
    teams.fs.rename((teams.a, "own"), (teams.b, "own"), RenameMode::NoReplace).unwrap();
    teams.fs.run(Command::Unlink { parent: teams.b, name: name("own"), expected: None }).unwrap();
    assert!(ask(&teams.fs, own, Some(seen)) && !ask(&teams.fs, own, Some(LogIndex(seen.0 - 1))));
    teams.fs.write(own, 0, 4);
    assert!(!ask(&teams.fs, own, Some(seen)), "somebody else has written to it outside");

    teams.fs.write(deep, 0, 4);
    teams.fs.run(Command::Unlink { parent: teams.sub, name: name("deep"), expected: None }).unwrap();
    teams.fs.run(Command::RemoveDirectory { parent: teams.a, name: name("sub"), expected: None }).unwrap();
    teams.fs.run(Command::KeepAlive { closed: vec![teams.sub] }).unwrap();
    assert!(ask(&teams.fs, deep, Some(seen)) && !ask(&teams.fs, deep, None));
    teams.fs.run(Command::KeepAlive { closed: vec![deep, own] }).unwrap();
    assert_eq!(teams.fs.state.last_parents, Default::default());
}

#[test]
fn a_restore_cannot_get_around_the_quota() {
    let mut teams = Teams::new();
    teams.fs.propose(Command::Node(NodeCommand::Raise { format: FORMAT })).unwrap();
    teams.fs.run(Command::SetQuota { ino: teams.a, quota: Quota { bytes: Some(100), files: None } }).unwrap();
    let write = Command::Restore(RestoreStep::Write { ino: teams.own, offset: 0, length: 201 });
    teams.fs.run(teams.admit(write.clone()).unwrap()).unwrap();
    assert_eq!(teams.admit(write), Err(Refusal::QuotaExceeded));
    for directory in [Ino::ROOT, teams.a] {
        let lift =
            RestoreStep::Exchange { directory, name: name("sub"), inner: teams.sub, quota: Some(Quota::default()) };
        assert_eq!(teams.admit(Command::Restore(lift)), Err(Refusal::NotPermitted));
    }
}

#[test]
fn sessions_of_others_remain_unknown() {
    let mut teams = Teams::new();
    let (owner, range, ino) = (LockOwner::Posix(1), LockRange { start: 0, end: 9 }, teams.own);
    let lock = Command::Lock { ino, owner, range, mode: LockMode::Exclusive, pid: 77, wait: false };
    teams.fs.run(lock).unwrap();
    let test = |session| match teams.ask(Query::TestLock { ino, session, owner, range, mode: LockMode::Exclusive }) {
        Ok(Answer::Lock(Some(holder))) => (holder.session, holder.pid),
        other => panic!("{other:?}"),
    };
    assert_eq!(test(SessionId(99)), (SessionId(0), 0));
    for attribute in ["user.keelfs.owner", "keelfs.locks", "user.keelfs.info"] {
        let query = Query::Xattr { ino, name: attribute.into() };
        assert!(teams.fs.state.answer(&query).is_ok());
        assert_eq!(teams.ask(query), Err(Refusal::NotPermitted));
    }
    assert!(teams.ask(Query::Xattr { ino, name: "user.keelfs.version".into() }).is_ok());
    let expiry = Command::SetExpiry { ino: Ino::ROOT, expiry: ExpiryChange::After { ns: 1 } };
    for root in [expiry, Command::SetQuota { ino: Ino::ROOT, quota: Quota::default() }] {
        assert_eq!(teams.admit(root), Err(Refusal::NotPermitted));
    }
}

#[test]
fn a_client_that_may_only_read_changes_nothing() {
    let mut teams = Teams::new();
    for command in commands(teams.own, teams.sub) {
        assert!(!only_reads(&teams.fs.next_request(command.clone()).0), "{command:?}");
    }
    let (ino, owner, range) = (teams.own, LockOwner::Posix(1), LockRange { start: 0, end: 9 });
    let shared = Command::Lock { ino, owner, range, mode: LockMode::Shared, pid: 0, wait: false };
    for command in [shared, Command::KeepAlive { closed: vec![] }, Command::ReleaseOwner { ino, owner }] {
        assert!(only_reads(&teams.fs.next_request(command.clone()).0), "{command:?}");
    }
}
