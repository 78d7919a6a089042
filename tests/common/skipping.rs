//! Checks that cannot run here. `scripts/check` counts them, and as root fails unless the kernel is the cause.

use std::io::Write;
use std::process::Command;

/// Arguments of unshare(1) that try all kinds of namespaces that the tests use.
const NAMESPACES: &str = "--net --mount --pid --fork --mount-proc ip link set lo up";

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
        "root" if !rustix::process::geteuid().is_root() => Some("needs root".to_owned()),
        // Most of these tests also act as other users.
        "root" => problem_with("setpriv"),
        "mounts" => mount_problem(),
        "namespaces" => ["root", "mounts", "ip"].into_iter().find_map(problem_with).or_else(namespace_problem),
        program => (!succeeds(&format!("command -v {program}"))).then(|| format!("the program {program} is missing")),
    }
}

fn namespace_problem() -> Option<String> {
    let works = succeeds(&format!("unshare {NAMESPACES}"));
    (!works).then(|| "cannot set up namespaces; start the container with --privileged".to_owned())
}

/// Whether namespaces work here only within a user namespace, as for an ordinary user.
pub fn needs_user_namespace() -> bool {
    let lacks_rights = mount_problem().is_none() && problem_with("namespaces").is_some();
    lacks_rights && succeeds(&format!("unshare --map-root-user {NAMESPACES}"))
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
