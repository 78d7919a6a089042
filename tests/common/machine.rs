//! Bounds the load of the tests: a test waits until the machine has room for its nodes.
//!
//! The machine has a *slot* for each node that may run. A slot is the name of an abstract socket, so the bound holds
//! across processes, and a process that dies returns its slots.

use std::cell::RefCell;
use std::io::{BufRead, BufReader, ErrorKind};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::{Command, Stdio};
use std::time::Duration;

/// Set in a process that runs one test. Its parent has the slots.
const HAS_OWN_PROCESS: &str = "KEELFS_TEST_ALONE";
/// For plain `cargo test`. `scripts/test` examines the machine, and sets `KEELFS_TEST_NODES`.
const DEFAULT_SLOTS: usize = 12;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

thread_local! {
    static HELD: RefCell<Vec<UnixDatagram>> = const { RefCell::new(Vec::new()) };
}

/// Wait for room for so many nodes, or for the whole machine if it is smaller. The test keeps the room until it ends.
///
/// Only the first call of a test counts, because tests that hold slots must not wait for each other. So a test that adds
/// nodes to its cluster first calls this with their total.
pub fn reserve(nodes: usize) {
    if std::env::var_os(HAS_OWN_PROCESS).is_some() || HELD.with_borrow(|held| !held.is_empty()) {
        return;
    }
    let slots = super::rounds("KEELFS_TEST_NODES", DEFAULT_SLOTS).max(1);
    let wanted = nodes.min(slots);
    // One test collects slots at a time, so that small tests cannot starve a large one.
    let _turn = claim_any(&["turn".to_owned()]);
    let names: Vec<String> = (0..slots).map(|slot| slot.to_string()).collect();
    HELD.set((0..wanted).map(|_| claim_any(&names)).collect());
}

/// This wait needs no time limit, because each test that holds a name has one.
fn claim_any(names: &[String]) -> UnixDatagram {
    // Each run of `scripts/test` has its own temporary directory, so a suspended run blocks no other.
    let run = std::env::temp_dir().metadata().expect("the temporary directory").ino();
    loop {
        for name in names {
            let address = SocketAddr::from_abstract_name(format!("keelfs-test/{run}/{name}")).expect("a short name");
            match UnixDatagram::bind_addr(&address) {
                Ok(claim) => return claim,
                Err(error) => assert_eq!(error.kind(), ErrorKind::AddrInUse, "{error}"),
            }
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Like [`in_own_process`], while no other test runs a node. For a test that decides which thread gets a processor.
pub fn alone(test: impl FnOnce()) {
    reserve(usize::MAX);
    in_own_process(test);
}

/// Run the body of the current test in a process of its own.
///
/// A test needs this if it serves a mount in its process, or depends on when its files are closed: each program that
/// another test starts holds a copy of all descriptors for a moment.
pub fn in_own_process(test: impl FnOnce()) {
    reserve(1);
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
