//! The wire format. Nodes and clients of all releases use it: these bytes may never change their meaning.

use super::*;
use bytes::Bytes;
use keelfs_base::codec;
use keelfs_base::limits::{DIRECTORY_ANSWER_ENTRIES_MAX, FRAME_HEADER_BYTES_MAX};
use keelfs_fs::{
    self as fs, Allowance, Answer, ClusterTime, Ino, LogIndex, Object, Query, Quota, QuotaUse, Refusal, Sequence,
    SessionId, Space, Usage,
};
use keelfs_net::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde::de::value::{self, StrDeserializer};
use std::collections::BTreeMap;
use uuid::Uuid;

/// One message in a line, in hexadecimal: first the requests, then the responses.
const WIRE: &str = include_str!("../../tests/fixtures/client-messages.txt");

fn status() -> NodeStatus {
    let comparison = Comparison { index: 5, agree: vec![1, 2], differ: vec![3] };
    let finding = Finding { what: "entry 7".into(), files: vec!["/a".into()], mended: true };
    let scrub = ScrubStatus { running: true, passes: 2, findings: vec![finding], ..Default::default() };
    NodeStatus {
        cluster: Uuid::from_u128(77),
        node: 1,
        address: ([10, 0, 0, 1], 7700).into(),
        pid: 99,
        version: "1.0".into(),
        incarnation: 3,
        run: 4,
        holds: 5,
        mounts: vec!["/srv".into()],
        cs733: None,
        replica: ReplicaStatus {
            role: "leader".into(),
            term: 2,
            leader: Some(1),
            last_log: 9,
            applied: 8,
            state_hash: "0f".into(),
            snapshot: 7,
            purged: 6,
            log_bytes: 1000,
            compared: comparison,
            scrub,
            free_bytes: 2000,
            storage_full: false,
        },
    }
}

fn roster() -> Roster {
    let member = Member { becomes: TargetRole::Instead(3), ..Member::at("h:1") };
    let (incarnation, lag, answers) = (Some(2), Some(3), Some(true));
    let entry = RosterEntry { member, voter: true, incarnation, holds: 9, lag, answers };
    Roster { leader: Some(1), changing: false, nodes: BTreeMap::from([(1, entry)]) }
}

fn command() -> fs::Request {
    let command = fs::Command::Write { ino: Ino(42), offset: 4096, length: 5 };
    let (sequence, first_outstanding) = (fs::Sequence(3), fs::Sequence(2));
    let credentials = fs::Credentials { uid: 1000, gid: 100 };
    fs::Request { session: SessionId(7), sequence, first_outstanding, credentials, command }
}

fn session() -> fs::SessionEntry {
    fs::SessionEntry { session: SessionId(7), label: "c".into(), idle_ns: 300, locked: 1, ephemeral: 2, nameless: 3 }
}

fn name(text: &str) -> fs::Name {
    fs::Name::new(text.as_bytes()).unwrap()
}

fn attributes() -> fs::Attributes {
    let [atime, mtime, ctime, btime] = [10, 11, 12, 13].map(|seconds| fs::Timestamp { seconds, nanos: 9 });
    fs::Attributes {
        ino: Ino(2),
        kind: fs::FileKind::Directory,
        mode: 0o755,
        nlink: 3,
        uid: 4,
        gid: 5,
        rdev: 6,
        size: 7,
        allocated: 8,
        atime,
        mtime,
        ctime,
        btime,
        version: LogIndex(14),
        change: LogIndex(15),
    }
}

fn lock() -> fs::LockHolder {
    let (owner, range) = (fs::LockOwner::Posix(9), fs::LockRange { start: 0, end: 4 });
    fs::LockHolder { session: SessionId(7), owner, range, mode: fs::LockMode::Exclusive, pid: 300 }
}

fn locked_file() -> fs::LockedFile {
    let lock = lock();
    let held = fs::LockEntry { lock, standing: fs::LockStatus::Held { generation: 2 } };
    let waiting = fs::LockEntry { lock, standing: fs::LockStatus::Waiting };
    fs::LockedFile { ino: Ino(5), paths: vec![Bytes::from_static(b"/a")], names: 1, locks: vec![held, waiting] }
}

fn objects() -> Vec<Object> {
    vec![Object::Inode(Ino(5)), Object::Name(Ino(1), name("a"))]
}

fn space() -> Space {
    Space { usage: Usage { inodes: 1, bytes: 2 }, bytes: Some(Allowance { limit: 4, available: 3 }), files: None }
}

fn quota() -> QuotaUse {
    let quota = Quota { bytes: Some(1 << 40), files: None };
    QuotaUse { ino: Ino(2), path: Bytes::from_static(b"/a"), quota, bytes: 3, files: 4 }
}

fn events() -> Vec<fs::Event> {
    use fs::EventKind::*;
    let from = fs::Site { directory: Ino(2), path: Bytes::from_static(b"/a") };
    let kinds = [Create, Write, Close, Attributes, Rename { from }, Remove, Rescan];
    kinds.map(|kind| fs::Event { kind, deleted: Some(Ino(5)), ..fs::Event::rescan(LogIndex(8)) }).into()
}

fn requests() -> Vec<Request> {
    let (wait_ms, node_address) = (1000, "keel1:7700".parse().unwrap());
    let requests = [
        Propose { request: command(), wait_ms }.into(),
        Submit { request: command(), wait_ms }.into(),
        ReadIndex { wait_ms }.into(),
        RunQuery { query: Query::Usage, freshness: Freshness::Linearizable, wait_ms }.into(),
        ReadFile { range: range(4), freshness: Freshness::Nearest, wait_ms }.into(),
        FetchBody { part: BodyPart { index: LogIndex(9), offset: 1, length: 2 } }.into(),
        GetCapacity { wait_ms }.into(),
        GetWritable {}.into(),
        GetOrphans { session: SessionId(7), after: Ino(1) }.into(),
        AwaitChange { seen: LogIndex(8), wait_ms }.into(),
        GetStatus {}.into(),
        GetHash { index: LogIndex(8), wait_ms }.into(),
        GetMembers {}.into(),
        GetRoster {}.into(),
        ChangeMembers { change: MemberChange::Remove { node: 3 }, wait_ms }.into(),
        CheckState {}.into(),
        StartScrub { repair: true }.into(),
        TestAddress { node_address, token: Uuid::from_u128(5) }.into(),
        ConfirmIndex { wait_ms }.into(),
        RenewLease { client: 7, dropped: Some(300) }.into(),
        LeasedQuery { query: Query::Usage, wait_ms }.into(),
        LeasedRead { range: range(4), wait_ms }.into(),
        RunQuery { query: Query::Usage, freshness: Freshness::Confirmed, wait_ms }.into(),
        query(Query::Sessions { after: SessionId(7), limit: 8 }),
        query(Query::Locks { under: Ino(1), after: Ino(5), limit: 8 }),
        GetClock {}.into(),
        ChangeMembers { change: MemberChange::Move { node: 3, place: "h:1".parse().unwrap() }, wait_ms }.into(),
        GetMetrics {}.into(),
        LeasedQuery { query: Query::Space { ino: Ino(2) }, wait_ms }.into(),
        LeasedQuery { query: Query::Quotas { below: Ino(1), after: Ino(2), limit: 3 }, wait_ms }.into(),
        KeepView { wait_ms }.into(),
        EndView { at: LogIndex(8) }.into(),
        QueryView { at: LogIndex(8), query: Query::Details { ino: Ino(2) } }.into(),
        ReadView { at: LogIndex(8), range: range(4), wait_ms }.into(),
        NameSession { client: 6, session: SessionId(7), first: Sequence(3) }.into(),
        AwaitEvents { path: Bytes::from_static(b"/a"), after: Some(LogIndex(8)), except: SessionId(7), wait_ms }.into(),
        GetFormat {}.into(),
        TimelySubmit { submit: Submit { request: command(), wait_ms }, heard: ClusterTime(9) }.into(),
        TimelyPropose { propose: Propose { request: command(), wait_ms }, heard: ClusterTime(9) }.into(),
        query(Query::Path { ino: Ino(2) }),
        query(Query::Delegations).with_borrower(SessionId(7)),
        Flush { session: SessionId(7), first_outstanding: Sequence(3), entries: Vec::new(), wait_ms }.into(),
    ];
    let place = fs::DeletedFilesFilter { within: vec![Ino(2)], directories_in: Some(Ino(3)) };
    let about_users = [GetActivity {}.into(), GetUsersOfDeleted { place, wait_ms }.into()];
    let (becomes, kind) = (TargetRole::Instead(2), NodeKind::Witness);
    let changes = [
        MemberChange::AddAs { place: "h:1".parse().unwrap(), name: "n".into(), becomes, kind },
        MemberChange::RemoveWith { node: 2, others: [3].into() },
    ];
    let about_witnesses = changes.map(|change| ChangeMembers { change, wait_ms }.into());
    let about_files = [ListOpenFiles {}.into(), ReportOpenFiles { session: SessionId(7), files: vec![Ino(2)] }.into()];
    let session = SessionId(7);
    let about_sessions = [
        MayRest { session, heard: fs::ClusterTime(9) }.into(),
        AwaitLocks { session, seen: 8, count_max: 9, wait_ms }.into(),
    ];
    let lead = [ChangeMembers { change: MemberChange::Lead { node: 2 }, wait_ms }.into()];
    let later = about_users.into_iter().chain(about_witnesses).chain(about_files).chain(about_sessions).chain(lead);
    requests.into_iter().chain(queries().into_iter().map(query)).chain(later).chain([GetUnitsDown {}.into()]).collect()
}

/// The remaining queries. The fields of a sample differ, so that a change of their order changes the bytes.
fn queries() -> Vec<Query> {
    let fs::LockHolder { session, owner, range, mode, .. } = lock();
    let ino = Ino(2);
    vec![
        Query::Lookup { parent: ino, name: name("a") },
        Query::Resolve { path: "/a".into() },
        Query::Attributes { ino },
        Query::Parent { ino },
        Query::ReadLink { ino },
        Query::ReadDirectory { ino, after: 3, limit: 4 },
        Query::Xattr { ino, name: "user.a".into() },
        Query::ListXattrs { ino },
        Query::Content { ino, offset: 3, length: 4 },
        Query::Seek { ino, offset: 3, hole: true },
        Query::TestLock { ino, session, owner, range, mode },
        Query::LockStanding { ino, session, owner, range },
        Query::Delegations,
        Query::Snapshots { ino, within: Ino(3) },
        Query::SnapshotSizes,
        Query::SnapshotSettings,
        Query::Differences { old: ino, new: Ino(3), from: (Ino(4), 5) },
        Query::Losses,
        Query::EmptyBlock { ino, offset: 3 },
        Query::HiddenSnapshots,
        Query::Incidents,
        Query::OmitsExpiring { ino },
    ]
}

fn range(length: u32) -> FileRange {
    FileRange { ino: Ino(2), offset: 3, length }
}

fn responses() -> Vec<Response> {
    let responses = [
        Response::Outcome(Ok(fs::Reply::Done)),
        Response::Submitted(Submitted::Outcome { outcome: Err(Refusal::NoSpace), uncertain: true }),
        Response::Submitted(Submitted::NotProposed),
        Response::Submitted(Submitted::Unknown),
        Response::Submitted(Submitted::Stopped("why".into())),
        Response::NotLeader { leader: Some((2, ([10, 0, 0, 2], 7700).into())) },
        Response::Unknown,
        Response::Index(LogIndex(300)),
        Response::Answer(Ok(Answer::Offset(Some(4)))),
        Response::Contents(Ok(Head { version: LogIndex(5), size: 6 })),
        Response::Body(()),
        Response::Capacity(Capacity { total_bytes: 10, free_bytes: 5 }),
        Response::Writable(1 << 40),
        Response::Orphans(vec![Ino(5), Ino(6)]),
        Response::Status(Box::new(status())),
        Response::Hash(Some(1 << 100)),
        Response::Members(BTreeMap::from([(1, ([10, 0, 0, 1], 7700).into())])),
        Response::Roster(Box::new(roster())),
        Response::MembersChanged(Ok(MemberChanged::Added(6))),
        Response::Checked(Some("broken".into())),
        Response::Scrubbing(Some(3)),
        Response::Failed(Failure::NoMajority),
        Response::Failed(Failure::Damaged("why".into())),
        Response::Reached(Err("why".into())),
        Response::Renewal(Renewal {
            invalidation: Invalidation { through: 300, objects: Some(objects()) },
            lease_us: 1000,
        }),
        Response::LeasedAnswer(Box::new(LeasedAnswer {
            answer: Ok(Answer::Offset(Some(4))),
            dependencies: Some(objects()),
            without_xattrs: vec![Ino(5)],
        })),
        Response::LeasedContents(Ok(LeasedHead { head: Head { version: LogIndex(5), size: 6 }, dependencies: None })),
        Response::Answer(Ok(Answer::Sessions(vec![session()]))),
        Response::Answer(Ok(Answer::Locks { files: vec![locked_file()], next: Some(Ino(5)) })),
        Response::Clock(300),
        Response::MembersChanged(Ok(MemberChanged::Moved(3))),
        Response::Metrics("a 1\n".into()),
        Response::Answer(Ok(Answer::Space(space()))),
        Response::Answer(Ok(Answer::Quotas(vec![quota()]))),
        Response::View(Some(LogIndex(8))),
        Response::Answer(Ok(Answer::Details(fs::Details {
            xattrs: vec![(Bytes::from_static(b"user.a"), Bytes::from_static(b"b"))],
            moved: LogIndex(3),
        }))),
        Response::Events(Ok(Events { events: events(), through: LogIndex(9) })),
        Response::Events(Err(Gap::Gone { oldest: LogIndex(3) })),
        Response::Events(Err(Gap::Future { newest: LogIndex(4) })),
        Response::Format(7),
        Response::Receipt(Ok(Box::default())),
    ];
    let open = OpenFiles { label: "c".into(), files: vec![Ino(2)] };
    let about_users = [
        Response::Activity(activity()),
        Response::Labels(vec!["c".into()]),
        Response::OpenFiles(vec![open]),
        Response::Rest(true),
        Response::LockWaits((vec![(Ino(2), lock().owner, lock().range)], 8)),
    ];
    responses.into_iter().chain(answers().into_iter().map(Ok).map(Response::Answer)).chain(about_users).collect()
}

fn activity() -> fs::Activity {
    use fs::ClientKind::*;
    let (session, load) = (SessionId(7), fs::Load { changes: 2, bytes: 3 });
    let kinds = [Mount(fs::MountProfile { release: "1".into(), options: "ro".into() }), OldMount, UnknownMount, Other];
    let clients = kinds.map(|kind| fs::ClientActivity { session, label: "c".into(), kind, load }).into();
    fs::Activity { ns: 5, clients, paths: vec![fs::PathActivity { path: Some("/a".into()), session, load }] }
}

/// The remaining answers.
fn answers() -> Vec<Answer> {
    let (session, index, time) = (SessionId(7), LogIndex(8), fs::Timestamp { seconds: 5, nanos: 6 });
    let entry = fs::DirectoryEntry { name: name("a"), cookie: 3, attributes: attributes() };
    let pieces = vec![fs::Piece::Hole { length: 2 }, fs::Piece::Body { index, offset: 3, length: 4 }];
    let delegation = fs::DelegationEntry { session, inodes: 2, path: "/a".into(), awaited: Some("/b".into()) };
    let snapshot =
        fs::SnapshotEntry { name: name("a"), index, time, schedule: Some(name("b")), directory: attributes() };
    let schedule = fs::Schedule { every_ns: 3, keep: 4, next: ClusterTime(5), failure: Some(fs::Shortage::Disks) };
    let (kind, path) = (fs::FileKind::Symlink, "/a".into());
    let differing = fs::DifferingName { is_new: true, ino: Ino(3), parent: Ino(4), path, kind, fingerprint: 1 << 100 };
    let (cause, paths) = (fs::LossCause::Refused(fs::Defect::NotHeld(Ino(9))), vec!["/a".into()]);
    let loss = fs::Loss { session, label: "c".into(), time, cause, paths, more_paths: 3, changes: Some(4) };
    vec![
        Answer::Attributes(attributes()),
        Answer::Bytes("a".into()),
        Answer::Directory { entries: vec![entry], end: 4 },
        Answer::Content(fs::Content { version: index, size: 6, pieces }),
        Answer::Lock(Some(lock())),
        Answer::LockStanding(fs::LockStatus::Gone),
        Answer::Usage(Usage { inodes: 1, bytes: 2 }),
        Answer::Delegations(vec![delegation]),
        Answer::Snapshots(vec![snapshot]),
        Answer::SnapshotSizes([(index, fs::SnapshotSize { disk_bytes: 2, memory_bytes: 3 })].into()),
        Answer::SnapshotSettings(fs::SnapshotSettings { schedules: vec![(name("a"), schedule)], memory_bytes_max: 6 }),
        Answer::Differences(fs::Differences { names: vec![differing], next: Some((Ino(5), 6)) }),
        Answer::Losses(vec![loss]),
        Answer::Incidents(vec![fs::Incident {
            session: fs::SessionId(3),
            label: "a".into(),
            time: fs::Timestamp { seconds: 4, nanos: 5 },
            program: fs::HitProgram { name: "b".into(), harm: fs::Harm::LostChanges },
            is_restarted: true,
        }]),
        Answer::Flag(true),
    ]
}

fn hex(message: &Message) -> String {
    message.header.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The lines that only one side has, so that a new line does not make all later lines differ.
fn differences_from_fixture(lines: &[String]) -> Vec<String> {
    let mut frozen = WIRE.lines().peekable();
    let mut differences = Vec::new();
    let lost = |line: &str| format!("no sample at its position encodes as: {line}");
    for (at, line) in lines.iter().enumerate() {
        while let Some(old) = frozen.next_if(|old| !lines[at..].iter().any(|later| later == old)) {
            differences.push(lost(old));
        }
        if frozen.peek() == Some(&line.as_str()) {
            frozen.next();
        } else {
            differences.push(format!("missing as line {}: {line}", at + 1));
        }
    }
    differences.extend(frozen.map(lost));
    differences
}

/// The variants of an enum that have no sample. serde lists all variants when it refuses an unknown name; strum would
/// have to become a dependency of the program, because the enums are in another crate.
fn missing_variants<T: Serialize + DeserializeOwned>(samples: impl Iterator<Item = T>) -> Vec<String> {
    let sampled: Vec<u8> = samples.map(|sample| codec::encode("sample", &sample).unwrap()[0]).collect();
    let refusal = T::deserialize(StrDeserializer::<value::Error>::new("")).err().unwrap().to_string();
    let (_, names) = refusal.split_once("expected one of ").unwrap();
    let variants = (0..).zip(names.split(", "));
    variants.filter(|(position, _)| !sampled.contains(position)).map(|(_, name)| name.to_owned()).collect()
}

#[test]
fn every_query_has_a_frozen_encoding() {
    let missing = missing_variants(requests().into_iter().filter_map(|request| match request {
        Request::RunQuery(RunQuery { query, .. })
        | Request::LeasedQuery(LeasedQuery { query, .. })
        | Request::QueryView(QueryView { query, .. }) => Some(query),
        _ => None,
    }));
    assert!(missing.is_empty(), "append a sample of {} to `queries`", missing.join(", "));
}

#[test]
fn every_answer_has_a_frozen_encoding() {
    let missing = missing_variants(responses().into_iter().filter_map(|response| match response {
        Response::Answer(answer) => answer.ok(),
        _ => None,
    }));
    assert!(missing.is_empty(), "append a sample of {} to `answers`", missing.join(", "));
}

#[test]
fn the_wire_format_is_that_of_all_releases() {
    let requests = requests().into_iter().map(|request| request.message(Bytes::new()).unwrap());
    let messages: Vec<Message> = requests.chain(responses().iter().map(|r| r.message(Bytes::new()))).collect();
    let lines: Vec<String> = messages.iter().map(hex).collect();
    let differences = differences_from_fixture(&lines);
    assert!(differences.is_empty(), "tests/fixtures/client-messages.txt differs:\n{}", differences.join("\n"));
    let responses: Vec<_> = messages.iter().filter_map(|message| Response::from_message(message).ok()).collect();
    assert_eq!(responses, self::responses());
}

/// Clients of the first release take any other response to a query for damage.
#[test]
fn errors_have_the_responses_that_earlier_releases_expect() {
    let error = |error: TryError| RunQuery::to_response(Err(error));
    assert_eq!(error(TryError::NoMajority), Response::Failed(Failure::NoMajority));
    assert_eq!(error(TryError::Unknown), Response::Unknown);
    let submitted = |error: TryError| Submit::to_response(Err(error));
    assert_eq!(submitted(TryError::NoMajority), Response::Submitted(Submitted::NotProposed));
    assert_eq!(submitted(TryError::NotLeader { leader: None }), Response::Submitted(Submitted::NotProposed));
    assert_eq!(submitted(TryError::Unknown), Response::Submitted(Submitted::Unknown));
    assert_eq!(error(Unavailable::Witness.into()), error(TryError::NoMajority));
    assert_eq!(submitted(Unavailable::Lagging.into()), submitted(TryError::NoMajority));
    for error in [TryError::NoMajority, TryError::Unknown, TryError::Stopped { why: "x".into() }] {
        assert_eq!(RunQuery::from_response(RunQuery::to_response(Err(error.clone()))), Err(error));
    }
}

#[test]
fn a_refusal_in_its_compatible_form_is_restored() {
    for refusal in [Refusal::QuotaExceeded, Refusal::NoSpace, Refusal::Invalid] {
        let executed = Executed { outcome: Err(refusal), uncertain: false };
        let sent = Submit::to_response(Ok(executed.clone())).message(Bytes::new());
        assert_eq!(Submit::from_response(Response::from_message(&sent).unwrap()), Ok(executed));
    }
}

#[test]
fn only_clients_of_this_release_can_tell_a_borrowed_file_from_a_missing_majority() {
    let query = |error| RunQuery::to_response(Err(error)).message(Bytes::new());
    let submit = |error| Submit::to_response(Err(error)).message(Bytes::new());
    assert_eq!(query(TryError::Borrowed).header, query(TryError::NoMajority).header);
    assert_eq!(submit(TryError::Borrowed).header, submit(TryError::NoMajority).header);
    let received = |message| Response::from_message(&message).unwrap();
    assert_eq!(RunQuery::from_response(received(query(TryError::Borrowed))), Err(TryError::Borrowed));
    assert_eq!(Submit::from_response(received(submit(TryError::Borrowed))), Err(TryError::Borrowed));
}

fn query(query: Query) -> Request {
    RunQuery { query, freshness: Freshness::Nearest, wait_ms: 0 }.into()
}

#[test]
fn requests_with_large_responses_are_known_and_endless_ones_are_refused() {
    let read =
        |length| -> Request { ReadFile { range: range(length), freshness: Freshness::Nearest, wait_ms: 0 }.into() };
    assert_eq!(
        [100, u32::MAX].map(|length| read(length).response_bytes()),
        [100, READ_BYTES_MAX as usize].map(|n| n + RESPONSE_HEAD_BYTES)
    );
    let directory = query(Query::ReadDirectory { ino: Ino::ROOT, after: 0, limit: u32::MAX });
    assert_eq!(directory.response_bytes(), DIRECTORY_ANSWER_ENTRIES_MAX * 512 + RESPONSE_HEAD_BYTES);
    let (none, some) = (Bytes::new(), Bytes::from_static(b"unexpected"));
    let content = query(Query::Content { ino: Ino(2), offset: 0, length: u64::MAX });
    let wait = AwaitChange { seen: LogIndex(0), wait_ms: 60_000 }.into();
    for (request, body) in [(&content, &none), (&wait, &some)] {
        assert!(request.check(body).is_err(), "{request:?}");
    }
    for request in [read(1), directory] {
        assert_eq!(request.check(&none), Ok(()));
    }
}

#[test]
fn a_response_that_is_too_large_for_a_frame_becomes_a_failure() {
    let large = Answer::Bytes(Bytes::from(vec![b'x'; FRAME_HEADER_BYTES_MAX]));
    let message = Response::Answer(Ok(large)).message(Bytes::new());
    assert!(message.header.len() <= FRAME_HEADER_BYTES_MAX);
    assert!(matches!(Response::from_message(&message), Ok(Response::Failed(Failure::Damaged(_)))));
}
