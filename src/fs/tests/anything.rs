//! Arbitrary requests, valid and invalid, on a small tree. Nothing panics, all invariants hold, replicas stay equal,
//! refusals change nothing, and the state survives export and import.

use super::samples::queries_about;
use super::*;
use proptest::prelude::*;
use proptest::strategy::Union;

/// Mostly small numbers, so that commands affect the same objects, and sometimes the limits of the type.
fn number() -> impl Strategy<Value = u64> {
    prop_oneof![8 => 0..14_u64, 1 => any::<u64>(), 1 => Just(u64::MAX)]
}

fn ino() -> impl Strategy<Value = Ino> {
    prop_oneof![3 => Just(1), 9 => 1..9_u64, 1 => number()].prop_map(Ino)
}

fn snapshots() -> impl Strategy<Value = Command> {
    let source = || (2..6_u64, 0..2_u32).prop_map(|(ino, number)| Ino(ino).in_snapshot(number));
    prop_oneof![
        4 => at().prop_map(|name| Command::Snapshot(SnapshotCommand::Create { name, verdict: Verdict::Fits })),
        2 => at().prop_map(|name| Command::Snapshot(SnapshotCommand::Delete { name })),
        1 => (at(), number(), 0..70_u32).prop_map(|(name, seconds, keep)| {
            Command::Snapshot(SnapshotCommand::Schedule { name, every_ns: seconds.saturating_mul(SECOND), keep })
        }),
        2 => (source(), ino(), number()).prop_map(|(from, to, offset)| Command::Restore(RestoreStep::Copy { from, to, offset })),
        1 => (at(), ino(), at()).prop_map(|(name, inner, to)| Command::Restore(RestoreStep::Replace { directory: Ino::ROOT, name, inner, to })),
    ]
}

fn at() -> impl Strategy<Value = Name> {
    (0..4_u8).prop_map(|n| Name::new(&[b'a' + n]).unwrap())
}

fn short() -> impl Strategy<Value = Bytes> {
    proptest::collection::vec(prop_oneof![Just(0_u8), Just(b'a'), Just(b'b')], 0..3).prop_map(Bytes::from)
}

fn node() -> impl Strategy<Value = NewNode> {
    prop_oneof![
        4 => Just(NewNode::File),
        4 => Just(NewNode::Directory),
        1 => short().prop_map(|target| NewNode::Symlink { target }),
        1 => any::<u32>().prop_map(|rdev| NewNode::CharDevice { rdev }),
    ]
}

fn expiry() -> impl Strategy<Value = ExpiryChange> {
    prop_oneof![
        Just(ExpiryChange::Keep),
        Just(ExpiryChange::Clear),
        number().prop_map(|ns| ExpiryChange::After { ns }),
        any::<i64>().prop_map(|unix_seconds| ExpiryChange::At { unix_seconds }),
        any::<i64>().prop_map(|unix_seconds| ExpiryChange::InsideAt { unix_seconds }),
    ]
}

fn changes() -> impl Strategy<Value = AttributeChanges> {
    let time = prop_oneof![
        Just(None),
        Just(Some(TimeChange::Now)),
        (any::<i64>(), any::<u32>()).prop_map(|(seconds, nanos)| Some(TimeChange::To(Timestamp { seconds, nanos }))),
    ];
    let number32 = || proptest::option::of(any::<u32>());
    (number32(), number32(), number32(), proptest::option::of(number()), time.clone(), time)
        .prop_map(|(mode, uid, gid, size, atime, mtime)| AttributeChanges { mode, uid, gid, size, atime, mtime })
}

/// Mostly valid lists of all forms, some with one changed byte.
fn acl() -> impl Strategy<Value = Bytes> {
    let bits = || 0..8_u16;
    let named = || proptest::collection::vec((0..3_u32, bits()), 0..3);
    let damage = proptest::option::weighted(0.1, (0..40_usize, any::<u8>()));
    (bits(), named(), bits(), named(), proptest::option::of(bits()), bits(), damage).prop_map(
        |(owner, users, group, groups, mask, others, damage)| {
            let mask = mask.or(if users.is_empty() && groups.is_empty() { None } else { Some(5) });
            let mut list = vec![(1, owner, u32::MAX)];
            list.extend(users.into_iter().map(|(id, bits)| (2, bits, id)));
            list.push((4, group, u32::MAX));
            list.extend(groups.into_iter().map(|(id, bits)| (8, bits, id)));
            list.extend(mask.map(|mask| (16, mask, u32::MAX)));
            list.push((32, others, u32::MAX));
            let mut bytes = acl::encode(&list);
            if let Some((at, byte)) = damage {
                let at = at % bytes.len();
                bytes[at] = byte;
            }
            bytes.into()
        },
    )
}

fn range() -> impl Strategy<Value = LockRange> {
    (number(), number()).prop_map(|(start, end)| LockRange { start, end })
}

fn owner() -> impl Strategy<Value = LockOwner> {
    prop_oneof![(0..3_u64).prop_map(LockOwner::Posix), (0..3_u64).prop_map(LockOwner::Flock)]
}

fn names() -> Vec<BoxedStrategy<Command>> {
    let seen = || proptest::option::weighted(0.2, ino());
    let location = || (ino(), at()).prop_map(|(parent, name)| Location { parent, name });
    let mode = prop::sample::select(vec![
        RenameMode::Replace,
        RenameMode::NoReplace,
        RenameMode::Exchange,
        RenameMode::Whiteout,
    ]);
    let make = || {
        (ino(), at(), node(), any::<u32>(), any::<u32>())
            .prop_map(|(parent, name, node, mode, umask)| Command::Make { parent, name, node, mode, umask })
            .boxed()
    };
    let rename = || {
        (location(), location(), mode.clone(), seen(), proptest::option::weighted(0.2, seen()))
            .prop_map(|(from, to, mode, moved, replaced)| Command::Rename { from, to, mode, moved, replaced })
            .boxed()
    };
    vec![
        make(),
        make(),
        make(),
        rename(),
        rename(),
        (ino(), ino(), at()).prop_map(|(ino, parent, name)| Command::Link { ino, parent, name }).boxed(),
        (ino(), any::<u32>()).prop_map(|(parent, mode)| Command::MakeNameless { parent, mode, umask: 0 }).boxed(),
        (ino(), ino(), at()).prop_map(|(ino, parent, name)| Command::LinkNameless { ino, parent, name }).boxed(),
        (ino(), at(), ino())
            .prop_map(|(directory, name, inner)| Command::ExchangeEntries { directory, name, inner })
            .boxed(),
        (ino(), at(), seen()).prop_map(|(parent, name, expected)| Command::Unlink { parent, name, expected }).boxed(),
        (ino(), at(), seen())
            .prop_map(|(parent, name, expected)| Command::RemoveDirectory { parent, name, expected })
            .boxed(),
    ]
}

fn contents() -> Vec<BoxedStrategy<Command>> {
    let mode = prop_oneof![
        Just(AllocateMode::Extend),
        Just(AllocateMode::PunchHole),
        any::<bool>().prop_map(|keep_size| AllocateMode::ZeroRange { keep_size }),
        Just(AllocateMode::Collapse),
        Just(AllocateMode::Insert),
    ];
    let expected =
        prop_oneof![Just(Expected::Anything), number().prop_map(|version| Expected::Version(LogIndex(version)))];
    let length = || prop_oneof![9 => 0..12_u32, 1 => any::<u32>()];
    vec![
        (ino(), number(), length()).prop_map(|(ino, offset, length)| Command::Write { ino, offset, length }).boxed(),
        (ino(), number(), length())
            .prop_map(|(ino, offset, length)| Command::Overwrite { ino, offset, length })
            .boxed(),
        (ino(), length()).prop_map(|(ino, length)| Command::Append { ino, length }).boxed(),
        (ino(), number(), expiry(), length())
            .prop_map(|(ino, version, expiry, length)| Command::Replace {
                ino,
                expected: LogIndex(version),
                expiry,
                length,
            })
            .boxed(),
        (ino(), at(), expected, expiry(), any::<u32>(), length())
            .prop_map(|(parent, name, expected, expiry, mode, length)| Command::Put {
                parent,
                name,
                expected,
                expiry,
                mode,
                length,
            })
            .boxed(),
        (ino(), mode, number(), number())
            .prop_map(|(ino, mode, offset, length)| Command::Allocate { ino, mode, offset, length })
            .boxed(),
        (ino(), number(), ino(), number(), number())
            .prop_map(|(from, from_offset, to, to_offset, length)| Command::CopyRange {
                from,
                from_offset,
                to,
                to_offset,
                length,
            })
            .boxed(),
        (ino(), changes()).prop_map(|(ino, changes)| Command::SetAttributes { ino, changes }).boxed(),
    ]
}

fn attributes_and_locks() -> Vec<BoxedStrategy<Command>> {
    let xattr_mode = prop_oneof![Just(XattrMode::Any), Just(XattrMode::Create), Just(XattrMode::Replace)];
    let acl_kind = prop_oneof![Just(AclKind::Access), Just(AclKind::Default)];
    let version = proptest::option::of(number().prop_map(LogIndex));
    let lock_mode = prop_oneof![Just(LockMode::Shared), Just(LockMode::Exclusive), Just(LockMode::Unlock)];
    vec![
        (ino(), short(), short(), xattr_mode)
            .prop_map(|(ino, name, value, mode)| Command::SetXattr { ino, name, value, mode })
            .boxed(),
        (ino(), short()).prop_map(|(ino, name)| Command::RemoveXattr { ino, name }).boxed(),
        (ino(), acl_kind, proptest::option::weighted(0.9, acl()), any::<bool>())
            .prop_map(|(ino, kind, acl, keep_setgid)| Command::SetAcl { ino, kind, acl, keep_setgid })
            .boxed(),
        (ino(), version).prop_map(|(ino, version)| Command::SetReplaceIf { ino, version }).boxed(),
        (ino(), expiry()).prop_map(|(ino, expiry)| Command::SetExpiry { ino, expiry }).boxed(),
        (ino(), proptest::option::of(number()))
            .prop_map(|(ino, ttl_ns)| Command::SetDefaultTtl { ino, ttl_ns })
            .boxed(),
        (ino(), expiry()).prop_map(|(ino, expiry)| Command::SetNamelessExpiry { ino, expiry }).boxed(),
        (ino(), any::<bool>()).prop_map(|(ino, ephemeral)| Command::SetEphemeral { ino, ephemeral }).boxed(),
        (ino(), proptest::option::of(number()), proptest::option::of(0..9_u64))
            .prop_map(|(ino, bytes, files)| Command::SetQuota { ino, quota: Quota { bytes, files } })
            .boxed(),
        (ino(), owner(), range(), lock_mode, any::<bool>())
            .prop_map(|(ino, owner, range, mode, wait)| Command::Lock { ino, owner, range, mode, pid: 1, wait })
            .boxed(),
        (ino(), owner(), range()).prop_map(|(ino, owner, range)| Command::CancelLock { ino, owner, range }).boxed(),
        (ino(), owner()).prop_map(|(ino, owner)| Command::ReleaseOwner { ino, owner }).boxed(),
    ]
}

fn restore_step() -> impl Strategy<Value = RestoreStep> {
    let quota = proptest::option::of(proptest::option::of(0..9_u64).prop_map(|files| Quota { bytes: None, files }));
    prop_oneof![
        3 => (ino(), at(), node(), changes(), 0..2_u32)
            .prop_map(|(parent, name, node, changes, length)| RestoreStep::Make { parent, name, node, changes, length }),
        1 => (ino(), number(), 0..12_u32).prop_map(|(ino, offset, length)| RestoreStep::Write { ino, offset, length }),
        1 => (ino(), ino(), at()).prop_map(|(ino, parent, name)| RestoreStep::Link { ino, parent, name }),
        1 => ino().prop_map(|ino| RestoreStep::Inherit { ino }),
        2 => (ino(), at(), ino(), at()).prop_map(|(directory, name, inner, to)| RestoreStep::Rename { directory, name, inner, to }),
        2 => (ino(), at(), ino(), quota.clone(), any::<bool>())
            .prop_map(|(directory, name, inner, quota, only_adds)| RestoreStep::Merge { directory, name, inner, quota, only_adds }),
        2 => (ino(), at(), ino(), quota.clone(), ino(), 0..2_u32).prop_map(|(directory, name, inner, quota, source, number)| {
            RestoreStep::MergePartial { directory, name, inner, quota, source: source.live().in_snapshot(number) }
        }),
        2 => (ino(), at(), ino(), quota)
            .prop_map(|(directory, name, inner, quota)| RestoreStep::Exchange { directory, name, inner, quota }),
    ]
}

/// Mostly in the root and without pieces, so that many of them succeed.
fn transaction() -> impl Strategy<Value = Transaction> {
    let location =
        || (prop_oneof![5 => Just(Ino::ROOT), 1 => ino()], at()).prop_map(|(parent, name)| Location { parent, name });
    let pieces = || prop_oneof![4 => Just(Vec::new()), 1 => proptest::collection::vec(ino(), 1..3)];
    let check = prop_oneof![
        (location(), number()).prop_map(|(at, version)| Check::Version { at, version: LogIndex(version) }),
        (location(), number()).prop_map(|(at, token)| Check::Token { at, token }),
    ];
    let step =
        prop_oneof![
            (location(), pieces(), any::<u32>(), any::<bool>())
                .prop_map(|(at, pieces, mode, is_ephemeral)| Step::Write { at, pieces, mode, is_ephemeral }),
            (location(), location()).prop_map(|(from, to)| Step::Rename { from, to }),
            location().prop_map(|at| Step::Remove { at }),
        ];
    (proptest::option::weighted(0.2, check), proptest::collection::vec(step, 0..4), pieces())
        .prop_map(|(check, steps, spares)| Transaction { checks: Vec::from_iter(check), steps, spares })
}

fn sessions_and_nodes() -> Vec<BoxedStrategy<Command>> {
    vec![
        Just(Command::OpenSession { label: "x".into() }).boxed(),
        proptest::collection::vec(ino(), 0..5).prop_map(|closed| Command::KeepAlive { closed }).boxed(),
        Just(Command::CloseSession).boxed(),
        Just(Command::RegisterMount(MountProfile::default())).boxed(),
        (0..3_usize, 0..3_usize).prop_map(|(fenced, restarted)| super::outages::report(fenced, restarted)).boxed(),
        number().prop_map(|seconds| Command::SetLifetime { ns: seconds.saturating_mul(SECOND) }).boxed(),
        proptest::collection::vec(ino(), 0..5).prop_map(|inodes| Command::Closed { inodes }).boxed(),
        (number(), number())
            .prop_map(|(id, seen)| Command::EndSession { session: SessionId(id), last_seen: ClusterTime(seen) })
            .boxed(),
        (ino(), number()).prop_map(|(ino, at)| Command::Expire { ino, deadline: ClusterTime(at) }).boxed(),
        nodes().prop_map(Command::Node).boxed(),
    ]
}

fn nodes() -> impl Strategy<Value = NodeCommand> {
    let start = (0..2_u64, 0..4_u64, 0..4_u64, number()).prop_map(|(instance, incarnation, run, end)| NodeStart {
        instance: instance.into(),
        incarnation,
        run,
        log_end: LogIndex(end),
    });
    let holds =
        (0..5_u64, 0..4_u64, number()).prop_map(|(node, run, upto)| NodeHolds { node, run, upto: LogIndex(upto) });
    prop_oneof![
        Just(NodeCommand::Allocate),
        Just(NodeCommand::AllocateWitness),
        (0..5_u64, number().prop_map(LogIndex)).prop_map(|(node, horizon)| {
            NodeCommand::Cover(Coverage { membership: horizon, snapshots: [(node, horizon)].into(), horizon })
        }),
        (0..5_u64, start).prop_map(|(node, start)| NodeCommand::Start { node, start }),
        proptest::collection::vec(holds, 0..4).prop_map(NodeCommand::Holds),
        Just(NodeCommand::Raise { format: FORMAT }),
    ]
}

/// One entry of an arbitrary log.
#[derive(Clone, Debug)]
pub struct Entry {
    pub request: Request,
    length: u64,
    pub advance_ns: u64,
    /// Apply due expiries and session ends first.
    apply_due: bool,
}

pub fn entry() -> impl Strategy<Value = Entry> {
    let command = prop_oneof![
        12 => Union::new(names()),
        10 => Union::new(contents()),
        8 => Union::new(attributes_and_locks()),
        3 => Union::new(sessions_and_nodes()),
        4 => snapshots(),
        4 => restore_step().prop_map(Command::Restore),
        4 => transaction().prop_map(|transaction| Command::Transaction(Box::new(transaction))),
        2 => (ino(), (at(), ino()), at()).prop_map(|(parent, source, name)| {
            Command::PutFile { parent, source, name, expected: Expected::Anything, expiry: ExpiryChange::Clear, mode: 0 }
        }),
        1 => (0..12_u32).prop_map(|length| Command::Stage { length }),
        1 => (ino(), 0..40_u64, expiry(), proptest::collection::vec(ino(), 0..3)).prop_map(|(ino, version, expiry, pieces)| {
            Command::ReplaceStaged { ino, expected: LogIndex(version), expiry, pieces }
        }),
        2 => (ino(), number()).prop_map(|(ino, ttl_ns)| Command::SetInsideTtl { ino, ttl_ns }),
        2 => (ino(), number()).prop_map(|(ino, ttl_ns)| Command::SetUnchangedTtl { ino, ttl_ns }),
        1 => Just(Command::Node(NodeCommand::Raise { format: FORMAT })),
    ];
    let session = prop_oneof![1 => Just(0_u64), 12 => 1..4_u64, 1 => number()];
    let sequence = (prop_oneof![15 => 1000..5000_u64, 1 => number()], prop_oneof![15 => Just(1_u64), 1 => number()]);
    let advance = prop_oneof![9 => 0..10_u64, 1 => Just(20 * SECOND)];
    let wrong_length = proptest::option::weighted(0.02, number());
    (command, session, sequence, (any::<bool>(), wrong_length), advance, any::<bool>()).prop_map(
        |(command, session, (sequence, first), (root, wrong_length), advance_ns, apply_due)| {
            let length = wrong_length.unwrap_or(command.body_length());
            let credentials = if root { Credentials::default() } else { USER };
            Entry {
                request: request(SessionId(session), sequence, first, credentials, command),
                length,
                advance_ns,
                apply_due,
            }
        },
    )
}

/// Apply an entry, and check that a refusal leaves the tree unchanged.
pub fn apply(fs: &mut TestFs, entry: &Entry) -> Outcome {
    fs.now = fs.now.saturating_add(entry.advance_ns);
    if entry.apply_due {
        fs.state
            .due(ClusterTime(fs.now))
            .take(3)
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|command| drop(fs.propose(command)));
    }
    let before = tree(&fs.state);
    let outcome = fs.apply(&entry.request, entry.length);
    if matches!(outcome, Err(_) | Ok(Reply::Aborted { .. })) {
        assert_eq!(fs.state.take_events(), [], "{entry:?}");
        assert_eq!(tree(&fs.state), before, "a refused command changed something: {entry:?}");
    }
    outcome
}

pub fn reimport(state: &State) -> State {
    let mut importer = Importer::new();
    for item in state.export() {
        let bytes = keelfs_base::codec::encode("item", &item).unwrap();
        assert!(bytes.len() < 1 << 20);
        importer.add(keelfs_base::codec::decode("item", &bytes).unwrap()).unwrap();
    }
    importer.finish().unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]
    #[test]
    fn arbitrary_logs_keep_all_invariants_and_replicas_equal(entries in proptest::collection::vec(entry(), 1..150)) {
        let (mut one, mut kept) = (if entries.len() % 2 == 0 { TestFs::with_oldest_format() } else { TestFs::new() }, None);
        one.open_session();
        one.open_session();
        let mut other = one.clone();
        for (at, entry) in entries.iter().enumerate() {
            prop_assert_eq!(apply(&mut one, entry), apply(&mut other, entry));
            prop_assert_eq!(one.state.hash(), other.state.hash());
            if at == entries.len() / 2 {
                kept = Some((one.state.clone(), one.state.hash()));
                other.state = reimport(&other.state);
            }
        }
        let again = reimport(&one.state);
        again.check().unwrap();
        prop_assert_eq!(again.hash(), one.state.hash());
        prop_assert!(again.due(ClusterTime(u64::MAX)).eq(one.state.due(ClusterTime(u64::MAX))));
        if let Some((kept, hash)) = kept {
            kept.check().unwrap();
            prop_assert_eq!(kept.hash(), hash, "a change of one state affected its clone");
        }
    }
}

/// Queries about all inodes and names of a small tree.
pub fn queries() -> Vec<Query> {
    (1..12).map(Ino).flat_map(queries_about).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]
    #[test]
    fn an_answer_changes_only_if_an_entry_touches_what_it_depends_on(
        entries in proptest::collection::vec(entry(), 1..100)
    ) {
        let (mut fs, mut queries) = (TestFs::new(), queries());
        queries.extend((1..5).flat_map(|number| queries_about(Ino(number).in_snapshot(0))));
        fs.open_session();
        for entry in entries {
            fs.now = fs.now.saturating_add(entry.advance_ns);
            let requests = fs.state.due(ClusterTime(fs.now)).take(1).map(Request::sessionless);
            for request in requests.chain([entry.request]).collect::<Vec<_>>() {
                let before = fs.state.clone();
                let touched = before.touched(&request);
                drop(fs.apply(&request, request.command.body_length()));
                for query in &queries {
                    let (old, new) = (before.answer(query), fs.state.answer(query));
                    let Some(dependencies) = before.dependencies(query, &old) else { continue };
                    let is_touched = dependencies.iter().any(|object| touched.contains(object));
                    // A directory that is gone has no names either, so the old answer is still right.
                    let is_gone = old == Err(Refusal::NoSuchName) && new == Err(Refusal::NoSuchInode);
                    let is_current = old == new || is_gone || is_touched;
                    prop_assert!(is_current, "{request:?} changed {query:?}: {old:?} to {new:?}");
                    // The kernel caches a name apart from its inode.
                    if let (Query::Lookup { parent, name }, Ok(_), Err(_)) = (query, &old, &new)
                        && parent.snapshot().is_none()
                    {
                        let objects = [Object::Name(*parent, name.clone()), Object::Inode(*parent)];
                        prop_assert!(objects.iter().all(|object| touched.contains(object)), "{request:?}: {query:?}");
                    }
                }
            }
        }
    }
}

#[test]
fn an_incomplete_export_is_refused() {
    let mut fs = TestFs::new();
    fs.snapshot("s").unwrap();
    fs.file("f");
    let items: Vec<_> = fs.state.export().collect();
    let import = |items: &[Item]| -> Result<State, Broken> {
        let mut importer = Importer::new();
        items.iter().try_for_each(|item| importer.add(item.clone()))?;
        importer.finish()
    };
    assert_eq!(import(&items).unwrap().hash(), fs.state.hash());
    for at in 0..items.len() {
        let mut fewer = items.clone();
        fewer.remove(at);
        assert!(import(&fewer).is_err(), "without {:?}", items[at]);
    }
    assert!(import(&[&items[..], &[Item::End]].concat()).is_err());
}

#[test]
fn exported_items_of_a_large_state_are_bounded() {
    let mut fs = TestFs::with_oldest_format();
    let file = fs.file("f");
    let mut apply = |command: Command| {
        fs.sequence += 1;
        let (stamp, length) = (fs.stamp(), command.body_length());
        fs.state.apply(stamp, &request(fs.session, fs.sequence, 1, USER, command), length).unwrap();
    };
    for n in 0..1500_u64 {
        let name = Name::new(format!("{n:0>255}").as_bytes()).unwrap();
        let target = Bytes::from(vec![b'x'; 4095]);
        apply(Command::Make { parent: Ino::ROOT, name, node: NewNode::Symlink { target }, mode: 0, umask: 0 });
        apply(Command::Write { ino: file, offset: n * 2, length: 1 });
        if n < 60 {
            let (name, value) = (Bytes::from(format!("user.{n}")), Bytes::from(vec![1; 65_536]));
            apply(Command::SetXattr { ino: Ino(3 + n), name, value, mode: XattrMode::Any });
        }
    }
    assert_eq!(reimport(&fs.state).hash(), fs.state.hash());
    assert!(fs.state.export().count() > 15);
}
