// Counts that depend on the speed of the machine: caches and leases end by the clock.
//
// A test only notes such a count. `scripts/measure counts` runs these tests on an idle machine, and checks the bounds.
// Unit tests in `src` include this file.

use std::io::Write;
use std::ops::RangeInclusive;

pub fn note_count(what: &str, count: f64, expected: RangeInclusive<u64>) {
    let Some(path) = std::env::var_os("KEELFS_COUNTS") else { return };
    let mut file = std::fs::File::options().append(true).open(path).expect("the file for counts");
    writeln!(file, "{count:.0} {} {} {what}", expected.start(), expected.end()).expect("a line");
}
