//! Checks that cannot run here. `scripts/check` counts them, and as root fails unless the kernel is the cause.

use std::io::Write;

/// Report a check that did not run. A reason that the kernel lacks a feature begins with `kernel:`.
pub fn skip(why: &str) {
    let line = format!("SKIPPED: {why} ({})\n", std::thread::current().name().unwrap_or("a test"));
    // Not with `eprint!`: cargo hides that if the test passes.
    std::io::stderr().write_all(line.as_bytes()).expect("standard error");
}
