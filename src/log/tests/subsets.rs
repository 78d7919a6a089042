//! Exhaustive power failures: after every step of random sequences, with every subset of the unsynced changes.
//!
//! In `crash`, the time of the failure and the surviving changes are random; here only the sequence is. If there are
//! too many subsets, these are tested: nothing, everything, every prefix, every single piece lost, every single piece
//! kept, and some random ones.

use proptest::prelude::*;

use super::rig::{Op, Rig};
use crate::disk::simulated::Survival;

const SEGMENT_BYTES: u64 = 32 << 10;
/// Up to this number of pieces, all subsets are tested.
const PIECES_MAX: u32 = 6;
const RANDOM_SUBSETS: u64 = 16;

fn op() -> impl Strategy<Value = Op> {
    let entry = || (1usize..120, prop_oneof![6 => 0usize..400, 1 => 1500usize..6000]);
    prop_oneof![
        6 => prop::collection::vec(entry(), 1..4).prop_map(Op::Append),
        3 => Just(Op::Vote),
        2 => (0u64..4).prop_map(Op::Truncate),
        2 => (0u64..5).prop_map(Op::Purge),
        1 => (0u64..3).prop_map(Op::PurgeAhead),
        1 => (0u64..3).prop_map(Op::PurgeOther),
        1 => (0u64..12, 1usize..900).prop_map(|(index, size)| Op::Import(index, size)),
        2 => Just(Op::Commit),
        1 => (0usize..3).prop_map(Op::Snapshot),
        2 => (1u64..4).prop_map(Op::Reclaim),
        6 => Just(Op::Pump),
        1 => Just(Op::Restart),
    ]
}

fn subsets(pieces: u32) -> Vec<u64> {
    if pieces <= PIECES_MAX {
        return (0..1 << pieces).collect();
    }
    let singles = (0..pieces.min(64)).map(|piece| 1u64 << piece);
    let mut subsets: Vec<u64> = singles.clone().flat_map(|one| [one, !one, one - 1]).collect();
    subsets.extend([0, u64::MAX]);
    subsets.extend((1..=RANDOM_SUBSETS).map(|number| number.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    subsets
}

/// The log opens with what survived, continues, and the new records are durable too.
fn check_recovery(rig: &Rig, subset: u64) {
    let mut branch = rig.after(Survival::Subset(subset));
    branch.run(&Op::Append(vec![(40, 300)]));
    branch.run(&Op::Vote);
    branch.run(&Op::Pump);
    assert_eq!(branch.acknowledged() + 1, branch.states.len());
    branch.crash(Survival::Nothing);
    assert_eq!(branch.acknowledged() + 1, branch.states.len());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: cases(), max_shrink_iters: 200, ..ProptestConfig::default() })]

    #[test]
    fn every_prefix_and_every_subset(ops in prop::collection::vec(op(), 1..24)) {
        for operations in 0.. {
            let (rig, halted) = Rig::run_until_halt(SEGMENT_BYTES, &ops, operations);
            if !halted {
                break;
            }
            subsets(rig.disk.unsynced_pieces()).into_iter().for_each(|subset| check_recovery(&rig, subset));
        }
    }
}

/// A tenth of the cases of `crash`, because each is some thousand crashes.
fn cases() -> u32 {
    let given = std::env::var("KEELFS_CASES").ok().and_then(|cases| cases.parse::<u32>().ok());
    (given.unwrap_or(200) / 10).max(1)
}
