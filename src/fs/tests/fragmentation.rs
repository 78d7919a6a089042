//! What rewriting gains and costs, and that nothing else notices it.

use super::*;
use crate::fragmentation::{FragmentationTracker, RewritePolicy, SpareCapacity};
use std::collections::BTreeMap;

const MIB: u64 = 1 << 20;
const PAGE: u64 = 4096;
const DATA: u64 = 16 * MIB;

/// A leader with one file, and the lengths of its bodies.
struct Leader {
    fs: TestFs,
    ino: Ino,
    lengths: BTreeMap<LogIndex, u32>,
    tracker: FragmentationTracker,
    room: SpareCapacity,
    rewritten: u64,
    random: fastrand::Rng,
}

impl Leader {
    fn new() -> Leader {
        let mut fs = TestFs::new();
        let ino = fs.file("file");
        let (lengths, tracker, rewritten) = Default::default();
        Leader {
            fs,
            ino,
            lengths,
            tracker,
            room: SpareCapacity::Plenty,
            rewritten,
            random: fastrand::Rng::with_seed(1),
        }
    }

    fn with_database() -> Leader {
        let mut leader = Leader::new();
        leader.append(DATA / MIB, MIB);
        leader
    }

    fn run(&mut self, command: Command) {
        let length = command.body_length();
        if command.is_for_nodes() {
            let stamp = self.fs.stamp();
            self.fs.state.apply(stamp, &Request::sessionless(command), length).unwrap();
            self.rewritten += length;
        } else {
            self.fs.run_unchecked(command).unwrap();
        }
        self.lengths.insert(self.fs.state.applied(), length as u32);
    }

    fn append(&mut self, count: u64, length: u64) {
        (0..count).for_each(|_| self.run(Command::Append { ino: self.ino, length: length as u32 }));
    }

    /// Overwrite random pages. So many share a body, as with write-behind.
    fn scatter(&mut self, bytes: u64, pages_per_body: u64) {
        let from = self.fs.file("queue");
        for _ in 0..bytes / PAGE / pages_per_body {
            self.run(Command::Write { ino: from, offset: 0, length: (pages_per_body * PAGE) as u32 });
            for page in 0..pages_per_body {
                let to_offset = self.random.u64(..DATA / PAGE) * PAGE;
                self.run(Command::CopyRange { from, from_offset: page * PAGE, to: self.ino, to_offset, length: PAGE });
            }
        }
        self.delete("queue", from);
    }

    fn delete(&mut self, at: &str, ino: Ino) {
        self.run(Command::Unlink { parent: Ino::ROOT, name: name(at), expected: None });
        self.run(Command::KeepAlive { closed: vec![ino] });
    }

    fn copy(&mut self, from: Ino, at: &str, length: u64) -> Ino {
        let to = self.fs.file(at);
        self.run(Command::CopyRange { from, from_offset: 0, to, to_offset: 0, length });
        to
    }

    fn with_policy<T>(&mut self, is_idle: bool, ask: impl FnOnce(&RewritePolicy, &mut FragmentationTracker) -> T) -> T {
        let (state, body_length) = (&self.fs.state, &|index| self.lengths.get(&index).copied());
        let rested = if is_idle { state.applied() } else { LogIndex(0) };
        ask(&RewritePolicy { state, body_length, room: self.room, rested, is_eager: false }, &mut self.tracker)
    }

    /// Returns whether something was due.
    fn round(&mut self, is_idle: bool) -> bool {
        self.with_policy(is_idle, |policy, tracker| tracker.update(policy));
        let due = self.tracker.due(0);
        for window in &due {
            let fragmented = self.with_policy(is_idle, |policy, tracker| tracker.examine(policy, *window));
            fragmented.into_iter().flat_map(|it| it.rewrites).for_each(|it| self.run(Command::Rewrite(it)));
        }
        !due.is_empty()
    }

    fn rewrite_while_idle(&mut self) {
        assert!((0..9).any(|_| !self.round(true)), "rewriting never ends");
        assert!(
            !self.with_policy(true, |policy, tracker| tracker.update(policy)),
            "a visit of all extents without a change"
        );
        self.fs.state.check().unwrap();
    }

    fn stored(&self) -> u64 {
        self.fs.state.live_bodies(LogIndex(0)).map(|index| u64::from(self.lengths[&index])).sum()
    }
}

#[test]
fn a_log_that_is_never_idle_keeps_few_extents() {
    for lines_per_round in [2, 20, 5000] {
        let mut leader = Leader::new();
        for _ in 0..20_000 / lines_per_round {
            leader.append(lines_per_round, 100);
            leader.round(false);
        }
        let (extents, copies) = (leader.fs.state.extent_count(), leader.rewritten / leader.stored());
        assert!(extents <= 50 && copies <= 5, "{lines_per_round} lines: {extents} extents, {copies} copies");
    }
}

#[test]
fn random_writes_take_bounded_space_and_cause_bounded_work() {
    for pages_per_body in [1, 8, 256] {
        let (mut leader, mut most) = (Leader::with_database(), 0);
        for _ in 0..4 * DATA / MIB {
            leader.scatter(MIB, pages_per_body);
            most = most.max(leader.stored());
            leader.round(false);
        }
        let (space, work) = (100 * most / DATA, 100 * leader.rewritten / (4 * DATA));
        assert!(space <= 220 && work <= 150, "{pages_per_body} pages: {space} % space, {work} % work");
        leader.rewrite_while_idle();
        assert!(leader.stored() <= DATA * 4 / 3, "{pages_per_body} pages: {} bytes at rest", leader.stored());
    }
}

#[test]
fn a_few_changes_of_a_large_file_cause_no_work() {
    let mut leader = Leader::new();
    leader.append(DATA / 700_000 + 1, 700_000);
    leader.scatter(MIB, 1);
    leader.rewrite_while_idle();
    assert_eq!(leader.rewritten, 0);
}

#[test]
fn the_rest_of_a_body_is_found_in_a_file_that_has_not_changed() {
    let mut leader = Leader::with_database();
    leader.copy(leader.ino, "head", PAGE);
    leader.rewrite_while_idle();
    leader.delete("file", leader.ino);
    leader.rewrite_while_idle();
    assert_eq!(leader.stored(), PAGE);
}

#[test]
fn what_copies_and_manual_snapshots_share_is_rewritten_when_they_are_gone() {
    let mut leader = Leader::new();
    leader.append(DATA / PAGE, PAGE);
    let copy = leader.copy(leader.ino, "copy", DATA);
    leader.rewrite_while_idle();
    leader.fs.snapshot("manual").unwrap();
    leader.delete("copy", copy);
    leader.rewrite_while_idle();
    assert_eq!(leader.rewritten, 0);
    leader.fs.manage(SnapshotCommand::Delete { name: name("manual") }).unwrap();
    leader.rewrite_while_idle();
    assert_eq!((leader.stored(), leader.fs.state.extent_count()), (DATA, DATA / MIB));
}

#[test]
fn the_copies_of_a_log_keep_sharing_its_lines_and_new_lines_are_joined() {
    let mut leader = Leader::new();
    leader.append(200, 100);
    (0..10).for_each(|number| _ = leader.copy(leader.ino, &number.to_string(), MIB));
    leader.rewrite_while_idle();
    assert_eq!(leader.rewritten, 0);
    leader.append(50, 200);
    leader.rewrite_while_idle();
    assert!(leader.fs.state.extents_of(leader.ino).count() <= 201);
}

/// Holds [D9].
#[test]
fn what_a_schedule_shares_is_rewritten_if_there_is_room_and_the_tree_counts_as_unchanged() {
    let mut leader = Leader::new();
    leader.append(DATA / PAGE, PAGE);
    leader.fs.schedule(2);
    leader.fs.scheduled("worn");
    let spare = leader.fs.state.spare_snapshot_memory();
    for (room, rewritten) in [(SpareCapacity::NoSpace, 0), (SpareCapacity::NoMemory, 0), (SpareCapacity::Plenty, DATA)]
    {
        leader.room = room;
        leader.rewrite_while_idle();
        assert_eq!(leader.rewritten, rewritten, "{room:?}");
    }
    assert!(leader.fs.state.spare_snapshot_memory() <= spare - 100 * DATA / PAGE);
    leader.fs.scheduled("unchanged");
    assert_eq!(leader.fs.snapshots(), "worn");
}

#[test]
fn on_full_disks_each_step_frees_space_and_the_first_frees_most() {
    let mut leader = Leader::with_database();
    leader.scatter(6 * DATA, 256);
    let mut gains = Vec::new();
    for _ in 0..8 {
        let before = leader.stored();
        let rewrites = leader.with_policy(false, |policy, _| policy.rewrites_for_full_disks(LogIndex(u64::MAX), MIB));
        rewrites.into_iter().for_each(|rewrite| leader.run(Command::Rewrite(rewrite)));
        gains.push(before - leader.stored());
    }
    assert!(gains[0] > 2 * DATA && gains[7] > 0 && leader.rewritten <= 8 * MIB, "{gains:?}");
}

/// Holds [D9].
#[test]
fn a_copy_keeps_the_fingerprint_of_its_source_until_a_write() {
    let mut leader = Leader::new();
    leader.append(100, 100);
    let fingerprint = leader.fs.state.data_fingerprint(leader.ino);
    let before = leader.copy(leader.ino, "before", MIB);
    leader.rewrite_while_idle();
    let after = leader.copy(leader.ino, "after", MIB);
    // A rewrite that cuts an extent, as one does that races with a write.
    let (_, whole) = leader.fs.state.extents_of(after).next().unwrap();
    let extents = vec![CopiedExtent { start: 5, length: 7, index: whole.index, offset: 5 }];
    leader.run(Command::Rewrite(Rewrite { ino: after, extents }));
    assert_eq!(leader.fs.state.extent_count(), 5);
    assert_eq!([leader.ino, before, after].map(|ino| leader.fs.state.data_fingerprint(ino)), [fingerprint; 3]);
    leader.fs.write(after, 5, 7);
    assert_ne!(leader.fs.state.data_fingerprint(after), fingerprint);
}
