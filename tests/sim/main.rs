//! The whole cluster with clients that keep answers, in one thread, with simulated clocks, network and disks.
//!
//! A seed determines everything, so a run can be repeated exactly. Each seed runs in a process of its own, because
//! libraries keep counters for each process that seed their random choices.
//!
//! `sim` checks that a seed replays exactly, then runs the seeds of `KEELFS_SEEDS` (`A..B`), or a few by default;
//! `sim --seeds A..B` runs these seeds; `sim --bugs [NAME…]` checks that each deliberate bug, or these, are found;
//! `sim --one SEED` runs one seed in this process, and with `KEELFS_SIM_TRACE` prints every event;
//! `sim --liveness A..B` runs these seeds of the mode [`world::liveness`], counted from its first seed;
//! `sim --full-node`, `--hung-disk` and `--slow-link` run only the scripts [`world::full_node`], [`world::hung_disk`]
//! and [`world::slow_link`], with which `sim` begins.
//!
//! Absent: scrubbing, and the kernel's side of the mounts. The chaos tests cover these.

#[path = "../common/linearizability/mod.rs"]
mod linearizability;

mod ballast;
mod borrowers;
mod clients;
mod coordinators;
mod databases;
mod history;
mod invariants;
mod keepers;
mod lockers;
mod nemesis;
mod network;
mod node;
mod operator;
mod os;
mod report;
mod runner;
mod temporaries;
mod trace;
mod watchers;
mod world;

use parking_lot::Mutex;
use std::process::ExitCode;

static PANICKED: Mutex<Option<String>> = Mutex::new(None);

/// The first panic of any task. The runtime catches panics, so they would go unnoticed.
pub fn panicked() -> Option<String> {
    PANICKED.lock().clone()
}

fn note_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let first = PANICKED.lock().get_or_insert_with(|| panic.to_string()).clone();
        eprintln!("{first}");
    }));
}

/// With `RUST_LOG`, log to standard error. This happens on another thread: each hash map that is created on this thread
/// changes the keys, and so the order, of all later ones.
fn start_logging() {
    if std::env::var_os("RUST_LOG").is_none() {
        return;
    }
    let start = || {
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        tracing_subscriber::fmt().with_env_filter(filter).without_time().with_writer(std::io::stderr).init();
    };
    std::thread::spawn(start).join().unwrap_or_else(|_| panic!("cannot start logging"));
}

fn play(story: &str, script: fn() -> invariants::Check) -> ExitCode {
    note_panics();
    start_logging();
    let violation = script().err();
    println!("{story} ... {}", violation.as_deref().unwrap_or("ok"));
    if violation.is_none() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["--one", seed] => {
            note_panics();
            start_logging();
            let outcome = world::World::new(runner::number(seed)).run();
            println!("{}", report::line(&outcome));
            ExitCode::SUCCESS
        }
        ["--full-node"] => play("a full node catches up with the witness", world::full_node::play),
        ["--hung-disk"] => play("a node rejoins after its disk has hung", world::hung_disk::play),
        ["--slow-link"] => play("a leader gives way beside a slow link", world::slow_link::play),
        ["--bugs", names @ ..] => runner::bugs(names),
        ["--seeds", range] => runner::seeds(runner::range(range)),
        ["--liveness", range] => runner::seeds(world::liveness::seeds(runner::range(range))),
        // Other arguments come from cargo and select single tests, which this program does not have.
        _ => runner::tests(),
    }
}
