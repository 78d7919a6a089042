//! Tests of the linearizability checker that the simulation and the chaos tests use. Histories whose result is known,
//! and random ones: made by a linearizable object, then with a stale read added.

use crate::common::linearizability::register::{self, Input, Output, State};
use crate::common::linearizability::{Call, Verdict};
use proptest::prelude::*;

type Register1 = Call<Input, Output>;

fn check(calls: &[Register1]) -> Verdict {
    register::check(State { value: 0, version: None, at_least: 0 }, calls, 1_000_000)
}

fn call(client: u64, begin: u64, end: u64, input: Input, output: Output) -> Register1 {
    Call { client, begin, input, end: Some((end, output)) }
}

fn write(client: u64, begin: u64, end: u64, value: u64) -> Register1 {
    call(client, begin, end, Input::Write(value), Output::Written(None))
}

fn read(client: u64, begin: u64, end: u64, value: u64) -> Register1 {
    call(client, begin, end, Input::Read, Output::Value(value, None))
}

fn lost(client: u64, begin: u64, input: Input) -> Register1 {
    Call { client, begin, input, end: None }
}

fn holds(calls: &[Register1]) -> bool {
    match check(calls) {
        Verdict::Linearizable => true,
        Verdict::Violated(_) => false,
        Verdict::Undecided(after) => panic!("undecided after {after}"),
    }
}

#[test]
fn known_histories_get_the_right_verdict() {
    assert!(holds(&[]));
    // Overlapping writes may take effect in either order, others only in theirs.
    assert!(holds(&[write(1, 0, 10, 1), write(2, 0, 10, 2), read(3, 11, 12, 1)]));
    assert!(!holds(&[write(1, 0, 10, 1), write(2, 11, 12, 2), read(3, 13, 14, 1)]));
    // Two reads that see two writes in opposite orders.
    assert!(!holds(&[write(1, 0, 10, 1), write(2, 0, 10, 2), read(3, 11, 12, 1), read(3, 13, 14, 2)]));
    // A read that overlaps a write may see it or not. Once one has seen it, later ones must.
    assert!(holds(&[write(1, 0, 10, 1), read(2, 1, 2, 0), read(2, 3, 4, 1)]));
    assert!(!holds(&[write(1, 0, 10, 1), read(2, 1, 2, 1), read(2, 3, 4, 0)]));
    // A write with an unknown outcome may take effect at any time after its begin, or never, but only once.
    let unknown = lost(1, 0, Input::Write(1));
    assert!(holds(&[unknown.clone(), read(2, 1, 2, 0), read(2, 100, 101, 1)]));
    assert!(holds(&[unknown.clone(), read(2, 100, 101, 0)]));
    assert!(!holds(&[unknown.clone(), read(2, 1, 2, 1), write(2, 3, 4, 2), read(2, 5, 6, 2), read(2, 7, 8, 1)]));
    assert!(!holds(&[read(2, 0, 1, 1), lost(1, 2, Input::Write(1))]), "a write takes effect before it begins");
}

#[test]
fn only_one_of_two_swaps_of_a_version_succeeds() {
    let cas = |client, expected, new, output| call(client, 10, 20, Input::Cas { expected, new }, output);
    let first = call(1, 0, 1, Input::Write(1), Output::Written(Some(7)));
    let won = |version| Output::Written(Some(version));
    assert!(holds(&[first.clone(), cas(1, 7, 2, won(9)), cas(2, 7, 3, Output::Mismatch(None))]));
    assert!(!holds(&[first.clone(), cas(1, 7, 2, won(9)), cas(2, 7, 3, won(11))]));
    assert!(!holds(&[first.clone(), cas(1, 7, 2, Output::Mismatch(None))]), "a swap fails without another one");
    assert!(!holds(&[first.clone(), cas(1, 7, 2, won(6))]), "a version goes back");
    let unknown = lost(3, 5, Input::Cas { expected: 7, new: 4 });
    assert!(holds(&[first.clone(), unknown.clone(), cas(1, 7, 2, Output::Mismatch(None)), read(2, 30, 31, 4)]));
    assert!(!holds(&[first.clone(), unknown.clone(), cas(1, 7, 2, won(9)), read(2, 30, 31, 4)]));
    // Nobody read the value of the unknown swap, but it explains why the other failed. A known version narrows it down.
    assert!(holds(&[first.clone(), unknown.clone(), cas(1, 7, 2, Output::Mismatch(None))]));
    assert!(holds(&[first.clone(), unknown.clone(), cas(1, 7, 2, Output::Mismatch(Some(8)))]));
    assert!(!holds(&[first.clone(), unknown, cas(1, 7, 2, Output::Mismatch(Some(6)))]));
    assert!(!holds(&[first, cas(1, 7, 2, Output::Mismatch(Some(8)))]));
}

/// Each call takes effect at an instant between its begin and its end; some responses are lost.
fn linearizable_calls() -> impl Strategy<Value = Vec<Register1>> {
    // Begin, duration, time of the effect, kind, and whether it has an effect and a response.
    let one = (0..400u64, 1..40u64, 0..40u64, 0..10u8, 0..12u8);
    prop::collection::vec(one, 1..40).prop_map(|rows| {
        let mut rows: Vec<_> = rows.into_iter().enumerate().collect();
        rows.sort_by_key(|(number, (begin, length, at, ..))| (begin + at.min(length), *number));
        let (mut value, mut calls) = (0, Vec::new());
        for (number, (begin, length, _, kind, fate)) in rows {
            let (input, output) = match kind {
                0..5 => (Input::Read, Output::Value(value, None)),
                _ => {
                    let new = number as u64 + 1;
                    // A call whose response is lost was executed or not.
                    if fate != 1 {
                        value = new;
                    }
                    (Input::Write(new), Output::Written(None))
                }
            };
            let end = (fate > 1).then_some((begin + length, output));
            calls.push(Call { client: number as u64, begin, input, end });
        }
        calls
    })
}

proptest! {
    #[test]
    fn a_correct_history_passes_and_a_stale_read_fails(calls in linearizable_calls()) {
        prop_assert_eq!(check(&calls), Verdict::Linearizable);
        let mut more = calls.clone();
        more.push(write(0, 1000, 1001, 998));
        more.push(write(0, 1002, 1003, 999));
        more.push(read(0, 1004, 1005, 999));
        prop_assert_eq!(check(&more), Verdict::Linearizable);
        // A value that has been overwritten.
        more.push(read(0, 1006, 1007, 998));
        prop_assert!(matches!(check(&more), Verdict::Violated(_)));
    }
}
