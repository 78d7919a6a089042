//! The formats of logs, snapshots and hashes: later builds must read the same values from the same bytes.
//!
//! The fixtures were written when the formats were introduced. A new variant adds a line; existing lines never change.
//! If one differs, replicas with different builds would disagree. That requires a new format and a migration, not a new
//! fixture.

use super::*;

const COMMANDS: &str = include_str!("commands.hex");
const ITEMS: &str = include_str!("items.hex");
const OUTCOMES: &str = include_str!("outcomes.hex");
const ITEMS_3: &str = include_str!("items-3.hex");
const ITEMS_4: &str = include_str!("items-4.hex");
const ITEMS_5: &str = include_str!("items-5.hex");
const ITEMS_6: &str = include_str!("items-6.hex");
const ITEMS_7: &str = include_str!("items-7.hex");
const ITEMS_8: &str = include_str!("items-8.hex");
const ITEMS_9: &str = include_str!("items-9.hex");
const ITEMS_10: &str = include_str!("items-10.hex");
const ITEMS_11: &str = include_str!("items-11.hex");
const ITEMS_12: &str = include_str!("items-12.hex");
const ITEMS_13: &str = include_str!("items-13.hex");
const ITEMS_14: &str = include_str!("items-14.hex");
const ITEMS_15: &str = include_str!("items-15.hex");
const ITEMS_16: &str = include_str!("items-16.hex");
const STATE_HASH_16: &str = "81c9f6336cff3f7143291ac576225378";
const ITEMS_17: &str = include_str!("items-17.hex");
const STATE_HASH_17: &str = "fea082d1712f1acbebc1131b9180e43f";
const ITEMS_18: &str = include_str!("items-18.hex");
const STATE_HASH_18: &str = "2f1262aebf026b7312ddcf33a9e1fd31";
const ITEMS_19: &str = include_str!("items-19.hex");
const STATE_HASH_19: &str = "8e99b86483a4c5e1a6ae086f26af1029";
const STATE_HASH_15: &str = "a1a02bb613d0c08dd3bce89d829254ed";
const STATE_HASH_14: &str = "7f7a99a415fa86dfdda33a496828bfbd";
const STATE_HASH_13: &str = "d18223f5ee8fc8a60010a1a1eddedb1f";
const STATE_HASH_12: &str = "c57d98b31e293c30ecf953185d14a8aa";
const STATE_HASH_11: &str = "243565eed368738d52c7b0586b441e84";
const STATE_HASH_10: &str = "5fec21d1d724572e39ddfa0c62d743f1";
const STATE_HASH_9: &str = "6f4d853d15f4baa884ae7efd32ac4c63";
const STATE_HASH_8: &str = "5654b686f8483033ba049eef5b04b34f";
const STATE_HASH_7: &str = "f405f09276a9887eaa8f291323b7ed2c";
const STATE_HASH_6: &str = "8dc4f7803e4a6237b687c29db5eb16c9";
const STATE_HASH_5: &str = "d6f22ecf4277ef4db56273a8978310ad";
const STATE_HASH_4: &str = "f2577b6a6305830579783253733d39a8";
const STATE_HASH_3: &str = "5fe3dd3591d04787318363e5c8598061";
const STATE_HASH: &str = "acf7052ebeac84bb6aba1e5bd9ff899f";

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Vec<u8> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
}

/// Checks that the values encode to the lines of the fixture. A failure prints the complete new fixture.
fn compare<T: serde::Serialize>(fixture: &str, values: &[T]) {
    let lines: String = values.iter().map(|v| hex(&keelfs_base::codec::encode("fixture", v).unwrap()) + "\n").collect();
    assert_eq!(lines, fixture, "the encoding has changed");
}

fn about_sessions() -> Vec<Command> {
    let session = SessionId(300);
    vec![
        Command::OpenSession { label: "n1".into() },
        Command::KeepAlive { closed: vec![Ino(5), Ino(70_000)] },
        Command::CloseSession,
        Command::EndSession { session, last_seen: ClusterTime(1 << 40) },
        Command::Expire { ino: Ino(9), deadline: ClusterTime(u64::MAX) },
        Command::Tick,
    ]
}

fn about_names() -> Vec<Command> {
    let (parent, name) = (Ino::ROOT, name("a"));
    let make = |node| Command::Make { parent, name: name.clone(), node, mode: 0o644, umask: 0o22 };
    let rename = |mode, replaced| Command::Rename {
        from: location((Ino(2), "x")),
        to: location((Ino(3), "y")),
        mode,
        moved: Some(Ino(4)),
        replaced,
    };
    vec![
        make(NewNode::File),
        make(NewNode::Directory),
        make(NewNode::Symlink { target: Bytes::from_static(b"t") }),
        make(NewNode::Fifo),
        make(NewNode::Socket),
        make(NewNode::CharDevice { rdev: 1 }),
        make(NewNode::BlockDevice { rdev: 2 }),
        Command::Link { ino: Ino(2), parent, name: name.clone() },
        Command::Unlink { parent, name: name.clone(), expected: None },
        Command::RemoveDirectory { parent, name, expected: Some(Ino(2)) },
        rename(RenameMode::Replace, None),
        rename(RenameMode::NoReplace, Some(None)),
        rename(RenameMode::Exchange, Some(Some(Ino(5)))),
        rename(RenameMode::Whiteout, None),
    ]
}

fn about_contents() -> Vec<Command> {
    let (ino, parent, name) = (Ino(2), Ino::ROOT, name("a"));
    let allocate = |mode| Command::Allocate { ino, mode, offset: 1, length: 2 };
    let put = |expected, expiry| Command::Put { parent, name: name.clone(), expected, expiry, mode: 0o644, length: 9 };
    vec![
        Command::Write { ino, offset: 1 << 33, length: 4096 },
        Command::Append { ino, length: 1 },
        Command::Replace { ino, expected: LogIndex(7), expiry: ExpiryChange::Keep, length: 2 },
        put(Expected::Anything, ExpiryChange::Clear),
        put(Expected::Version(LogIndex(3)), ExpiryChange::After { ns: 1 }),
        put(Expected::Version(LogIndex(0)), ExpiryChange::At { unix_seconds: -1 }),
        allocate(AllocateMode::Extend),
        allocate(AllocateMode::KeepSize),
        allocate(AllocateMode::PunchHole),
        allocate(AllocateMode::ZeroRange { keep_size: true }),
        allocate(AllocateMode::Collapse),
        allocate(AllocateMode::Insert),
        Command::CopyRange { from: ino, from_offset: 1, to: Ino(3), to_offset: 2, length: 3 },
    ]
}

fn about_attributes() -> Vec<Command> {
    let (ino, name, value) = (Ino(2), Bytes::from_static(b"user.a"), Bytes::from_static(b"v"));
    let set = |mode| Command::SetXattr { ino, name: name.clone(), value: value.clone(), mode };
    let changes = AttributeChanges {
        mode: Some(0o755),
        uid: Some(1),
        gid: None,
        size: Some(3),
        atime: Some(TimeChange::Now),
        mtime: Some(TimeChange::To(Timestamp { seconds: -5, nanos: 6 })),
    };
    vec![
        Command::SetAttributes { ino, changes },
        set(XattrMode::Any),
        set(XattrMode::Create),
        set(XattrMode::Replace),
        Command::RemoveXattr { ino, name: name.clone() },
        Command::SetAcl { ino, kind: AclKind::Access, acl: Some(value.clone()), keep_setgid: true },
        Command::SetAcl { ino, kind: AclKind::Default, acl: None, keep_setgid: false },
        Command::SetReplaceIf { ino, version: Some(LogIndex(1)) },
        Command::SetExpiry { ino, expiry: ExpiryChange::Clear },
        Command::SetDefaultTtl { ino, ttl_ns: Some(1) },
        Command::SetEphemeral { ino, ephemeral: true },
    ]
}

fn about_locks() -> Vec<Command> {
    let (ino, range) = (Ino(2), LockRange { start: 0, end: u64::MAX });
    let (posix, flock) = (LockOwner::Posix(1), LockOwner::Flock(2));
    let lock = |owner, mode, wait| Command::Lock { ino, owner, range, mode, pid: 3, wait };
    vec![
        lock(posix, LockMode::Shared, false),
        lock(flock, LockMode::Exclusive, true),
        lock(posix, LockMode::Unlock, false),
        Command::CancelLock { ino, owner: posix, range },
        Command::ReleaseOwner { ino, owner: flock },
    ]
}

fn about_nodes() -> Vec<Command> {
    let start = NodeStart { instance: 1 << 100, incarnation: 2, run: 3, log_end: LogIndex(4) };
    let holds = NodeHolds { node: 5, run: 6, upto: LogIndex(7) };
    let raise = NodeCommand::Raise { format: 3 };
    let commands =
        [NodeCommand::Allocate, NodeCommand::Start { node: 8, start }, NodeCommand::Holds(vec![holds]), raise];
    commands.map(Command::Node).into()
}

fn since_format_3() -> Vec<Command> {
    let (ino, parent, name) = (Ino(2), Ino::ROOT, name("a"));
    vec![Command::MakeNameless { parent, mode: 0o600, umask: 0o22 }, Command::LinkNameless { ino, parent, name }]
}

fn since_format_5() -> Vec<Command> {
    let quota = |bytes, files| Command::SetQuota { ino: Ino(2), quota: Quota { bytes, files } };
    let exchange = Command::ExchangeEntries { directory: Ino::ROOT, name: name("a"), inner: Ino(2) };
    vec![quota(Some(1 << 40), Some(5)), quota(None, None), exchange]
}

fn since_format_6() -> Vec<Command> {
    let (ino, parent, changes) = (Ino(2), Ino::ROOT, AttributeChanges { mode: Some(7), ..AttributeChanges::default() });
    let steps = [
        RestoreStep::Make { parent, name: name("a"), node: NewNode::File, changes, length: 3 },
        RestoreStep::Write { ino, offset: 7, length: 5 },
        RestoreStep::Link { ino, parent, name: name("a") },
        RestoreStep::Rename { directory: parent, name: name("a"), inner: ino, to: name("b") },
        RestoreStep::Exchange { directory: parent, name: name("a"), inner: ino, quota: Some(Quota::default()) },
    ];
    [Command::Overwrite { ino, offset: 7, length: 5 }].into_iter().chain(steps.map(Command::Restore)).collect()
}

fn since_format_7() -> Vec<Command> {
    let at = |name| location((Ino(2), name));
    let checks = vec![Check::Version { at: at("a"), version: LogIndex(3) }, Check::Token { at: at("b"), token: 4 }];
    let steps = vec![
        Step::Write { at: at("c"), pieces: vec![Ino(5), Ino(6)], mode: 0o600, is_ephemeral: true },
        Step::Rename { from: at("d"), to: at("e") },
        Step::Remove { at: at("f") },
    ];
    vec![
        Command::SetLifetime { ns: 5 * SECOND },
        Command::Closed { inodes: vec![Ino(2), Ino(3)] },
        Command::Stage { length: 9 },
        Command::Transaction(Box::new(Transaction { checks, steps, spares: vec![Ino(7)] })),
    ]
}

fn since_format_8() -> Vec<Command> {
    let (source, expected, expiry) = ((name("a"), Ino(3)), Expected::Anything, ExpiryChange::Clear);
    vec![Command::PutFile { parent: Ino(2), source, name: name("b"), expected, expiry, mode: 0o600 }, Command::Barrier]
}

fn since_format_9() -> Vec<Command> {
    let grant =
        Grant { inodes: (2..9).map(Ino).collect(), format: 9, lifetime_ns: 15 * SECOND, within: Some(Ino::ROOT) };
    let command = Command::MakeNameless { parent: Ino(2), mode: 0o600, umask: 0 };
    let change = Change { credentials: USER, time: Timestamp { seconds: 5, nanos: 6 }, made: Some(Ino(7)), command };
    let steps = [QueuedStep::Grant(grant), QueuedStep::Changes(vec![change]), QueuedStep::Return];
    let causes = [Cause::Inode(Ino(2)), Cause::View, Cause::Space, Cause::Upgrade];
    let recalls = causes.map(|cause| Command::Recall(Blocked { delegation: LogIndex(8), cause }));
    steps.map(|step| Command::Queued(Queued { number: 1, step })).into_iter().chain(recalls).collect()
}

fn since_format_10() -> Vec<Command> {
    let commands = [
        SnapshotCommand::Schedule { name: name("a"), every_ns: SECOND, keep: 2 },
        SnapshotCommand::SetMemoryLimit { bytes: 1 << 33 },
        SnapshotCommand::Create { name: name("b"), verdict: Verdict::Fits },
        SnapshotCommand::RunSchedule {
            schedule: name("a"),
            name: name("a-1"),
            verdict: Verdict::FitsWithout(LogIndex(3)),
        },
        SnapshotCommand::Create { name: name("b"), verdict: Verdict::Lacks(Shortage::Disks) },
        SnapshotCommand::Delete { name: name("b") },
        SnapshotCommand::Unschedule { name: name("a") },
        SnapshotCommand::GiveUp { through: LogIndex(4) },
    ];
    let steps = [
        RestoreStep::Copy { from: Ino(2).in_snapshot(3), to: Ino(4), offset: 5 },
        RestoreStep::Replace { directory: Ino::ROOT, name: name("a"), inner: Ino(2), to: name("b") },
    ];
    commands.map(Command::Snapshot).into_iter().chain(steps.map(Command::Restore)).collect()
}

fn since_format_11() -> Vec<Command> {
    let recall = Command::Recall(Blocked { delegation: LogIndex(8), cause: Cause::Shutdown });
    let merge =
        RestoreStep::Merge { directory: Ino::ROOT, name: name("a"), inner: Ino(2), quota: None, only_adds: true };
    vec![Command::ReportLoss { session: SessionId(7), changes: 300 }, recall, Command::Restore(merge)]
}

fn rewrite(ino: Ino, index: LogIndex) -> Command {
    Command::Rewrite(Rewrite { ino, extents: vec![CopiedExtent { start: 3, length: 4, index, offset: 3 }] })
}

fn since_format_13() -> Vec<Command> {
    let hit = |harm| HitProgram { name: "a".into(), harm };
    let fenced = vec![hit(Harm::LostLock), hit(Harm::LostChanges)];
    let mount = Command::RegisterMount(MountProfile { release: "1".into(), options: "hard".into() });
    vec![mount, Command::ReportPrograms { fenced, restarted: vec![hit(Harm::DeadMount)] }]
}

fn since_format_14() -> Vec<Command> {
    let coverage = Coverage { membership: LogIndex(2), snapshots: [(1, LogIndex(4))].into(), horizon: LogIndex(3) };
    vec![Command::Node(NodeCommand::AllocateWitness), Command::Node(NodeCommand::Cover(coverage))]
}

fn since_format_15() -> Vec<Command> {
    let (ino, expiry) = (Ino(2), ExpiryChange::InsideAt { unix_seconds: 9 });
    vec![
        Command::SetInsideTtl { ino: Ino::ROOT, ttl_ns: SECOND },
        Command::SetNamelessExpiry { ino, expiry },
        Command::ReplaceStaged { ino, expected: LogIndex(7), expiry: ExpiryChange::Keep, pieces: vec![Ino(3), Ino(4)] },
    ]
}

fn since_format_16() -> Vec<Command> {
    vec![
        Command::SetUnchangedTtl { ino: Ino::ROOT, ttl_ns: SECOND },
        Command::Recall(Blocked { delegation: LogIndex(4), cause: Cause::Expiry }),
    ]
}

fn since_format_18() -> Vec<Command> {
    let (directory, source) = (Ino::ROOT, Ino::ROOT.in_snapshot(3));
    vec![Command::Restore(RestoreStep::MergePartial { directory, name: name("a"), inner: Ino(2), quota: None, source })]
}

#[test]
fn requests_in_old_logs_can_be_read() {
    let groups = [
        about_sessions(),
        about_names(),
        about_contents(),
        about_attributes(),
        about_locks(),
        about_nodes(),
        since_format_3(),
        since_format_5(),
        since_format_6(),
        since_format_7(),
        since_format_8(),
        since_format_9(),
        since_format_10(),
        since_format_11(),
        vec![rewrite(Ino(2), LogIndex(300))],
        since_format_13(),
        since_format_14(),
        since_format_15(),
        since_format_16(),
        since_format_18(),
        vec![Command::Restore(RestoreStep::Inherit { ino: Ino(2) })],
    ];
    let requests: Vec<Request> =
        groups.concat().into_iter().map(|command| request(SessionId(1), 2, 1, USER, command)).collect();
    compare(COMMANDS, &requests);
    for (line, request) in COMMANDS.lines().zip(&requests) {
        assert_eq!(keelfs_base::codec::decode("fixture", &unhex(line)).as_ref(), Ok(request));
    }
}

/// A state with at least one item in each map.
fn sample() -> State {
    let mut fs = TestFs::with_oldest_format();
    let directory = fs.directory("d");
    let acl = Some(acl::list("u::7 u:5:6 g::5 m::7 o::4"));
    fs.run(Command::SetAcl { ino: directory, kind: AclKind::Default, acl, keep_setgid: true }).unwrap();
    let file = fs.make_in(directory, "f", NewNode::File);
    fs.write(file, 7, 9);
    fs.make_in(directory, "l", NewNode::Symlink { target: Bytes::from_static(b"f") });
    let (name, value) = (Bytes::from_static(b"user.a"), Bytes::from_static(b"b"));
    fs.run(Command::SetXattr { ino: file, name, value, mode: XattrMode::Any }).unwrap();
    fs.run(Command::SetExpiry { ino: directory, expiry: ExpiryChange::After { ns: SECOND } }).unwrap();
    let (owner, range) = (LockOwner::Posix(1), LockRange { start: 0, end: 9 });
    fs.run(Command::Lock { ino: file, owner, range, mode: LockMode::Shared, pid: 4, wait: false }).unwrap();
    fs.state.set_members(fs.state.applied(), &[1, 2]);
    let start = NodeStart { instance: 1, incarnation: 1, run: 1, log_end: LogIndex(0) };
    fs.propose(Command::Node(NodeCommand::Start { node: 2, start })).unwrap();
    fs.unlink("nothing").unwrap_err();
    fs.run(Command::Unlink { parent: directory, name: super::name("f"), expected: Some(file) }).unwrap();
    fs.state
}

/// Checks that the state is exported as in the fixture, and that importing the fixture gives the same state.
fn compare_state(state: &State, items: &str, hash: &str) {
    compare(items, &state.export().collect::<Vec<_>>());
    let mut importer = Importer::new();
    for line in items.lines() {
        importer.add(keelfs_base::codec::decode("fixture", &unhex(line)).unwrap()).unwrap();
    }
    let read = importer.finish().unwrap();
    read.check().unwrap();
    assert_eq!((read.format(), format!("{:032x}", read.hash()).as_str()), (state.format(), hash));
    assert_eq!(read.hash(), state.hash());
}

#[test]
fn old_snapshots_can_be_read_and_have_the_same_hash() {
    compare_state(&sample(), ITEMS, STATE_HASH);
}

#[test]
fn a_snapshot_has_the_current_format_of_the_cluster() {
    let mut state = sample();
    let mut apply = |request: Request| {
        let is_expiry = matches!(request.command, Command::EndSession { .. });
        let cluster = ClusterTime(state.cluster_time().0 + if is_expiry { 60 * SECOND } else { 0 });
        let stamp = Stamp { index: LogIndex(state.applied().0 + 1), cluster, wall: state.wall_time() };
        state.apply(stamp, &request, request.command.body_length()).unwrap();
        state.clone()
    };
    let raise = |format| request(SessionId(0), 0, 0, USER, Command::Node(NodeCommand::Raise { format }));
    compare_state(&apply(raise(3)), ITEMS_3, STATE_HASH_3);
    compare_state(&apply(raise(4)), ITEMS_4, STATE_HASH_4);
    apply(raise(5));
    let quota = Command::SetQuota { ino: Ino::ROOT, quota: Quota { bytes: Some(1 << 40), files: None } };
    let limited = apply(request(SessionId(1), 100, 100, Credentials::default(), quota));
    compare_state(&limited, ITEMS_5, STATE_HASH_5);
    apply(raise(6));
    let (owner, range) = (LockOwner::Flock(1), LockRange { start: 0, end: u64::MAX });
    let lock = Command::Lock { ino: Ino::ROOT, owner, range, mode: LockMode::Exclusive, pid: 4, wait: false };
    compare_state(&apply(request(SessionId(1), 101, 101, USER, lock)), ITEMS_6, STATE_HASH_6);
    apply(raise(7));
    let lifetime = Command::SetLifetime { ns: 5 * SECOND };
    compare_state(&apply(request(SessionId(1), 102, 102, USER, lifetime)), ITEMS_7, STATE_HASH_7);
    apply(raise(8));
    let unlink = Command::Unlink { parent: Ino(2), name: name("l"), expected: None };
    compare_state(&apply(request(SessionId(1), 103, 103, USER, unlink)), ITEMS_8, STATE_HASH_8);
    apply(raise(9));
    let borrower = SessionId(apply(Request::sessionless(Command::OpenSession { label: "holder".into() })).applied().0);
    let make = Command::Make { parent: Ino::ROOT, name: name("lent"), node: NewNode::File, mode: 0o600, umask: 0 };
    let inodes = vec![Ino(apply(request(borrower, 1, 1, USER, make)).next_ino - 1)];
    let step = QueuedStep::Grant(Grant { inodes, format: 9, lifetime_ns: 15 * SECOND, within: None });
    let lent = apply(request(borrower, 2, 2, USER, Command::Queued(Queued { number: 1, step })));
    assert!(lent.has_delegations());
    compare_state(&lent, ITEMS_9, STATE_HASH_9);
    apply(request(borrower, 2, 2, USER, Command::CloseSession));
    apply(raise(10));
    let as_root = |sequence, command| request(SessionId(1), sequence, sequence, Credentials::default(), command);
    (104..).zip(since_format_10()).take(3).for_each(|(sequence, command)| drop(apply(as_root(sequence, command))));
    // The two snapshots and the live tree differ in each map.
    apply(as_root(107, Command::KeepAlive { closed: vec![Ino(3)] }));
    apply(as_root(108, Command::SetQuota { ino: Ino::ROOT, quota: Quota::default() }));
    apply(Request::sessionless(since_format_10().remove(3)));
    let unlink = Command::Unlink { parent: Ino::ROOT, name: name("lent"), expected: None };
    compare_state(&apply(as_root(109, unlink)), ITEMS_10, STATE_HASH_10);
    apply(raise(11));
    let borrower = SessionId(apply(Request::sessionless(Command::OpenSession { label: "holder".into() })).applied().0);
    let step = QueuedStep::Grant(Grant { inodes: vec![Ino(2)], format: 11, lifetime_ns: 15 * SECOND, within: None });
    apply(request(borrower, 1, 1, USER, Command::Queued(Queued { number: 1, step })));
    let lost = apply(request(borrower, 1, 1, USER, Command::CloseSession));
    assert_eq!(lost.recorded_losses().count(), 1);
    compare_state(&lost, ITEMS_11, STATE_HASH_11);
    apply(raise(12));
    let make = Command::Make { parent: Ino::ROOT, name: name("worn"), node: NewNode::File, mode: 0o600, umask: 0 };
    let ino = Ino(apply(as_root(110, make)).next_ino - 1);
    let written = apply(as_root(111, Command::Append { ino, length: 9 })).applied();
    compare_state(&apply(Request::sessionless(rewrite(ino, written))), ITEMS_12, STATE_HASH_12);
    apply(raise(13));
    let opened = apply(Request::sessionless(Command::OpenSession { label: "expired".into() }));
    let (expired, last_seen) = (SessionId(opened.applied().0), opened.cluster_time());
    apply(request(expired, 1, 1, USER, since_format_13().remove(0)));
    (112..).zip(since_format_13()).for_each(|(sequence, command)| drop(apply(as_root(sequence, command))));
    let ended = apply(Request::sessionless(Command::EndSession { session: expired, last_seen }));
    assert_eq!(ended.outages.ended.len(), 1);
    compare_state(&ended, ITEMS_13, STATE_HASH_13);
    apply(raise(14));
    let states: Vec<_> = since_format_14().into_iter().map(|command| apply(Request::sessionless(command))).collect();
    compare_state(&states[1], ITEMS_14, STATE_HASH_14);
    apply(raise(15));
    apply(as_root(114, since_format_15().remove(0)));
    let temporary = apply(as_root(115, since_format_15().remove(1)));
    assert!(temporary.inode(Ino(2)).unwrap().expires_inside());
    compare_state(&temporary, ITEMS_15, STATE_HASH_15);
    apply(raise(16));
    compare_state(&apply(as_root(116, since_format_16().remove(0))), ITEMS_16, STATE_HASH_16);
    apply(raise(17));
    let verdict = Verdict::FitsWithout(LogIndex(u64::MAX));
    let run = SnapshotCommand::RunSchedule { schedule: name("a"), name: name("a-2"), verdict };
    let renewed = apply(Request::sessionless(Command::Snapshot(run)));
    assert!(renewed.early_deletion().is_some());
    compare_state(&renewed, ITEMS_17, STATE_HASH_17);
    apply(raise(18));
    // The root is a folder for temporary files. A file is moved from there into a nested folder.
    apply(as_root(117, Command::SetInsideTtl { ino: Ino(2), ttl_ns: SECOND }));
    let (from, to, mode) = (location((Ino::ROOT, "worn")), location((Ino(2), "worn")), RenameMode::Replace);
    let moved_in = apply(as_root(118, Command::Rename { from, to, mode, moved: None, replaced: None }));
    assert!(moved_in.inode(ino).unwrap().expires_inside());
    compare_state(&moved_in, ITEMS_18, STATE_HASH_18);
    apply(raise(19));
    // The file gets a further name in the outer folder, and with it that folder's deadline.
    apply(as_root(119, Command::Link { ino, parent: Ino::ROOT, name: name("worn") }));
    let create = SnapshotCommand::Create { name: name("with expiring"), verdict: Verdict::Fits };
    let linked = apply(as_root(120, Command::Snapshot(create)));
    assert!(linked.inode(ino).unwrap().has_several_names());
    compare_state(&linked, ITEMS_19, STATE_HASH_19);
    assert_eq!(apply(raise(2)).format(), 19, "the format never falls");
    let newer = apply(raise(FORMAT + 1));
    let refused = Importer::new().add(newer.export().next().unwrap()).unwrap_err();
    assert!(refused.what.contains(&format!("state format {}", FORMAT + 1)), "{refused}");
}

#[test]
fn old_replies_can_be_read() {
    let attributes = sample().attributes(Ino::ROOT).unwrap();
    let replies = [
        Reply::Done,
        Reply::Session(SessionId(1)),
        Reply::Attributes(attributes),
        Reply::Copied(2),
        Reply::Locked { generation: 3 },
        Reply::Waiting,
        Reply::Node(5),
    ];
    let refusals = [
        Refusal::NoSuchName,
        Refusal::NoSuchInode,
        Refusal::NameTaken,
        Refusal::NotDirectory,
        Refusal::IsDirectory,
        Refusal::NotEmpty,
        Refusal::IntoItself,
        Refusal::WrongKind,
        Refusal::TooManyLinks,
        Refusal::FileTooLarge,
        Refusal::NoSpace,
        Refusal::Invalid,
        Refusal::NotPermitted,
        Refusal::NoSuchXattr,
        Refusal::XattrExists,
        Refusal::XattrTooLarge,
        Refusal::XattrsFull,
        Refusal::VersionMismatch { current: LogIndex(4) },
        Refusal::LockConflict,
        Refusal::Deadlock,
        Refusal::TooManyLocks,
        Refusal::Raced,
        Refusal::SessionEnded,
        Refusal::GivenUp,
        Refusal::TooManySessions,
        Refusal::TooManyOutstanding,
        Refusal::Unsupported,
        Refusal::ReadOnly,
        Refusal::QuotaExceeded,
    ];
    let since_format_7 = [
        Reply::Committed { index: LogIndex(9), versions: vec![LogIndex(8), LogIndex(0)] },
        Reply::Aborted { position: 2, why: Refusal::NoSuchName },
    ];
    let outcomes = replies.into_iter().map(Ok).chain(refusals.into_iter().map(Err));
    let since_format_10 = [Shortage::Count, Shortage::Memory, Shortage::Disks].map(Refusal::NoSnapshot);
    let outcomes: Vec<Outcome> = outcomes.chain(since_format_7.map(Ok)).chain(since_format_10.map(Err)).collect();
    let outcomes = [outcomes, vec![Err(Refusal::SessionEndedBefore)]].concat();
    compare(OUTCOMES, &outcomes);
}
