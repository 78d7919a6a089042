use super::leader::DiskState::{self, Full, HasSpace, Silent};
use super::leader::decide;
use super::*;
use crate::members::voters::Voters;
use keelfs_log::disk::simulated::SimulatedDisk;
use keelfs_log::{Options, Threading};
use std::sync::Arc;

/// Node ids begin with 1, and node 1 leads.
fn decision(states: &[DiskState]) -> Decision {
    let voters = Voters::from([(1..=states.len() as u64).collect()]);
    decide(&voters, 1, |node| states[node as usize - 1])
}

#[test]
fn a_majority_with_space_is_enough_and_a_full_leader_transfers_leadership() {
    assert_eq!(decision(&[HasSpace, HasSpace, HasSpace, Full, Full]), Decision::Propose);
    assert_eq!(decision(&[HasSpace, HasSpace, Full, Full, Full]), Decision::Refuse);
    assert_eq!(decision(&[Full, HasSpace, HasSpace, HasSpace, Full]), Decision::Transfer);
    assert_eq!(decision(&[Full, HasSpace, HasSpace, Full, Full]), Decision::Refuse);
    assert_eq!(decision(&[HasSpace, HasSpace, Full, Silent, Silent]), Decision::Refuse, "the third is needed");
    assert_eq!(decision(&[HasSpace, Full, Silent, Silent, Silent]), Decision::Propose, "there is no majority at all");
    assert_eq!(decision(&[Full, Silent, Silent]), Decision::Refuse);
    assert_eq!(decision(&[HasSpace]), Decision::Propose);
    assert_eq!(decision(&[Full]), Decision::Refuse);
}

fn disks(capacity: Option<u64>) -> Arc<Disks> {
    let disk = SimulatedDisk::new();
    disk.set_capacity(capacity);
    let options = Options { segment_bytes: 1 << 20, cache_bytes: 0, seed: 1, threading: Threading::Pumped };
    Arc::new(Disks::new(1, Log::open_on(Arc::new(disk), options).unwrap()))
}

#[test]
fn accepted_entries_take_space_before_they_are_written() {
    let disks = disks(Some(8 << 20));
    let space = disks.free_space().with_reserve;
    let first = disks.accept(space - 1000, EntryContents::WithBodies).unwrap();
    assert!(disks.accept(1001, EntryContents::WithBodies).is_none() && disks.lags_behind());
    let second = disks.accept(1000, EntryContents::WithBodies).unwrap();
    assert!(disks.accept(1, EntryContents::WithBodies).is_none());
    drop((first, second));
    assert!(disks.accept(space, EntryContents::WithBodies).is_some());
}

#[test]
fn a_new_leader_assumes_space_where_it_has_no_report() {
    let (disks, voters) = (disks(None), Voters::from([(1..=5).collect()]));
    let report = |node, free| disks.record_report(node, DiskReport { free, durable: 0 });
    report(2, 0);
    report(3, 1 << 30);
    assert_eq!(disks.decide(&voters, 0), Decision::Propose, "4 and 5 may have space");
    disks.known.lock().first_decision = Instant::now().checked_sub(SILENT_AFTER);
    assert_eq!(disks.decide(&voters, 0), Decision::Refuse, "they are unreachable, and 2 would be needed");
    disks.forget_leadership();
    report(4, 0);
    report(5, 0);
    assert_eq!(disks.decide(&voters, 0), Decision::Refuse, "three disks are full");
}

#[test]
fn while_the_voters_change_both_majorities_need_space() {
    let voters = Voters::from([[1, 2, 3].into(), [3, 4, 5].into()]);
    let full = |full: &'static [u64]| move |node| if full.contains(&node) { Full } else { HasSpace };
    assert_eq!(decide(&voters, 1, full(&[2, 4])), Decision::Propose);
    assert_eq!(decide(&voters, 1, full(&[4, 5])), Decision::Refuse);
    assert_eq!(decide(&voters, 1, full(&[1])), Decision::Transfer);
}
