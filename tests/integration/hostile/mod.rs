//! Untrusted input: the fuzz targets of `.fuzz/`, run briefly on stable Rust. `KEELFS_CASES=20000` tries more cases.
//!
//! Random bytes fail at the first checksum. So most cases are valid input in which a few bytes have been changed and
//! all checksums recomputed.

mod checksums;
mod targets;

use checksums::{records, segment_with_checksums, snapshot_with_checksums};
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::FileFailurePersistence;
use std::path::Path;

fn cases(default: u32) -> ProptestConfig {
    let cases = std::env::var("KEELFS_CASES").ok().and_then(|cases| cases.parse().ok()).unwrap_or(default);
    let regressions = FileFailurePersistence::Direct("tests/integration/hostile/regressions.txt");
    ProptestConfig { cases, failure_persistence: Some(Box::new(regressions)), ..ProptestConfig::default() }
}

fn fixture(name: &str) -> Vec<u8> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name);
    std::fs::read(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// One valid command for each line of the fixture.
fn valid_commands() -> Vec<Vec<u8>> {
    let text = String::from_utf8(fixture("raft-formats.txt")).expect("text");
    let hex = |line: &str| line.split_whitespace().nth(1).map(str::to_owned);
    let byte = |hex: &str, at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex");
    text.lines().filter_map(hex).map(|hex| (0..hex.len()).step_by(2).map(|at| byte(&hex, at)).collect()).collect()
}

fn random_bytes() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(any::<u8>(), 0..300)
}

fn edits() -> impl Strategy<Value = Vec<(Index, u8)>> {
    let byte = prop_oneof![Just(0), Just(1), Just(255), any::<u8>()];
    prop::collection::vec((any::<Index>(), byte), 1..6)
}

/// Replace bytes at the given offsets, or anywhere if none are given.
fn edit(mut bytes: Vec<u8>, edits: &[(Index, u8)], offsets: &[usize]) -> Vec<u8> {
    for (at, byte) in edits {
        let at = match offsets {
            [] => at.index(bytes.len()),
            offsets => *at.get(offsets),
        };
        bytes[at] = *byte;
    }
    bytes
}

/// Without this, the tests below could pass because all their input was invalid from the start.
#[test]
fn unchanged_input_is_valid() {
    assert!(targets::segment(&segment_with_checksums(fixture("log/0000000000000001.seg"))));
    assert!(targets::snapshot(&snapshot_with_checksums(fixture("log/snapshot-00000000000000000001"))));
    assert!(valid_commands()[..4].iter().all(|command| targets::command(command)));
    assert!(targets::attribute(b"\x0230s"));
    assert_eq!(targets::cs733(b"\x05read a\r\nwrite b 3 60\r\nabc\r\n"), 2);
}

proptest! {
    #![proptest_config(cases(500))]

    #[test]
    fn no_frame_causes_a_panic(
        bytes in random_bytes(),
        header in random_bytes(),
        body in random_bytes(),
        kind: u8,
        wrong_length in prop::option::of(any::<u32>()),
    ) {
        targets::frame(&bytes);
        let mut frame = vec![b'k', b'f', keelfs_net::PROTOCOL, kind, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0];
        frame.extend_from_slice(&wrong_length.unwrap_or(header.len() as u32).to_le_bytes());
        frame.extend_from_slice(&(body.len() as u32).to_le_bytes());
        let sum = crc32c::crc32c_append(crc32c::crc32c(&frame), &header);
        frame.extend_from_slice(&sum.to_le_bytes());
        frame.extend_from_slice(&crc32c::crc32c(&body).to_le_bytes());
        frame.extend_from_slice(&header);
        frame.extend_from_slice(&body);
        prop_assert_eq!(targets::frame(&frame), wrong_length.is_none_or(|length| length as usize == header.len()));
    }

    #[test]
    fn no_message_causes_a_panic(kind in prop_oneof![1..14u8, 64..66u8, any::<u8>()], cut: u8, rest in random_bytes()) {
        targets::message(&[&[kind, cut][..], &rest].concat());
        targets::message(&[&[kind, cut, 1][..], &rest].concat());
    }

    #[test]
    fn no_command_causes_a_panic(which: Index, edits in edits(), random in random_bytes()) {
        targets::command(&random);
        let valid = valid_commands();
        targets::command(&edit(which.get(&valid).clone(), &edits, &[]));
    }

    #[test]
    fn no_attribute_value_causes_a_panic(which: u8, random in random_bytes(), word in "[0-9]{0,30}[-+.a-zA-Z0-9:\\n= ]{0,30}") {
        targets::attribute(&[&[which][..], &random].concat());
        targets::attribute(&[&[which][..], word.as_bytes()].concat());
    }

    #[test]
    fn no_cs733_request_causes_a_panic(
        piece: u8,
        random in random_bytes(),
        line in "((read|write|cas|delete|x) [a-z ]{0,9} -?[0-9]{0,25} ?[0-9]{0,5}\r?\n?){1,9}",
    ) {
        targets::cs733(&[&[piece][..], &random].concat());
        targets::cs733(&[&[piece][..], line.as_bytes(), &random].concat());
    }
}

proptest! {
    #![proptest_config(cases(300))]

    #[test]
    fn no_segment_causes_a_panic(
        which in 1..3u8,
        edits in edits(),
        in_commands: bool,
        fix_checksums in prop::bool::weighted(0.8),
    ) {
        let valid = fixture(&format!("log/000000000000000{which}.seg"));
        let heads: Vec<usize> = records(&valid).iter().flat_map(|at| *at + 8..*at + 56).chain(8..60).collect();
        let commands = records(&valid).into_iter().flat_map(|at| at + 64..at + 200);
        let offsets: Vec<usize> = if in_commands { commands.collect() } else { heads };
        let edited = edit(valid, &edits, &offsets);
        targets::segment(&if fix_checksums { segment_with_checksums(edited) } else { edited });
    }

    /// Extreme numbers in the fields of records and in the ids of commands.
    #[test]
    fn no_number_in_a_segment_causes_a_panic(
        which in 1..3u8,
        edits in prop::collection::vec((any::<Index>(), any::<Index>(), any::<Index>()), 1..4),
    ) {
        const FIELDS: [usize; 13] = [16, 24, 32, 40, 44, 48, 56, 65, 73, 81, 90, 98, 106];
        const VALUES: [u64; 6] = [u64::MAX, u64::MAX - 1, 1 << 63, u32::MAX as u64, 1 << 31, 0];
        let mut segment = fixture(&format!("log/000000000000000{which}.seg"));
        let records = records(&segment);
        for (record, field, value) in edits {
            let at = record.get(&records) + field.get(&FIELDS);
            let width = if (40..64).contains(field.get(&FIELDS)) { 4 } else { 8 };
            segment[at..at + width].copy_from_slice(&value.get(&VALUES).to_le_bytes()[..width]);
        }
        targets::segment(&segment_with_checksums(segment));
    }

    #[test]
    fn no_snapshot_causes_a_panic(edits in edits(), fix_checksums: bool) {
        let edited = edit(fixture("log/snapshot-00000000000000000001"), &edits, &[]);
        targets::snapshot(&if fix_checksums { snapshot_with_checksums(edited) } else { edited });
    }
}
