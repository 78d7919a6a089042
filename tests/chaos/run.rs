//! One run: a new cluster, clients, a nemesis, healing, and all checks.

use crate::client::{THIS_PROGRAM, Task};
use crate::cluster::{Cluster, PATIENCE, Setup, wait};
use crate::common::random::{Choose, Rng};
use crate::far::{self, Link, Observer};
use crate::final_tree::FinalTree;
use crate::history::{Call, History, Nanos, Op, Outcome, now};
use crate::host::{self, Network, until};
use crate::nemesis::{Context, Needs, Nemesis};
use crate::workload::{self, Workload};
use crate::{logcheck, mixed};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// How long clients may take to finish; longer than any call may take.
const CLIENTS_LIMIT: Duration = Duration::from_secs(75);
const WARM_UP: Duration = Duration::from_secs(3);
/// Multiplied by `ease`, because each workload should try something in this time.
const COOL_DOWN: Duration = Duration::from_secs(4);
/// How late expiries may be at the end of a run.
const EXPIRY_LIMIT: Duration = Duration::from_secs(60);
/// Files that are created after the clocks are right again should expire in this time.
const COOL_DOWN_OF_CLOCKS: Duration = Duration::from_secs(9);
/// A run is void if fewer calls succeed for each second of its episodes. The time between episodes does not count.
const CALLS_PER_SECOND_MIN: u64 = 8;
/// The same for faults that stop all service. Here the time after each episode counts.
const CALLS_PER_SECOND_OF_OUTAGES_MIN: u64 = 1;
/// How many files must expire by the wall clock after it was wrong.
const EXPIRIES_BY_CLOCK_MIN: usize = 3;
/// How many calls must be checked against a log whose beginning was purged.
const JUDGED_BY_LOG_MIN: usize = 100;
/// How many calls end a run. The first ones may not count for the log, because no read has seen a new version yet.
const CLOSING_CALLS: usize = 2 * JUDGED_BY_LOG_MIN;
const DEFAULT_TIMEOUT_S: u64 = 30;
/// Number of workloads in one run.
const WORKLOADS: usize = 6;
/// libfaketime reads the file with the clock's offset again when its copy is more than one second old, in whole
/// seconds. So it can take two seconds until a corrected clock is in use.
const CLOCKS_ARE_READ: Duration = Duration::from_secs(3);
/// The name of the file that appears when all clocks are right again.
const CLOCKS_ARE_RIGHT: &str = "clocks-are-right";

pub struct Plan {
    pub seed: u64,
    pub nemesis: &'static Nemesis,
    pub seconds: u64,
    pub binary: PathBuf,
    pub mixed: Option<PathBuf>,
    pub directory: PathBuf,
    pub ease: u64,
    pub stale_reads: bool,
    pub write_behind: bool,
    pub size: u64,
    pub witnesses: bool,
    pub far: Option<Rc<Link>>,
    pub workload: Option<String>,
}

/// The result of a run.
#[derive(Default)]
pub struct Report {
    pub ok: u64,
    /// How many of them ended while a fault was active.
    pub under_fault: u64,
    /// When faults were active, for each episode.
    pub fault_times: Vec<Range<Nanos>>,
    pub failed: u64,
    pub unknown: u64,
    pub episodes: u64,
    /// The duration of the longest successful call.
    pub longest: Duration,
    pub entries: usize,
    pub repeated: usize,
    pub workloads: Vec<&'static str>,
    pub violations: Vec<String>,
    /// Why the run proves nothing.
    pub void: Vec<String>,
    pub notes: Vec<String>,
    pub stages: String,
}

pub fn run(plan: &Plan, network: &Rc<Network>) -> Report {
    let mut report = Report::default();
    if let Err(why) = try_run(plan, network, &mut report) {
        report.violations.push(why);
    }
    network.drop_packets(&[]);
    let left = network.processes();
    if !left.is_empty() {
        report.violations.push(format!("left running: processes {left:?}"));
    }
    let left = host::mounts_below(&plan.directory);
    if !left.is_empty() {
        report.violations.push(format!("left mounted: {left:?}"));
        host::unmount_below(&plan.directory);
    }
    report
}

fn try_run(plan: &Plan, network: &Rc<Network>, report: &mut Report) -> Result<(), String> {
    let mut rng = Rng::with_seed(plan.seed);
    let setup = Setup {
        binary: plan.binary.clone(),
        mixed: plan.mixed.clone(),
        directory: plan.directory.clone(),
        timeout_s: if plan.nemesis.unnoticed { DEFAULT_TIMEOUT_S } else { *rng.pick(&[4, 10, DEFAULT_TIMEOUT_S]) },
        stale_reads: plan.stale_reads,
        write_behind: plan.write_behind && !plan.nemesis.errors.contains(&"ESTALE"),
        size: plan.size,
        witnesses: plan.witnesses,
        own_clocks: plan.nemesis.needs == Needs::Clocks,
    };
    let chosen = choose(&mut rng, plan.nemesis.wants.iter().copied().chain(plan.workload.as_deref()))?;
    report.workloads = chosen.iter().map(|workload| workload.name).collect();
    let mut stages = Stages::new();
    let mut cluster = Cluster::start(setup, network.clone())?;
    stages.end("start");
    if plan.witnesses {
        write_old_data(&cluster)?;
    }
    prepare(&cluster, &chosen)?;
    stages.end("prepare");
    let started = now();
    let main_phase = Phase { suffix: "", first_client: 0, workloads: &report.workloads, ease: plan.ease, started };
    let mut clients = Clients::start(&cluster, plan, &main_phase)?;
    let observer = plan.far.as_deref().map(|link| Observer::start(&cluster, link)).transpose()?;
    std::thread::sleep(WARM_UP);
    if plan.mixed.is_some() {
        // The release that leads last meets the first fault.
        let is_earlier_first = rng.percent(50);
        for is_earlier in [is_earlier_first, !is_earlier_first] {
            report.notes.push(mixed::lead_and_send_snapshot(&mut cluster, is_earlier)?);
        }
        stages.end("releases");
    }
    let episodes = run_episodes(plan, &mut cluster, &mut rng, report);
    let healed = now();
    stages.end("nemesis");
    let healthy = episodes.and_then(|()| cluster.wait_until_healthy());
    let clocks = plan.nemesis.needs == Needs::Clocks;
    if clocks {
        std::thread::sleep(CLOCKS_ARE_READ);
    }
    fs::write(plan.directory.join(CLOCKS_ARE_RIGHT), "").map_err(|e| format!("cannot notify the clients: {e}"))?;
    std::thread::sleep(if clocks { COOL_DOWN_OF_CLOCKS } else { COOL_DOWN * plan.ease as u32 });
    if let Some(observer) = observer {
        observer.finish(report);
    }
    report.violations.extend(clients.stop());
    stages.end("clients");
    let mut history = load(&clients.histories)?;
    count(&history, healed, plan, report);
    healthy?;
    // The log of write-behind is not replayed.
    if !cluster.setup.write_behind {
        let closing_histories = make_closing_calls(&cluster, plan, started, report)?;
        history = load(&[clients.histories.as_slice(), &closing_histories].concat())?;
        stages.end("closing");
    }
    report.violations.extend(unexpected_ends(&mut cluster));
    let result = check(&mut cluster, &chosen, &history, report, &mut stages);
    report.stages = stages.summary;
    result
}

fn load(histories: &[PathBuf]) -> Result<History, String> {
    History::load(histories).map_err(|e| format!("cannot read the history: {e}"))
}

/// End the log with small entries, and return the histories of their calls.
///
/// A node can purge its log at any time until it stops, also because the clients have ended. It keeps only the last
/// megabytes, which a few large files can fill. These calls fit there, so enough calls can be checked against the log.
fn make_closing_calls(
    cluster: &Cluster,
    plan: &Plan,
    started: Nanos,
    report: &mut Report,
) -> Result<Vec<PathBuf>, String> {
    let first_client = workload::ALL.len() as u64;
    let phase = Phase { suffix: "-closing", first_client, workloads: &["register"], ease: 1, started };
    let mut clients = Clients::start(cluster, plan, &phase)?;
    // A history cannot be read before its client has begun, or while its last line is incomplete.
    until(PATIENCE, || load(&clients.histories).is_ok_and(|history| history.ops.len() >= CLOSING_CALLS));
    report.violations.extend(clients.stop());
    report_errors(&load(&clients.histories)?, plan, report);
    Ok(clients.histories.clone())
}

/// The duration of each part of a run.
struct Stages {
    last: Instant,
    summary: String,
}

impl Stages {
    fn new() -> Stages {
        Stages { last: Instant::now(), summary: String::new() }
    }

    fn end(&mut self, what: &str) {
        self.summary += &format!("{what} {:.1} s  ", self.last.elapsed().as_secs_f64());
        self.last = Instant::now();
    }
}

/// Registers, warm caches, the wanted workloads, and random others.
fn choose<'a>(rng: &mut Rng, wants: impl Iterator<Item = &'a str>) -> Result<Vec<&'static Workload>, String> {
    let mut chosen: Vec<&Workload> = workload::ALL.iter().take(2).collect();
    for name in wants {
        chosen.retain(|workload| workload.name != name);
        let wanted = workload::ALL.iter().find(|workload| workload.name == name);
        chosen.push(wanted.ok_or_else(|| format!("there is no workload {name}"))?);
    }
    let is_left = |workload: &&Workload| !chosen.iter().any(|other| other.name == workload.name);
    let others: Vec<&Workload> = workload::ALL.iter().filter(is_left).collect();
    chosen.extend(rng.sample(&others, WORKLOADS.saturating_sub(chosen.len())));
    Ok(chosen)
}

fn prepare(cluster: &Cluster, chosen: &[&Workload]) -> Result<(), String> {
    let root = &cluster.node(1).mount;
    for workload in chosen {
        let made = fs::create_dir(root.join(workload.name)).and_then(|()| (workload.prepare)(root));
        made.map_err(|e| format!("cannot prepare {}: {e}", workload.name))?;
    }
    Ok(())
}

/// Write a file that only the data nodes keep. All mounts must read it at the end. The workloads alone may write too
/// little for a Raft snapshot.
fn write_old_data(cluster: &Cluster) -> Result<(), String> {
    let root = cluster.node(1).mount.display();
    let write = |name, count| {
        host::try_run(&["dd", "if=/dev/urandom", &format!("of={root}/{name}"), "bs=512K", count, "oflag=dsync"])
    };
    write("old", "count=2")?;
    let written = cluster.statuses().iter().map(|status| status.replica.last_log).max().unwrap_or(0);
    // More than a segment. The nodes write their Raft snapshots in the pause afterwards.
    write("filler", "count=140")?;
    fs::remove_file(format!("{root}/filler")).map_err(|e| format!("cannot remove the filler: {e}"))?;
    let is_purged =
        || cluster.statuses().iter().filter(|it| it.replica.purged > written).count() as u64 == cluster.size();
    if until(PATIENCE, is_purged) {
        Ok(())
    } else {
        Err(format!("the nodes do not purge their logs: {}", cluster.describe()))
    }
}

/// Run episodes until the time is over, with a pause before each.
fn run_episodes(plan: &Plan, cluster: &mut Cluster, rng: &mut Rng, report: &mut Report) -> Result<(), String> {
    let begun = Instant::now();
    let mut happened = 0;
    loop {
        let mut context = Context { cluster, rng, notes: &mut report.notes };
        let begin = now();
        happened += u64::from((plan.nemesis.episode)(&mut context)?);
        report.episodes += 1;
        let end = now();
        let is_over = begun.elapsed() >= Duration::from_secs(plan.seconds);
        if !is_over || plan.nemesis.outage {
            context.hold(800, 2500);
        }
        // After an outage, service returns only in the pause.
        report.fault_times.push(begin..if plan.nemesis.outage { now() } else { end });
        if is_over {
            break;
        }
    }
    report.notes.push(format!("the fault happened in {happened} of {} episodes", report.episodes));
    if happened == 0 {
        report.void.push("the fault never happened".into());
    }
    Ok(())
}

/// What the clients do in one part of a run.
struct Phase<'a> {
    /// For the names of their files.
    suffix: &'static str,
    /// Added to the numbers of their threads.
    first_client: u64,
    workloads: &'a [&'static str],
    ease: u64,
    /// When the first clients of the run were started.
    started: Nanos,
}

/// The client processes, one on each mount.
struct Clients {
    processes: Vec<Child>,
    histories: Vec<PathBuf>,
}

impl Clients {
    fn start(cluster: &Cluster, plan: &Plan, phase: &Phase) -> Result<Clients, String> {
        let mounts: Vec<PathBuf> = cluster.nodes.iter().map(|node| node.mount.clone()).collect();
        let mut clients = Clients { processes: Vec::new(), histories: Vec::new() };
        let clocks = plan.nemesis.needs == Needs::Clocks;
        let far = plan.far.as_ref().map(|link| link.place as usize - 1);
        for own in 0..mounts.len() {
            let workloads = phase.workloads.iter().filter(|name| far != Some(own) || far::WORKLOADS.contains(name));
            let history = plan.directory.join(format!("history{}{}.jsonl", own + 1, phase.suffix));
            let task = Task {
                mounts: mounts.clone(),
                own,
                far,
                first_client: (own as u64 + 1) * 100 + phase.first_client,
                keelfs: cluster.client_command(own as u64 + 1),
                workloads: workloads.map(|name| (*name).to_owned()).collect(),
                seed: plan.seed,
                history: history.clone(),
                started: phase.started,
                clocks_are_right: clocks.then(|| plan.directory.join(CLOCKS_ARE_RIGHT)),
                ease: phase.ease,
            };
            let task = serde_json::to_string(&task).map_err(|e| e.to_string())?;
            let errors = fs::File::create(plan.directory.join(format!("client{}{}.log", own + 1, phase.suffix)));
            let mut command = Command::new(THIS_PROGRAM);
            command.args(["client", &task]).stdin(Stdio::piped());
            command.stderr(errors.map_err(|e| e.to_string())?);
            clients.processes.push(command.spawn().map_err(|e| format!("cannot start a client: {e}"))?);
            clients.histories.push(history);
        }
        Ok(clients)
    }

    /// Let the clients finish. A process that does not even end by SIGKILL is stuck in the kernel.
    fn stop(&mut self) -> Vec<String> {
        let mut wrong = Vec::new();
        self.processes.iter_mut().for_each(|process| drop(process.stdin.take()));
        for (process, number) in self.processes.iter_mut().zip(1..) {
            match wait(process, CLIENTS_LIMIT) {
                Some(status) if status.success() => continue,
                Some(status) => wrong.push(format!("client {number} ended with {status}")),
                None => {
                    wrong.push(format!("client {number} did not end, a call hangs: {}", waiting_in(process.id())));
                    let _ = process.kill();
                    if wait(process, Duration::from_secs(10)).is_none() {
                        wrong.push(format!("client {number} did not end on SIGKILL: {}", waiting_in(process.id())));
                    }
                }
            }
        }
        wrong
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = wait(process, Duration::from_secs(5));
        }
    }
}

/// The kernel functions in which the threads of a process wait.
fn waiting_in(pid: u32) -> String {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let wchans = tasks.filter_map(|task| fs::read_to_string(task.path().join("wchan")).ok());
    wchans.collect::<Vec<_>>().join(" ")
}

/// Count the outcomes of all calls, and check that enough succeeded during the faults.
fn count(history: &History, healed: Nanos, plan: &Plan, report: &mut Report) {
    report.under_fault = answered(history, &report.fault_times);
    for op in &history.ops {
        match &op.outcome {
            Outcome::Ok(_) => {
                report.ok += 1;
                let took = Duration::from_nanos(op.ended().saturating_sub(op.begin));
                report.longest = report.longest.max(took);
            }
            Outcome::Failed(_) => report.failed += 1,
            Outcome::Unknown(_) => report.unknown += 1,
        }
    }
    let least = demanded(&report.fault_times, plan.nemesis.outage) / plan.ease;
    if report.under_fault < least {
        report
            .void
            .push(format!("only {} calls succeeded during the faults; the minimum is {least}", report.under_fault));
    }
    for name in &report.workloads {
        let done = |op: &&Op| op.answer().is_some();
        if history.of(name).filter(done).count() < 10 {
            report.void.push(format!("{name}: too few calls succeeded"));
        }
        if !history.of(name).filter(done).any(|op| op.ended() > healed) {
            report.violations.push(format!("{name}: nothing succeeded after the last fault"));
        }
    }
    if report.workloads.contains(&"expiry") {
        let latest = workload::latest_expiry(history).as_secs_f64();
        let by_clock = workload::expiries_by_clock(history);
        report
            .notes
            .push(format!("the latest expiry was {latest:.2} s late; {by_clock} files expired by the wall clock"));
        if plan.nemesis.needs == Needs::Clocks && by_clock < EXPIRIES_BY_CLOCK_MIN {
            report.void.push(format!("only {by_clock} files expired by the wall clock after it was right again"));
        }
    }
    report_errors(history, plan, report);
}

/// Report the errors that the fault does not explain, and the violations that the clients have found themselves.
fn report_errors(history: &History, plan: &Plan, report: &mut Report) {
    let errors = history.ops.iter().filter_map(|op| unwanted(op, plan.nemesis));
    report.violations.extend(errors.take(5));
    report.violations.extend(history.violations.iter().cloned());
}

/// Successful calls that ended in these times.
pub fn answered(history: &History, fault_times: &[Range<Nanos>]) -> u64 {
    let is_struck = |op: &Op| fault_times.iter().any(|episode| episode.contains(&op.ended()));
    history.ops.iter().filter(|op| op.answer().is_some() && is_struck(op)).count() as u64
}

/// The minimum for these times.
pub fn demanded(fault_times: &[Range<Nanos>], outage: bool) -> u64 {
    let by_second = if outage { CALLS_PER_SECOND_OF_OUTAGES_MIN } else { CALLS_PER_SECOND_MIN };
    let took: Duration = fault_times.iter().map(|episode| Duration::from_nanos(episode.end - episode.start)).sum();
    (by_second * took.as_millis() as u64).div_ceil(1000)
}

fn unwanted(op: &Op, nemesis: &Nemesis) -> Option<String> {
    if nemesis.unnoticed && op.answer().is_none() {
        Some(format!("this fault must not be noticed: {op:?}"))
    } else {
        workload::unexpected(op, nemesis.errors)
    }
}

fn unexpected_ends(cluster: &mut Cluster) -> Vec<String> {
    let ended = cluster.ended_by_themselves().into_iter();
    ended.map(|(node, status, output)| format!("node {node} ended by itself, {status}: {output}")).collect()
}

/// Read the final tree on all mounts, check all workloads, run `keelfs check`, stop the nodes, and check their logs.
fn check(
    cluster: &mut Cluster,
    chosen: &[&Workload],
    history: &History,
    report: &mut Report,
    stages: &mut Stages,
) -> Result<(), String> {
    let first = cluster.node(1).mount.clone();
    wait_for_expiries(&first, history);
    let mounts: Vec<PathBuf> = cluster.nodes.iter().map(|node| node.mount.clone()).collect();
    let all = FinalTree::read_all(&mounts)?;
    let Some((final_tree, others)) = all.split_first() else { return Ok(()) };
    for (there, node) in others.iter().zip(2..) {
        if let Some(difference) = final_tree.difference(there) {
            report.violations.push(format!("mounts 1 and {node} differ: {difference}"));
        }
    }
    stages.end("reading");
    for workload in chosen {
        for what in (workload.check)(history, final_tree).into_iter().take(5) {
            if what.ends_with("void") { report.void.push(what) } else { report.violations.push(what) }
        }
    }
    stages.end("checking");
    report.violations.extend(cluster.unmount_all());
    let checked = cluster.check(&cluster.addresses_but(0))?;
    if checked["agree"] != true {
        report.violations.push(format!("the replicas do not agree: {checked}"));
    }
    let agreed = checked["index"].as_u64().unwrap_or_default();
    for node in 1..=cluster.size() {
        match cluster.stop(node)? {
            Some(0) => {}
            code => report.violations.push(format!("node {node} ended with {code:?} on SIGTERM")),
        }
    }
    stages.end("stopping");
    check_logs(cluster, agreed, history, report)?;
    stages.end("logs");
    Ok(())
}

fn wait_for_expiries(mount: &Path, history: &History) {
    let timed = history.of("expiry").filter(|op| op.answer().is_some());
    let files: Vec<PathBuf> = timed
        .filter_map(|op| match &op.call {
            Call::Expire { file, .. } | Call::ExpireAt { file, .. } => Some(mount.join(file)),
            _ => None,
        })
        .collect();
    until(EXPIRY_LIMIT, || !files.iter().any(|file| file.exists()));
}

fn check_logs(cluster: &Cluster, agreed: u64, history: &History, report: &mut Report) -> Result<(), String> {
    let mut logs = Vec::new();
    for node in 1..=cluster.size() {
        let path = cluster.setup.directory.join(format!("node{node}.log"));
        let lines = fs::read_to_string(&path).map_err(|e| format!("cannot read {}: {e}", path.display()))?;
        let stall = lines.lines().find(|line| line.contains(keelfs_base::telemetry::stalls::REPORT));
        report.violations.extend(stall.map(|line| format!("node {node}: {line}")));
        logs.push((node, logcheck::print(&cluster.setup.binary, &cluster.data(node))?));
    }
    report.violations.extend(logcheck::compare(&logs, agreed));
    // Use the longest one, because others may have purged more.
    let longest = logs.iter().max_by_key(|(_, log)| log.len()).map(|(_, log)| log);
    if let Some(log) = longest.filter(|_| cluster.setup.write_behind) {
        // It cannot be replayed: it is not in the order of real time, and does not show which tries met a delegation.
        let queued = log.values().filter(|entry| entry.contains(r#""Changes""#)).count();
        report.entries = log.len();
        report.notes.push(format!("{queued} entries have queued changes"));
        report.void.extend((queued == 0).then(|| "no change was queued".into()));
    } else if let Some(log) = longest {
        let verdict = logcheck::check(log, agreed, history);
        report.violations.extend(verdict.wrong.into_iter().take(5));
        (report.entries, report.repeated) = (log.len(), verdict.repeated);
        if let Some(first) = verdict.begins_at {
            let (some, all) = (verdict.checked, history.ops.len());
            report.notes.push(format!(
                "all logs begin at entry {first} or later: {some} of {all} calls were checked against one"
            ));
            // A mixed run forces purges. The workloads have checked its calls.
            if some < JUDGED_BY_LOG_MIN && cluster.setup.mixed.is_none() {
                report.void.push(format!("only {some} calls could be checked against the log"));
            }
        }
    }
    if report.violations.is_empty() { Ok(()) } else { keep_logs(&cluster.setup.directory, &logs) }
}

/// The disks are deleted after the run. This keeps the printed logs with the histories.
fn keep_logs(directory: &Path, logs: &[(u64, logcheck::Printed)]) -> Result<(), String> {
    for (node, log) in logs {
        let lines: String = log.values().flat_map(|line| [line, "\n"]).collect();
        let file = directory.join(format!("log{node}.jsonl"));
        fs::write(&file, lines).map_err(|e| format!("cannot write {}: {e}", file.display()))?;
    }
    Ok(())
}
