//! Snapshots against full copies, and their limits.

use super::anything::{apply, entry, queries, reimport};
use super::*;
use keelfs_base::limits::{BODY_BYTES_MAX, SNAPSHOTS_MAX};
use proptest::prelude::*;
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

impl TestFs {
    /// As a leader does it.
    pub(super) fn manage(&mut self, mut command: SnapshotCommand) -> Outcome {
        self.state.fill_verdict(&mut command, false);
        let command = Command::Snapshot(command);
        if command.is_for_nodes() { self.propose(command) } else { self.run_unchecked(command) }
    }

    /// Returns its number.
    pub(super) fn snapshot(&mut self, text: &str) -> Result<u32, Refusal> {
        self.manage(SnapshotCommand::Create { name: name(text), verdict: Verdict::Fits })?;
        Ok(self.state.snapshots.all().last().unwrap().record.number)
    }

    pub(super) fn schedule(&mut self, keep: u32) {
        self.manage(SnapshotCommand::Schedule { name: name("often"), every_ns: SECOND, keep }).unwrap();
    }

    /// Run the schedule a second later. Returns its failure.
    pub(super) fn scheduled(&mut self, text: &str) -> Option<Shortage> {
        self.now += SECOND;
        let schedule = self.state.due_schedules(ClusterTime(self.now)).remove(0);
        self.manage(SnapshotCommand::RunSchedule { schedule, name: name(text), verdict: Verdict::Fits }).unwrap();
        self.state.snapshot_settings().schedules[0].1.failure
    }

    pub(super) fn snapshots(&self) -> String {
        self.state.snapshots.records().map(|record| record.name.to_string()).collect::<Vec<_>>().join(" ")
    }

    fn charge(&self) -> u64 {
        self.state.snapshot_sizes().values().map(|size| size.memory_bytes).sum()
    }
}

/// Whether a snapshot preserves the answer to this query.
fn is_preserved(query: &Query) -> bool {
    match query {
        // A snapshot contains no locks and no other snapshots.
        Query::TestLock { .. } | Query::LockStanding { .. } | Query::Locks { .. } => false,
        Query::Snapshots { .. } | Query::Differences { .. } => false,
        // A snapshot leaves out files that the copy counts, and does not count the use of quotas.
        Query::Space { .. } | Query::Quotas { .. } => false,
        _ => true,
    }
}

/// What a snapshot must answer, from a copy of the state in which it was taken.
fn expected(copy: &State, query: &Query, number: u32) -> Result<Answer, Refusal> {
    let is_shown = |ino| {
        let has = |name: &'static str| copy.answer(&Query::Xattr { ino, name: name.into() }).is_ok();
        copy.path_to(ino).is_some() && (!has("user.keelfs.ephemeral") || copy.entries_of(ino).next().is_some())
    };
    let mut answer = if is_shown(query.inode().unwrap()) { copy.answer(query)? } else { Err(Refusal::NoSuchInode)? };
    match &mut answer {
        Answer::Attributes(found) if !is_shown(found.ino) => return Err(Refusal::NoSuchName),
        Answer::Directory { entries, .. } => entries.retain(|entry| is_shown(entry.attributes.ino)),
        _ => {}
    }
    Ok(answer.map_attributes(|found| Attributes { ino: found.ino.in_snapshot(number), ..found }))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]
    /// Holds [S1].
    #[test]
    fn a_snapshot_equals_a_full_copy_also_after_restarts(entries in proptest::collection::vec(entry(), 50..200)) {
        let (mut fs, mut copies) = (TestFs::new(), BTreeMap::new());
        for (at, mut entry) in entries.into_iter().enumerate() {
            (entry.request.session, entry.advance_ns) = (fs.session, entry.advance_ns % SECOND);
            drop(apply(&mut fs, &entry));
            if !fs.state.session_exists(fs.session) {
                fs.session = fs.open_session();
            }
            copies.retain(|number, _| fs.state.snapshots.records().any(|record| record.number == *number));
            for record in fs.state.snapshots.records() {
                let alone = State { snapshots: Default::default(), ..fs.state.clone() };
                copies.entry(record.number).or_insert_with(|| reimport(&alone));
            }
            if at % 20 == 0 {
                let sizes = fs.state.snapshot_sizes();
                fs.state = reimport(&fs.state);
                prop_assert_eq!(fs.state.snapshot_sizes(), sizes);
            }
            for (number, copy) in copies.iter().filter(|_| at % 10 == 0) {
                for query in queries().into_iter().filter(is_preserved) {
                    let found = fs.state.answer(&query.about(query.inode().unwrap().in_snapshot(*number)));
                    prop_assert_eq!(found, expected(copy, &query, *number), "{:?}", query);
                }
            }
            let named = copies.values().flat_map(|copy| copy.extents.iter().filter(|((ino, _), _)| copy.path_to(*ino).is_some()));
            let extents = named.chain(fs.state.extents.iter());
            let bodies: BTreeSet<_> = extents.map(|(_, extent)| extent.index).collect();
            prop_assert!(fs.state.live_bodies(LogIndex(0)).eq(bodies.clone()));
            prop_assert!((0..=fs.index).map(LogIndex).filter(|index| fs.state.refers_to(*index)).eq(bodies));
        }
    }
}

/// Holds [S1].
#[test]
fn a_snapshot_from_before_format_19_goes_on_omitting_expiring_files() {
    let mut fs = TestFs::with_oldest_format();
    fs.propose(Command::Node(NodeCommand::Raise { format: 18 })).unwrap();
    let ino = fs.file("upload");
    fs.run(Command::SetExpiry { ino, expiry: ExpiryChange::After { ns: 900 * SECOND } }).unwrap();
    fs.schedule(2);
    fs.scheduled("old");
    fs.propose(Command::Node(NodeCommand::Raise { format: 19 })).unwrap();
    fs.scheduled("new");
    fs.scheduled("unchanged");
    assert_eq!(fs.snapshots(), "old new");

    for state in [fs.state.clone(), reimport(&fs.state)] {
        for (record, omits) in state.snapshots.records().zip([true, false]) {
            let root = Ino::ROOT.in_snapshot(record.number);
            assert_eq!(state.answer(&Query::OmitsExpiring { ino: root }), Ok(Answer::Flag(omits)));
            assert_eq!(state.answer(&Query::Lookup { parent: root, name: name("upload") }).is_err(), omits);
        }
    }
}

#[test]
fn a_schedule_keeps_its_newest_snapshots_and_skips_an_unchanged_tree() {
    let mut fs = TestFs::new();
    fs.schedule(2);
    fs.snapshot("manual").unwrap();
    for text in ["1", "2", "3"] {
        fs.file(text);
        assert_eq!([fs.scheduled(text), fs.scheduled("unchanged")], [None, None]);
    }
    fs.file("4");
    let early = SnapshotCommand::RunSchedule { schedule: name("often"), name: name("early"), verdict: Verdict::Fits };
    fs.manage(early).unwrap();
    assert_eq!(fs.snapshots(), "manual 2 3");
}

/// Holds [S4].
#[test]
fn at_a_limit_a_snapshot_is_refused_and_none_is_deleted() {
    let mut fs = TestFs::new();
    let file = fs.file("f");
    fs.schedule(9);
    for text in ["1", "2", "3"] {
        fs.write(file, 0, 1);
        fs.scheduled(text);
    }
    fs.write(file, 0, 1);
    fs.manage(SnapshotCommand::SetMemoryLimit { bytes: fs.charge() - 1 }).unwrap();
    assert_eq!(fs.snapshot("large"), Err(Refusal::NoSnapshot(Shortage::Memory)));
    assert_eq!((fs.scheduled("4"), fs.snapshots()), (Some(Shortage::Memory), "1 2 3".into()));
    // What a schedule deletes anyway makes room.
    fs.schedule(3);
    assert_eq!((fs.scheduled("4"), fs.snapshots()), (None, "2 3 4".into()));

    fs.manage(SnapshotCommand::SetMemoryLimit { bytes: u64::MAX }).unwrap();
    (3..SNAPSHOTS_MAX).for_each(|number| _ = fs.snapshot(&format!("m{number}")).unwrap());
    assert_eq!(fs.snapshot("more"), Err(Refusal::NoSnapshot(Shortage::Count)));
    // The leader has given this verdict before the list was full.
    let raced = Command::Snapshot(SnapshotCommand::Create { name: name("raced"), verdict: Verdict::Fits });
    assert_eq!(fs.run_unchecked(raced), Err(Refusal::NoSnapshot(Shortage::Count)));
    fs.write(file, 0, 1);
    assert_eq!(fs.scheduled("5"), None);
    fs.schedule(9);
    fs.write(file, 0, 1);
    assert_eq!(fs.scheduled("6"), Some(Shortage::Count));
    assert!(fs.snapshots().starts_with("3 4 m3 ") && fs.snapshots().ends_with(" 5"));
}

/// The schedule `rare` has one snapshot, and `often` has three later ones. Each snapshot keeps a body of its own.
fn with_two_schedules(mut fs: TestFs) -> TestFs {
    let file = fs.file("f");
    fs.manage(SnapshotCommand::Schedule { name: name("rare"), every_ns: 3600 * SECOND, keep: 9 }).unwrap();
    for text in ["rare", "1", "2", "3"] {
        fs.write(file, 0, BODY_BYTES_MAX as u32);
        fs.scheduled(text);
        fs.schedule(9);
    }
    fs.write(file, 0, 1);
    fs.unlink("f").unwrap();
    fs.run(Command::KeepAlive { closed: vec![file] }).unwrap();
    fs
}

/// Nodes replay the entries of earlier releases.
#[test]
fn in_format_17_an_early_deletion_spares_the_newest_snapshot_of_each_schedule() {
    let in_format_17 = || {
        let mut fs = TestFs::with_oldest_format();
        fs.propose(Command::Node(NodeCommand::Raise { format: 17 })).unwrap();
        with_two_schedules(fs)
    };
    let create = |text: &str, verdict| Command::Snapshot(SnapshotCommand::Create { name: name(text), verdict });
    let outcome = |fs: &TestFs| (fs.snapshots(), reimport(&fs.state).early_deletion().map(|it| it.shortage));

    let mut fs = in_format_17();
    assert_eq!(outcome(&fs), ("rare 1 2 3".into(), None));
    fs.manage(SnapshotCommand::GiveUp { through: LogIndex(fs.index) }).unwrap();
    assert_eq!(outcome(&fs), ("rare 3".into(), Some(Shortage::Disks)));
    let failures = fs.state.snapshot_settings().schedules.into_iter().map(|(_, schedule)| schedule.failure);
    assert_eq!(Vec::from_iter(failures), [Some(Shortage::Disks), None]);

    let mut fs = in_format_17();
    fs.run_unchecked(create("manual", Verdict::FitsWithout(LogIndex(fs.index)))).unwrap();
    assert_eq!(outcome(&fs), ("rare 3 manual".into(), Some(Shortage::Memory)));

    let mut fs = in_format_17();
    (4..SNAPSHOTS_MAX).for_each(|number| _ = fs.snapshot(&format!("m{number}")).unwrap());
    assert_eq!(fs.snapshot("new"), Err(Refusal::NoSnapshot(Shortage::Count)));
    fs.run_unchecked(create("old", Verdict::Fits)).unwrap();
    let (names, shortage) = outcome(&fs);
    assert!(names.starts_with("rare 2 3 m4 ") && shortage == Some(Shortage::Count), "{names}: {shortage:?}");
}

/// Nodes replay the entries of earlier releases.
#[test]
fn before_format_17_all_older_scheduled_snapshots_are_given_up() {
    let mut fs = TestFs::with_oldest_format();
    fs.propose(Command::Node(NodeCommand::Raise { format: 16 })).unwrap();
    let mut fs = with_two_schedules(fs);
    fs.manage(SnapshotCommand::GiveUp { through: LogIndex(fs.index) }).unwrap();
    assert_eq!((fs.snapshots(), fs.state.early_deletion()), (String::new(), None));
}

/// Holds [S3].
#[test]
fn a_scoped_certificate_reads_only_what_its_own_directory_had() {
    let mut fs = TestFs::new();
    let (tenant, outside) = (fs.directory("t"), fs.directory("outside"));
    let [own, secret] = [tenant, outside].map(|parent| fs.make_in(parent, "f", NewNode::File));
    let number = fs.snapshot("s").unwrap();
    fs.rename((Ino::ROOT, "outside"), (tenant, "moved"), RenameMode::Replace).unwrap();
    let sees = |fs: &TestFs, path: &[u8], ino: Ino| {
        let (from, to, subtree) = (ino.in_snapshot(number), Ino::ROOT, fs.state.subtree(path, &|_, _| true).unwrap());
        let queries = [Query::Attributes { ino: from }, Query::Differences { old: from, new: to, from: (Ino(0), 0) }];
        let range = Command::CopyRange { from, from_offset: 0, to, to_offset: 0, length: 1 };
        let copies = [range, Command::Restore(RestoreStep::Copy { from, to, offset: 0 })];
        let admitted = copies.iter().filter(|copy| fs.state.admit(copy, path, &|_, _| true).value.is_ok());
        admitted.count() + queries.iter().filter(|query| subtree.answer(query).value.is_ok()).count()
    };
    assert_eq!([Ino::ROOT, own, outside, secret].map(|ino| sees(&fs, b"/t", ino)), [4, 4, 0, 0]);
    fs.rename((Ino::ROOT, "t"), (Ino::ROOT, "former"), RenameMode::Replace).unwrap();
    fs.directory("t");
    assert_eq!([sees(&fs, b"/t", Ino::ROOT), sees(&fs, b"/t", own), sees(&fs, b"/former", own)], [0; 3]);
}

#[test]
fn differences_continue_within_the_names_of_one_file() {
    let mut fs = TestFs::new();
    let (old, ino) = (Ino::ROOT.in_snapshot(fs.snapshot("s").unwrap()), fs.file("f"));
    for number in 1..20_000 {
        fs.run_unchecked(Command::Link { ino, parent: Ino::ROOT, name: name(&number.to_string()) }).unwrap();
    }
    let page = |from| match fs.state.answer(&Query::Differences { old, new: Ino::ROOT, from }) {
        Ok(Answer::Differences(page)) => page,
        other => panic!("{other:?}"),
    };
    let pages: Vec<_> = std::iter::successors(Some(page((Ino(0), 0))), |last| last.next.map(page)).take(9).collect();
    let paths: Vec<_> =
        pages.iter().flat_map(|page| &page.names).filter(|it| it.ino == ino).map(|it| &it.path).collect();
    assert_eq!((pages.len(), paths.len(), BTreeSet::from_iter(&paths).len()), (3, 20_000, 20_000));
}

thread_local! {
    static FREED_BYTES: Cell<u64> = const { Cell::new(0) };
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: the system's allocator gets all calls unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // With the header that glibc adds.
        FREED_BYTES.set(FREED_BYTES.get() + layout.size() as u64 + 16);
        unsafe { System.dealloc(block, layout) }
    }
}

#[test]
fn a_snapshot_takes_less_memory_than_it_is_charged() {
    const FILES: u32 = 20_000;
    let (parent, expected, expiry) = (Ino::ROOT, Expected::Anything, ExpiryChange::Keep);
    let put = |text: String| Command::Put { parent, name: name(&text), expected, expiry, mode: 0, length: 1 };
    let unlink = |text: String| Command::Unlink { parent, name: name(&text), expected: None };
    let mut full = TestFs::new();
    (0..FILES).for_each(|number| _ = full.run_unchecked(put(number.to_string())).unwrap());
    let scattered = |count| (0..count).map(|number| number * 7919 % FILES);
    let to = Ino(full.state.next_ino);
    let copy = |n| Command::CopyRange { from: Ino(2 + u64::from(n)), from_offset: 0, to, to_offset: 0, length: 1 };
    let workloads: [Vec<Command>; 5] = [
        [put("copy".into())].into_iter().chain(scattered(1000).map(copy)).chain([unlink("copy".into())]).collect(),
        scattered(100).map(|n| put(n.to_string())).collect(),
        scattered(100).flat_map(|n| [unlink(n.to_string()), put(n.to_string())]).collect(),
        scattered(1000).flat_map(|n| [put(format!("{n}.lock")), unlink(format!("{n}.lock"))]).collect(),
        (0..FILES / 2).map(|n| unlink(n.to_string())).collect(),
    ];
    for (number, commands) in workloads.into_iter().enumerate() {
        let mut fs = TestFs { state: reimport(&full.state), ..full };
        fs.snapshot("s").unwrap();
        commands.into_iter().chain([Command::CloseSession]).for_each(|command| _ = fs.run_unchecked(command).unwrap());
        let charge = fs.charge();
        let kept = [reimport(&fs.state), fs.state].map(|mut state| {
            let before = FREED_BYTES.get();
            state.snapshots.remove(|_| true);
            FREED_BYTES.get() - before
        });
        assert!(kept.iter().all(|bytes| *bytes < charge) && charge < 5 * kept[1], "{number}: {kept:?} for {charge}");
    }
}

#[test]
fn a_snapshot_keeps_no_data_of_a_file_that_was_deleted_before() {
    let mut fs = TestFs::new();
    let file = fs.file("big");
    let body = fs.write(file, 0, 9).version;
    fs.unlink("big").unwrap();
    fs.run(Command::Snapshot(SnapshotCommand::Create { name: name("s"), verdict: Verdict::Fits })).unwrap();
    assert!(fs.state.refers_to(body), "a program may have it open");
    fs.run(Command::KeepAlive { closed: vec![file] }).unwrap();
    assert!(!fs.state.refers_to(body));
}
