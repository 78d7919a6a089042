//! Starts one process for each seed, several at a time, and sums up their outcomes.

use crate::report::{self, Sum};
use crate::world::{Outcome, liveness};
use keelfs_base::bugs::Bug;
use std::collections::BTreeMap;
use std::ops::Range;
use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;

/// Seeds that `cargo test` runs.
const SEEDS: Range<u64> = 1..11;
/// The same for the liveness mode.
const LIVENESS_SEEDS: Range<u64> = 1..11;
/// Seeds that have found a bug, which it runs too. 234: a removed leader transferred its leadership while its leases
/// lasted. 685: a new node got a snapshot whose members had all left. 414: beside a dead node, each try to remove a
/// member took too long.
const REGRESSIONS: [u64; 3] = [234, 414, 685];
/// How much of an unexpected violation is printed.
const OTHERS_CHARS: usize = 60;
/// A bug is missed if this many seeds do not find it.
const BUG_SEEDS_MAX: u64 = 250;

pub fn number(text: &str) -> u64 {
    text.parse().unwrap_or_else(|_| panic!("{text:?} is not the number of a seed"))
}

pub fn range(text: &str) -> Range<u64> {
    let (from, to) = text.split_once("..").unwrap_or_else(|| panic!("{text:?} is not of the form A..B"));
    number(from)..number(to)
}

fn this_program() -> Command {
    Command::new(std::env::current_exe().unwrap_or_else(|e| panic!("cannot find the path of this program: {e}")))
}

/// Run one seed in its own process, with this deliberate bug if there is one.
pub fn run(seed: u64, bug: Option<Bug>) -> Outcome {
    let mut command = this_program();
    command.args(["--one", &seed.to_string()]).stderr(Stdio::piped());
    match bug {
        Some(bug) => command.env("KEELFS_BUG", format!("{bug:?}")),
        None => command.env_remove("KEELFS_BUG"),
    };
    let output = command.output();
    let output = output.unwrap_or_else(|e| panic!("cannot start a run: {e}"));
    let printed = String::from_utf8_lossy(&output.stdout);
    report::parse(&printed).unwrap_or_else(|| Outcome {
        violation: Some(format!("the run ended with {}: {}", output.status, String::from_utf8_lossy(&output.stderr))),
        ..Outcome::default()
    })
}

/// Run the seeds, as many at a time as there are processors, until `report` returns `false`.
fn run_all(seeds: Range<u64>, bug: Option<Bug>, mut report: impl FnMut(u64, &Outcome) -> bool) {
    let (next, end) = (AtomicU64::new(seeds.start), seeds.end);
    let (send, outcomes) = mpsc::channel();
    let workers = std::thread::available_parallelism().map_or(1, |count| count.get());
    std::thread::scope(|scope| {
        for _ in 0..workers {
            let (send, next) = (send.clone(), &next);
            scope.spawn(move || {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end || send.send((seed, run(seed, bug))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(send);
        for (seed, outcome) in outcomes.iter() {
            if !report(seed, &outcome) {
                next.store(end, Ordering::Relaxed);
            }
        }
    });
}

fn print(seed: u64, outcome: &Outcome) {
    match (&outcome.violation, &outcome.void) {
        (Some(violation), _) => println!("seed {seed}: VIOLATION at {} ms: {violation}", outcome.simulated_ms),
        (_, Some(void)) => println!("seed {seed}: void: {void}"),
        _ => {}
    }
}

pub fn seeds(seeds: Range<u64>) -> ExitCode {
    let mut sum = Sum::default();
    run_all(seeds, None, |seed, outcome| {
        print(seed, outcome);
        sum.add(seed, outcome);
        if sum.seeds.is_multiple_of(100) {
            println!("… {} seeds, {} failed", sum.seeds, sum.failed.len());
        }
        true
    });
    sum.print();
    if sum.failed.is_empty() && sum.unanswered().is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The violations that count as finding a bug. Any other violation does not.
fn violations(bug: Bug) -> &'static [&'static str] {
    match bug {
        Bug::NoDedup => &["exactly once: an append was executed more than once"],
        Bug::AcknowledgeBeforeSync => &["durability: ", "votes: "],
        Bug::FullNodeKeepsDeadBodies => &["liveness: "],
        Bug::InstalledBeforeSync => &["identity: "],
        Bug::VoteNotSynced => &["votes: "],
        Bug::WallClockExpiry | Bug::ExpiryWithoutRecheck => &["expired before "],
        Bug::UnorderedReaddir => &["a directory listing shows "],
        Bug::CasNotAtomic => &["linearizability of register "],
        Bug::UnlinkWithoutCheck => &["linearizability of name "],
        Bug::TruncatedDamage => &["durability: "],
        Bug::LockOutlastsSession => &["locks: both were held "],
        Bug::HistoryWithGap => &["events: "],
        Bug::SnapshotDataFreed => &["snapshots: ", "lacks the live body "],
        Bug::RewriteOvertakesWrite => &["bytes that no client wrote", "linearizability of register ", "stale read: "],
        Bug::ReadPassesWrite | Bug::WrittenBlockKept => &["database: "],
        Bug::HorizonAtMatchedIndex | Bug::HorizonSkipsSilentNode | Bug::InstallWithoutBodies => &["have no safe copy "],
        Bug::FreedBodyCalledDead => &["bodies: data node "],
        Bug::ExpiryFollowsDirectory => &["has left its folder", "temporary files: a file has vanished after "],
        Bug::ChangedFileExpires => &["temporary files: a file has vanished soon after "],
        Bug::LockedFileExpires => &["temporary files: a file has vanished while "],
        Bug::TornTransaction => &["half a transaction "],
        Bug::ReadWithoutRecall | Bug::GrantWithoutMarker | Bug::SyncWithoutWait | Bug::LossIgnored => {
            &["write-behind: "]
        }
        Bug::LocalRead
        | Bug::TrustWithoutMajority
        | Bug::VoteAfterRestart
        | Bug::TransferAtOnce
        | Bug::AnnouncedUnheard
        | Bug::LeaseWithoutFirst
        | Bug::HeardBeforeClients
        | Bug::HeardNotAwaited
        | Bug::KeptOvertaken
        | Bug::WriterNotInvalidated
        | Bug::KeptFromEarlierLease
        | Bug::LeaseOutlastsSleep
        | Bug::SoleVoterAtOnce => &["stale read: ", "linearizability of ", "exactly once: a reader at "],
    }
}

/// Check that the deliberate bugs of these names are found, by default all, and print after how many seeds.
pub fn bugs(names: &[&str]) -> ExitCode {
    if !cfg!(feature = "bugs") {
        println!("a build without the feature `bugs` has no deliberate bugs; use tests/run/sim --bugs");
        return ExitCode::FAILURE;
    }
    let named = |name: &&str| {
        Bug::ALL.into_iter().find(|bug| format!("{bug:?}") == *name).unwrap_or_else(|| panic!("there is no bug {name}"))
    };
    let bugs = if names.is_empty() { Bug::ALL.to_vec() } else { names.iter().map(named).collect() };
    let missed: Vec<Bug> = bugs.into_iter().filter(|bug| !is_found(*bug)).collect();
    match missed.as_slice() {
        [] => ExitCode::SUCCESS,
        missed => {
            println!("NOT FOUND within {BUG_SEEDS_MAX} seeds: {missed:?}");
            ExitCode::FAILURE
        }
    }
}

/// A seed finds a bug if it reports one of the bug's violations, and nothing without the bug.
fn is_found(bug: Bug) -> bool {
    if bug == Bug::InstalledBeforeSync {
        return is_found_by_script(bug, "--hung-disk");
    }
    let (mut runs, mut found, mut others) = (0, None, BTreeMap::<String, u64>::new());
    run_all(1..BUG_SEEDS_MAX + 1, Some(bug), |seed, outcome| {
        runs += 1;
        let Some(violation) = &outcome.violation else { return true };
        let violation = violation.lines().next().unwrap_or_default();
        if found.is_none() && violations(bug).iter().any(|words| violation.contains(words)) && is_clean(seed) {
            found = Some((seed, runs, violation.to_owned()));
        } else {
            *others.entry(violation.chars().take(OTHERS_CHARS).collect()).or_default() += 1;
        }
        found.is_none()
    });
    match &found {
        Some((seed, runs, violation)) => println!("{bug:?}: found after {runs} seeds, by seed {seed}: {violation}"),
        None => println!("{bug:?}: NOT found; other violations: {others:?}"),
    }
    found.is_some()
}

fn is_found_by_script(bug: Bug, script: &str) -> bool {
    let output = this_program().arg(script).env("KEELFS_BUG", format!("{bug:?}")).output();
    let output = output.unwrap_or_else(|e| panic!("cannot start a run: {e}"));
    let printed = String::from_utf8_lossy(&output.stdout);
    let is_found = violations(bug).iter().any(|words| printed.contains(words)) && script_passes(script);
    println!("{bug:?}: {}found by {script}: {}", if is_found { "" } else { "NOT " }, printed.trim_end());
    is_found
}

fn script_passes(script: &str) -> bool {
    this_program().arg(script).env_remove("KEELFS_BUG").status().is_ok_and(|status| status.success())
}

fn is_clean(seed: u64) -> bool {
    let outcome = run(seed, None);
    print(seed, &outcome);
    outcome.violation.is_none() && outcome.void.is_none()
}

/// What `cargo test` runs.
pub fn tests() -> ExitCode {
    if !["--full-node", "--hung-disk", "--slow-link"].into_iter().all(script_passes) {
        return ExitCode::FAILURE;
    }
    let given = std::env::var("KEELFS_SEEDS").ok().map(|text| range(&text));
    let regressions = std::thread::spawn(|| REGRESSIONS.into_iter().all(is_clean));
    if !replays_exactly() || !regressions.join().unwrap_or(false) {
        return ExitCode::FAILURE;
    }
    if seeds(liveness::seeds(LIVENESS_SEEDS)) != ExitCode::SUCCESS {
        return ExitCode::FAILURE;
    }
    seeds(given.unwrap_or(SEEDS))
}

/// Check that two runs of one seed have the same events, and that another seed has others.
fn replays_exactly() -> bool {
    let [first, again, other] = std::thread::scope(|scope| {
        [1, 1, 2].map(|seed| scope.spawn(move || run(seed, None))).map(|thread| thread.join().expect("a run"))
    });
    let same = first.trace == again.trace && first.operations == again.operations && first.violation == again.violation;
    let differs = first.trace != other.trace;
    println!("a seed replays exactly ... {}", if same && differs { "ok" } else { "FAILED" });
    same && differs
}
