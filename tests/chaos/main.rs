//! Chaos tests: five real processes, each with its own network namespace, disk and mount; clients that use the mounts;
//! a nemesis that kills, pauses, cuts off and powers off; and checks of what the clients saw.
//!
//! `tests/run/chaos` runs them, as root. `cargo test` only tests the checks, with known histories.
//!
//! | part | what it is |
//! |---|---|
//! | `host`, `disk` | namespaces and packet filters; loop-mounted disks that lose power, fill up and fail |
//! | `cluster` | the processes and their status |
//! | `nemesis` | the faults |
//! | `far` | a node and a mount that are 80 ms away |
//! | `mixed` | what nodes of two releases exchange before the faults |
//! | `client`, `workload` | what clients do, and how each workload is checked |
//! | `history`, `final_tree`, `logcheck` | what clients saw; the tree at the end; the committed log |
//! | `selftest` | tests of the checks |
//! | `run`, `failover` | one run; how long a writer waits when the leader is killed |
//!
//! A run is *void*, and counts as failed, if its fault never happened or too few calls succeeded. A call that timed out
//! has an *unknown* outcome: it may have been executed. The method is that of Jepsen (jepsen.io); the linearizability
//! checker is in `tests/common/linearizability`.

#[path = "../common/mod.rs"]
#[allow(dead_code, unused_imports, reason = "these tests use only a part")]
mod common;

mod client;
mod cluster;
mod disk;
mod failover;
mod far;
mod final_tree;
mod history;
mod host;
mod logcheck;
mod mixed;
mod nemesis;
mod run;
mod selftest;
mod workload;

use clap::Parser;
use cluster::Setup;
use far::Link;
use host::Network;
use nemesis::Nemesis;
use run::{Plan, Report};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::rc::Rc;
use std::time::{Duration, Instant};

#[derive(Parser)]
#[command(name = "tests/run/chaos", about = "Break a cluster of five in every way, while clients use it")]
struct Arguments {
    /// Number of runs; they go through the selected nemeses in turn [default: one run of each]
    #[arg(long)]
    runs: Option<usize>,
    /// How long the nemesis is active in each run
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// Names of nemeses, comma-separated [default: all]
    #[arg(long, value_delimiter = ',')]
    nemesis: Vec<String>,
    /// Seed of the first run; each further run uses the next one [default: the time]
    #[arg(long)]
    seed: Option<u64>,
    /// The keelfs program [default: the one that was built with this test]
    #[arg(long)]
    bin: Option<PathBuf>,
    /// A program of an earlier release, for every other node and two of the mounts
    #[arg(long)]
    mixed: Option<PathBuf>,
    /// Directory for disks and mounts, which need some gigabytes, mostly sparse [default: a temporary directory]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Factor by which clients pause longer, for slow machines
    #[arg(long, default_value_t = 1)]
    ease: u64,
    /// Let the mounts serve stale data, which the checks must notice, so that the runs fail
    #[arg(long)]
    stale_reads: bool,
    /// Mount with write-behind, unless the fault is meant to end a session
    #[arg(long)]
    write_behind: bool,
    /// Start three nodes instead of five
    #[arg(long)]
    three: bool,
    /// Make a minority of the nodes witnesses
    #[arg(long)]
    witnesses: bool,
    /// Put the last node and its mount 80 ms away from the others
    #[arg(long, conflicts_with = "failover")]
    far: bool,
    /// Lose this share of the packets to and from the far node
    #[arg(long, value_name = "PERCENT", default_value_t = 0, requires = "far")]
    loss: u8,
    /// A workload that each run has, beside random ones
    #[arg(long)]
    workload: Option<String>,
    /// Skip nemeses that this machine does not support; otherwise they are an error
    #[arg(long)]
    allow_skips: bool,
    /// Kill the leader this many times while a writer is working, and print how long it waited
    #[arg(long, value_name = "KILLS")]
    failover: Option<usize>,
    /// List the nemeses, with the rows of FAULTS.md that they cover
    #[arg(long)]
    list: bool,
}

impl Arguments {
    fn size(&self) -> u64 {
        if self.three { 3 } else { cluster::NODES_MAX }
    }
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().collect();
    match arguments.get(1).map(String::as_str) {
        Some("client") => client::main(arguments.get(2).map_or("", String::as_str)),
        Some("holder") if arguments.len() == 3 => nemesis::holder(&arguments[2]),
        Some("writer") if arguments.len() == 4 => failover::writer(&arguments[2], &arguments[3]),
        Some("run") => chaos(Arguments::parse_from(&arguments[1..])),
        _ => test_the_checks(),
    }
}

/// Test what needs neither root nor minutes.
fn test_the_checks() -> ExitCode {
    println!("chaos: NOT RUN, because it needs root and several minutes; run tests/run/chaos");
    match selftest::all() {
        Ok(cases) => {
            println!("chaos: the checks are right about {cases} known histories");
            ExitCode::SUCCESS
        }
        Err(why) => {
            println!("chaos: FAIL: a check is wrong: {why}");
            ExitCode::FAILURE
        }
    }
}

fn chaos(arguments: Arguments) -> ExitCode {
    if arguments.list {
        nemesis::ALL.iter().for_each(|nemesis| println!("{:<20} rows {}", nemesis.name, nemesis.about));
        return ExitCode::SUCCESS;
    }
    let chosen = match chosen(&arguments) {
        Ok(chosen) => chosen,
        Err(why) => {
            eprintln!("chaos: {why}");
            return ExitCode::from(2);
        }
    };
    let root = root(&arguments);
    host::sweep(&root);
    let network = Rc::new(Network::build(cluster::EXTRA_NODE));
    // The network comes first: if this process is killed, the next sweep must find its namespaces in /run/netns.
    host::isolate_mounts();
    let passed = match arguments.failover {
        Some(kills) => fail_over(&arguments, kills, &root, &network),
        None => run_all(&arguments, &chosen, &root, &network),
    };
    drop(network);
    // Failed runs keep their histories there.
    let _ = std::fs::remove_dir(&root);
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The selected nemeses, without those that this machine does not support if they may be skipped.
fn chosen(arguments: &Arguments) -> Result<Vec<&'static Nemesis>, String> {
    let names: Vec<&str> = match arguments.nemesis.as_slice() {
        [] => nemesis::ALL.iter().map(|nemesis| nemesis.name).collect(),
        named => named.iter().map(String::as_str).collect(),
    };
    let mut programs = vec![binary(arguments)];
    programs.extend(arguments.mixed.clone());
    let (mut chosen, mut skipped) = (Vec::new(), 0);
    for name in names {
        let nemesis = nemesis::named(name).ok_or_else(|| format!("there is no nemesis {name}; --list lists them"))?;
        match programs.iter().find_map(|program| nemesis.lacks(&program.to_string_lossy())) {
            Some(why) => {
                println!("chaos: SKIPPED: {name}: {why}");
                skipped += 1;
            }
            None => chosen.push(nemesis),
        }
    }
    if skipped > 0 && !arguments.allow_skips {
        return Err(format!("this machine does not support {skipped} nemeses; --allow-skips skips them"));
    }
    if chosen.is_empty() { Err("this machine supports none of these nemeses".into()) } else { Ok(chosen) }
}

fn root(arguments: &Arguments) -> PathBuf {
    let root = arguments.dir.clone().unwrap_or_else(|| host::default_root(&std::process::id().to_string()));
    std::fs::create_dir_all(&root).unwrap_or_else(|e| panic!("cannot make {}: {e}", root.display()));
    root.canonicalize().unwrap_or_else(|e| panic!("cannot use {}: {e}", root.display()))
}

fn binary(arguments: &Arguments) -> PathBuf {
    let named = arguments.bin.clone().unwrap_or_else(|| env!("CARGO_BIN_EXE_keelfs").into());
    named.canonicalize().unwrap_or_else(|e| panic!("cannot use {}: {e}", named.display()))
}

fn fail_over(arguments: &Arguments, kills: usize, root: &Path, network: &Rc<Network>) -> bool {
    let directory = root.join("failover");
    std::fs::create_dir_all(&directory).unwrap_or_else(|e| panic!("cannot make {}: {e}", directory.display()));
    let binary = binary(arguments);
    let setup = Setup {
        binary,
        mixed: arguments.mixed.clone(),
        directory: directory.clone(),
        timeout_s: 30,
        stale_reads: false,
        write_behind: false,
        size: arguments.size(),
        witnesses: arguments.witnesses,
        own_clocks: false,
    };
    match failover::measure(kills, setup, network) {
        Ok(()) => std::fs::remove_dir_all(&directory).is_ok(),
        Err(why) => {
            println!("fail-over: FAIL: {why}; see {}", directory.display());
            false
        }
    }
}

/// Totals of all runs.
#[derive(Default)]
struct Totals {
    runs: u64,
    bad: u64,
    ok: u64,
    failed: u64,
    unknown: u64,
    entries: usize,
    /// For each nemesis: runs, episodes, failed runs, the longest call.
    by_nemesis: BTreeMap<&'static str, (u64, u64, u64, Duration)>,
    bad_seeds: Vec<(u64, &'static str)>,
}

fn run_all(arguments: &Arguments, chosen: &[&'static Nemesis], root: &Path, network: &Rc<Network>) -> bool {
    let now = || std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let first_seed = arguments.seed.unwrap_or_else(|| now().as_secs());
    let far = arguments.far.then(|| Rc::new(Link::build(arguments.size(), arguments.loss)));
    let (begun, mut totals) = (Instant::now(), Totals::default());
    for number in 0..arguments.runs.unwrap_or(chosen.len()) {
        // The nemesis depends on the seed, so that seed and list repeat a run.
        let seed = first_seed + number as u64;
        let nemesis = chosen[(seed % chosen.len() as u64) as usize];
        let directory = root.join(format!("run-{seed}"));
        std::fs::create_dir_all(&directory).unwrap_or_else(|e| panic!("cannot make {}: {e}", directory.display()));
        let plan = Plan {
            seed,
            nemesis,
            seconds: arguments.seconds,
            binary: binary(arguments),
            mixed: arguments.mixed.clone(),
            directory: directory.clone(),
            ease: arguments.ease,
            stale_reads: arguments.stale_reads,
            write_behind: arguments.write_behind,
            size: arguments.size(),
            witnesses: arguments.witnesses,
            far: far.clone(),
            workload: arguments.workload.clone(),
        };
        let run_begun = Instant::now();
        let report = run::run(&plan, network);
        show(&plan, &report, run_begun.elapsed());
        if totals.add(&plan, &report) {
            let _ = std::fs::remove_dir_all(&directory);
        } else {
            println!("    histories and logs are in {}", directory.display());
        }
    }
    totals.show(begun.elapsed());
    totals.bad == 0
}

fn show(plan: &Plan, report: &Report, took: Duration) {
    let verdict = match (report.violations.is_empty(), report.void.is_empty()) {
        (false, _) => "VIOLATED",
        (true, false) => "VOID",
        (true, true) => "ok",
    };
    println!(
        "seed {:<10} {:<20} {:>6} ok ({:>5} under the fault) {:>4} failed {:>4} unknown, longest call {:>6.2} s, {:>6} entries, {:>3.0} s  {verdict}",
        plan.seed,
        plan.nemesis.name,
        report.ok,
        report.under_fault,
        report.failed,
        report.unknown,
        report.longest.as_secs_f64(),
        report.entries,
        took.as_secs_f64()
    );
    println!(
        "    {}; {} requests were repeated; {}",
        report.workloads.join(" "),
        report.repeated,
        report.stages.trim()
    );
    report.notes.iter().for_each(|note| println!("    {note}"));
    report.void.iter().for_each(|why| println!("    VOID: {why}"));
    report.violations.iter().for_each(|what| println!("    VIOLATION: {what:.3000}"));
}

impl Totals {
    /// Returns whether the run passed.
    fn add(&mut self, plan: &Plan, report: &Report) -> bool {
        let good = report.violations.is_empty() && report.void.is_empty();
        self.runs += 1;
        self.ok += report.ok;
        self.failed += report.failed;
        self.unknown += report.unknown;
        self.entries += report.entries;
        self.bad += u64::from(!good);
        let row = self.by_nemesis.entry(plan.nemesis.name).or_default();
        *row = (row.0 + 1, row.1 + report.episodes, row.2 + u64::from(!good), row.3.max(report.longest));
        if !good {
            self.bad_seeds.push((plan.seed, plan.nemesis.name));
        }
        good
    }

    fn show(&self, took: Duration) {
        println!("\nnemesis               runs  episodes  bad  longest call");
        for (name, (runs, episodes, bad, longest)) in &self.by_nemesis {
            println!("{name:<20}  {runs:>4}  {episodes:>8}  {bad:>3}  {:>10.2} s", longest.as_secs_f64());
        }
        println!(
            "chaos: {} runs, {} bad; {} calls ok, {} failed, {} unknown; {} log entries; {:.0} s",
            self.runs,
            self.bad,
            self.ok,
            self.failed,
            self.unknown,
            self.entries,
            took.as_secs_f64()
        );
        for (seed, name) in &self.bad_seeds {
            println!("chaos: to repeat, keep the other options: --runs 1 --nemesis {name} --seed {seed}");
        }
    }
}
