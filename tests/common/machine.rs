//! Keeps tests that need a quiet machine apart from those that load it.

use parking_lot::{RwLock, RwLockReadGuard};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

/// Set in a process that runs one test.
const HAS_OWN_PROCESS: &str = "KEELFS_TEST_ALONE";

static MACHINE: RwLock<()> = RwLock::new(());

/// While it exists, no test runs [`alone`].
pub struct Share {
    _guard: RwLockReadGuard<'static, ()>,
}

/// For a test that runs a cluster or computes for long. A test may take several shares.
pub fn share() -> Share {
    Share { _guard: MACHINE.read_recursive() }
}

/// Like [`in_own_process`], while no test has a [`share`]. For a test that decides which thread gets a processor.
pub fn alone(test: impl FnOnce()) {
    let _machine = std::env::var_os(HAS_OWN_PROCESS).is_none().then(|| MACHINE.write());
    run_in_own_process(test);
}

/// Run the body of the current test in a process of its own.
///
/// A test needs this if it serves a mount in its process, or depends on when its files are closed: each program that
/// another test starts holds a copy of all descriptors for a moment.
pub fn in_own_process(test: impl FnOnce()) {
    let _share = share();
    run_in_own_process(test);
}

fn run_in_own_process(test: impl FnOnce()) {
    if std::env::var_os(HAS_OWN_PROCESS).is_some() {
        return test();
    }
    let thread = std::thread::current();
    let name = thread.name().expect("the harness names the thread after the test");
    let mut command = Command::new(std::env::current_exe().expect("this program"));
    command.args(["--exact", name, "--nocapture", "--color=never"]).env(HAS_OWN_PROCESS, "yes").stdout(Stdio::piped());
    let mut child = command.spawn().expect("a process of this program");
    let lines = BufReader::new(child.stdout.as_mut().expect("its output")).split(b'\n').map_while(Result::ok);
    // A mount that a failed test left behind may keep the pipe open, so this does not wait for the end of the output.
    let result = lines
        .map(|line| String::from_utf8_lossy(&line).into_owned())
        .inspect(|line| println!("  {line}"))
        .find(|line| line.starts_with("test result: "))
        .unwrap_or_default();
    let status = child.wait().expect("its status");
    assert!(status.success() && result.contains(" 1 passed;"), "{name} failed in its own process ({status})");
}
