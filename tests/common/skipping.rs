//! Checks that cannot run here. `scripts/check` counts them, and as root fails unless the kernel is the cause.

use std::io::Write;
use std::process::Command;

/// Report a check that did not run. A reason that the kernel lacks a feature begins with `kernel:`.
pub fn skip(why: &str) {
    let line = format!("SKIPPED: {why} ({})\n", std::thread::current().name().unwrap_or("a test"));
    // Not with `eprint!`: cargo hides that if the test passes.
    std::io::stderr().write_all(line.as_bytes()).expect("standard error");
}

/// Whether this machine lacks one of these needs, which are separated by spaces. Then the check is reported as skipped.
/// A need is `root`, `mounts`, `namespaces` (of all kinds, as root), or the name of a program.
#[must_use]
pub fn lacks(needs: &str) -> bool {
    let Some(why) = needs.split_whitespace().find_map(problem_with) else { return false };
    skip(&why);
    true
}

fn problem_with(need: &str) -> Option<String> {
    match need {
        "root" => (!rustix::process::geteuid().is_root()).then(|| "needs root".to_owned()),
        "mounts" => mount_problem(),
        "namespaces" => ["root", "mounts", "ip"].into_iter().find_map(problem_with).or_else(namespace_problem),
        program => (!succeeds(&format!("command -v {program}"))).then(|| format!("the program {program} is missing")),
    }
}

fn namespace_problem() -> Option<String> {
    let works = succeeds("unshare --net --mount --pid --fork --mount-proc ip link set lo up");
    (!works).then(|| "cannot set up namespaces; start the container with --privileged".to_owned())
}

fn succeeds(line: &str) -> bool {
    Command::new("sh").args(["-c", line]).output().expect("a shell").status.success()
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
