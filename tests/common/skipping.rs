//! Checks that cannot run here. `scripts/check` counts them, and as root fails unless the kernel is the cause.

use std::io::Write;

/// Report a check that did not run. A reason that the kernel lacks a feature begins with `kernel:`.
pub fn skip(why: &str) {
    let line = format!("SKIPPED: {why} ({})\n", std::thread::current().name().unwrap_or("a test"));
    // Not with `eprint!`: cargo hides that if the test passes.
    std::io::stderr().write_all(line.as_bytes()).expect("standard error");
}

/// Why this machine cannot mount. `scripts/test` finds that out.
pub fn mount_problem() -> Option<String> {
    std::env::var("KEELFS_CANNOT_MOUNT").ok()
}

/// End the test if this machine cannot mount, and so probably cannot create namespaces either.
/// `tests/run/lib/each-test` then counts the test as skipped.
pub fn needs_mounts() {
    if let Some(why) = mount_problem() {
        skip(&why);
        std::panic::resume_unwind(Box::new(why));
    }
}
