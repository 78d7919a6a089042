//! A real cluster for tests: processes of the finished binary in a temporary directory, mounted through the kernel.
//! When a test ends, also by a panic, all its processes are stopped and all its mounts unmounted.
//!
//! A test that needs root or a program asks [`lacks`], and one that mounts calls [`needs_mounts`]. A test that needs
//! more than Linux 6.1 says so through [`kernel`].

pub mod counts;
pub mod cs733;
pub mod kernel;
pub mod linearizability;
pub mod machine;
mod ports;
pub mod process;
pub mod random;
pub mod skipping;
#[allow(dead_code, reason = "tests/posix uses the rest")]
pub mod system;
pub mod xattr;

pub use ports::{free_address, free_ports};
pub use skipping::{lacks, needs_mounts, skip};

use process::{Finished, run};
use rustix::process::Signal;
use serde_json::Value;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The time limit of each command and each wait. It only catches hangs, so a busy machine must never reach it.
pub const PATIENCE: Duration = Duration::from_secs(300);
/// The same for a whole script or test. Then the nodes and the mounts are killed, so that a system call that hangs in a
/// mount returns. `KEELFS_TEST_SECONDS` changes that time.
pub const TEST_LIMIT: Duration = PATIENCE.saturating_mul(4);

/// Only these tests fail if a node computes for too long. Processor time also passes while a virtual machine is paused.
const TESTS_OF_STALLS: [&str; 2] = ["cluster::load::", "cluster::outages::stalls::"];

/// A running cluster. Dropping it destroys it and checks that nothing is left.
pub struct Cluster {
    root: TempDir,
    mounts: BTreeMap<u64, PathBuf>,
    cs733_base: u16,
    /// Dropping it stops the watchdog.
    _watchdog: Sender<()>,
}

/// A row of `keelfs cluster status --json`.
#[derive(Clone, Debug)]
pub struct Node {
    pub id: u64,
    pub pid: Option<u32>,
    pub role: String,
    pub applied: Option<u64>,
    pub row: Value,
}

impl Cluster {
    /// Start `nodes` nodes and mount those in `mounted`; wait until all of them respond.
    pub fn start(nodes: u64, mounted: impl IntoIterator<Item = u64>) -> Cluster {
        Cluster::start_with(nodes, mounted, &[])
    }

    /// The same, with more arguments for `keelfs cluster start`.
    pub fn start_with(nodes: u64, mounted: impl IntoIterator<Item = u64>, more: &[&str]) -> Cluster {
        let mounted = mounted.into_iter().inspect(|_| needs_mounts());
        machine::reserve(nodes as usize);
        let root = tempfile::Builder::new().prefix("keelfs-test-").tempdir().expect("a temporary directory");
        let mounts = mounted.map(|node| (node, root.path().join(format!("mnt{node}")))).collect();
        let base = free_ports();
        let watchdog = watchdog(root.path().into());
        let cluster = Cluster { root, mounts, cs733_base: base + 20, _watchdog: watchdog };
        let mut arguments: Vec<OsString> = words(&["start", "--nodes", &nodes.to_string()]);
        arguments.extend(words(&["--base-port", &base.to_string(), "--cs733-base-port", &(base + 20).to_string()]));
        for (node, path) in &cluster.mounts {
            let mut at = OsString::from(format!("{node}="));
            at.push(path);
            arguments.extend(["--mount".into(), at]);
        }
        if cluster.mounts.is_empty() {
            arguments.push("--no-mount".into());
        } else {
            // Each mount of a test stands for a machine, and many tests look into snapshots.
            arguments.extend(words(&["-o", "nosharecache,snapshots=root"]));
        }
        arguments.extend(mount_options().iter().flat_map(|options| words(&["-o", options])));
        arguments.extend(words(more));
        println!("start {nodes} nodes in {}, mounts {:?}", cluster.root.path().display(), cluster.mounts.keys());
        cluster.command(arguments).expect_success();
        cluster.wait_until_healthy();
        cluster
    }

    /// The mount point of a node.
    pub fn at(&self, node: u64) -> &Path {
        &self.mounts[&node]
    }

    /// One more mount, at [`Cluster::outside`]`(name)`, with these options.
    pub fn mount(&self, name: &str, node: u64, options: &str) -> ManualMount {
        needs_mounts();
        let point = self.outside(name);
        std::fs::create_dir_all(&point).expect("a directory to mount at");
        let mut command = keelfs();
        command.args(["mount", &self.address(node)]).arg(&point);
        command.args(mount_options().iter().flat_map(|more| ["-o", more]));
        command.args(["-o", "nosharecache", "-o", options, "--background", "--log"]).arg(point.with_extension("log"));
        run(&mut command, None, PATIENCE).expect_success();
        ManualMount(point)
    }

    pub fn mounted(&self) -> Vec<u64> {
        self.mounts.keys().copied().collect()
    }

    /// A path in the directory of this test, outside of the mounts.
    pub fn outside(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    /// Where a node serves the cs733 protocol.
    pub fn cs733(&self, node: u64) -> (&'static str, u16) {
        ("127.0.0.1", self.cs733_base + node as u16)
    }

    /// The address of a node of this cluster; there are ports for 15 nodes.
    pub fn address(&self, node: u64) -> String {
        format!("127.0.0.1:{}", self.cs733_base - 20 + node as u16)
    }

    /// Run `keelfs …` until it ends.
    pub fn keelfs(&self, arguments: &[&str]) -> Finished {
        run(keelfs().args(arguments), None, PATIENCE)
    }

    /// Start a node that `cluster start` does not manage; its data directory is [`Cluster::outside`]`(data)`.
    pub fn serve(&self, data: &str, more: &[&str]) -> ManualNode {
        ManualNode::serve(&self.outside(data), more)
    }

    pub fn directory(&self) -> PathBuf {
        self.root.path().join("cluster")
    }

    /// Run `keelfs cluster …` on this cluster's directory.
    pub fn command(&self, arguments: impl IntoIterator<Item = OsString>) -> Finished {
        cluster_command(&self.directory(), arguments)
    }

    /// The rows of all nodes. Without a leader the command fails, but still prints them.
    pub fn status(&self) -> Vec<Node> {
        let output = self.command(words(&["status", "--json"]));
        let rows: Vec<Value> = serde_json::from_str(&output.stdout)
            .unwrap_or_else(|e| panic!("cluster status --json: {e}\n{}\n{}", output.stdout, output.stderr));
        rows.into_iter().map(Node::from).collect()
    }

    /// The leader with the highest term; a node that was paused may still believe that it leads an older one.
    pub fn leader(&self) -> Option<u64> {
        let leaders = self.status().into_iter().filter(Node::is_leader);
        leaders.max_by_key(|node| node.row["term"].as_u64()).map(|node| node.id)
    }

    pub fn kill(&self, which: &[u64]) {
        println!("kill -9 {which:?}");
        self.command(words(&["kill"]).into_iter().chain(numbers(which))).expect_success();
    }

    /// Send a signal to the mount process of this node; the node itself is not affected.
    pub fn signal_mount(&self, node: u64, signal: Signal) {
        let pid = mount_process(self.at(node));
        let pid = pid.unwrap_or_else(|| panic!("no process serves {}", self.at(node).display()));
        rustix::process::kill_process(pid, signal).expect("a signal");
    }

    pub fn signal(&self, node: u64, signal: &str) {
        println!("send {signal} to node {node}");
        self.command(words(&["kill", &node.to_string(), "--signal", signal])).expect_success();
    }

    /// Kill the leader and return its node id.
    pub fn kill_leader(&self) -> u64 {
        let leader = self.wait_for_leader(None);
        println!("kill -9 the leader, node {leader}");
        self.kill(&[leader]);
        leader
    }

    pub fn restart(&self, which: &[u64]) {
        println!("restart {which:?}");
        self.command(words(&["restart"]).into_iter().chain(numbers(which))).expect_success();
        self.wait_until_healthy();
    }

    /// Wait for a leader other than `old`.
    pub fn wait_for_leader(&self, old: Option<u64>) -> u64 {
        wait_for("a leader", || self.leader().filter(|leader| Some(*leader) != old))
    }

    /// Wait until every node runs, one of them leads, and every mount responds.
    pub fn wait_until_healthy(&self) {
        wait_for("all nodes to run and one to lead", || {
            let nodes = self.status();
            let is_complete = nodes.iter().all(|node| node.pid.is_some()) && nodes.iter().any(Node::is_leader);
            is_complete.then_some(())
        });
        for path in self.mounts.values() {
            wait_for(&format!("the mount at {} to respond", path.display()), || {
                (is_mounted(path) && std::fs::read_dir(path).is_ok()).then_some(())
            });
        }
    }

    /// Wait until `keelfs check` finds the same state on all nodes. It compares them at one index, so it does not
    /// matter that the log grows meanwhile, even when nobody uses the cluster.
    pub fn expect_agreement(&self) {
        let arguments = [OsString::from("check"), "--dir".into(), self.directory().into()];
        let checked = wait_for("the same state on all nodes", || {
            let checked = run(keelfs().args(&arguments), None, PATIENCE);
            if !checked.succeeded() {
                println!("keelfs check: {}{}", checked.stdout, checked.stderr);
            }
            checked.succeeded().then_some(checked)
        });
        println!("keelfs check: {}", checked.stdout.trim());
    }
}

/// The path of a mount that `cluster start` does not manage. Dropping it unmounts it.
pub struct ManualMount(PathBuf);

impl std::ops::Deref for ManualMount {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.0
    }
}

impl Drop for ManualMount {
    fn drop(&mut self) {
        run(keelfs().args(["umount", "--lazy"]).arg(&self.0), None, PATIENCE);
    }
}

/// A node that `cluster start` does not manage. Dropping it kills it.
pub struct ManualNode {
    child: std::process::Child,
    log: PathBuf,
    /// Where its output begins in the log.
    from: u64,
}

impl ManualNode {
    /// Run `keelfs serve` on this data directory; its output is appended to a log next to the directory.
    pub fn serve(data: &Path, more: &[&str]) -> ManualNode {
        let log = data.with_extension("log");
        let to = std::fs::OpenOptions::new().create(true).append(true).open(&log).expect("a log");
        let mut command = keelfs();
        command.arg("serve").arg("--data").arg(data).args(more).stdin(std::process::Stdio::null());
        let from = to.metadata().expect("its size").len();
        command.stdout(to.try_clone().expect("a handle")).stderr(to);
        ManualNode { child: command.spawn().expect("a process"), log, from }
    }

    pub fn signal(&self, signal: Signal) {
        rustix::process::kill_process(rustix::process::Pid::from_child(&self.child), signal).expect("a signal");
    }

    /// Wait until it ends by itself; its exit code and its output. Panics if it does not end.
    pub fn wait_for_end(mut self) -> (Option<i32>, String) {
        let status = process::wait(&mut self.child, PATIENCE)
            .unwrap_or_else(|| panic!("the node still runs: {}", self.output()));
        (status.code(), self.output())
    }

    /// Kill it (-9). `false` if it had ended by itself before.
    pub fn kill(&mut self) -> bool {
        self.child.kill().expect("a signal");
        self.child.wait().expect("its status").code().is_none()
    }

    pub fn output(&self) -> String {
        let all = std::fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(all.get(self.from as usize..).unwrap_or_default()).into_owned()
    }
}

impl Drop for ManualNode {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            println!("--- {}\n{}", self.log.display(), self.output());
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_logs();
        }
        let (pids, stalls) = (processes_of(self.root.path()), stalls_in(&self.directory()));
        let destroyed = self.command(words(&["destroy", "--yes"]));
        let mounted = mounts_below(self.root.path());
        let running: Vec<u32> = pids.into_iter().filter(|pid| is_node_below(*pid, self.root.path())).collect();
        clean_up(&mounted, &running);
        if !std::thread::panicking() {
            destroyed.expect_success();
            assert!(stalls.is_empty(), "{}", stalls.join("\n"));
            assert!(mounted.is_empty(), "cluster destroy left these mounts: {mounted:?}");
            assert!(running.is_empty(), "cluster destroy left these processes: {running:?}");
            assert!(!self.directory().exists(), "cluster destroy left its directory");
        }
    }
}

impl Cluster {
    /// Print the end of each node's log, to explain a failed test.
    fn print_logs(&self) {
        let Ok(entries) = std::fs::read_dir(self.directory()) else { return };
        for path in
            entries.flatten().map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|e| e == "log"))
        {
            let bytes = std::fs::read(&path).unwrap_or_default();
            let text = String::from_utf8_lossy(&bytes);
            // openraft's messages would fill the lines that are shown
            let lines: Vec<&str> = text.lines().filter(|line| !line.contains(" INFO openraft")).collect();
            println!("--- the end of {}", path.display());
            for line in &lines[lines.len().saturating_sub(20)..] {
                println!("{}", line.chars().take(400).collect::<String>());
            }
        }
    }
}

impl From<Value> for Node {
    fn from(row: Value) -> Node {
        Node {
            id: row["id"].as_u64().unwrap_or_else(|| panic!("a node without an id: {row}")),
            pid: row["pid"].as_u64().map(|pid| pid as u32),
            role: row["role"].as_str().unwrap_or_default().to_owned(),
            applied: row["applied"].as_u64(),
            row,
        }
    }
}

impl Node {
    fn is_leader(&self) -> bool {
        self.role.eq_ignore_ascii_case("leader")
    }
}

/// Further options for all mounts.
pub fn mount_options() -> Option<String> {
    std::env::var("KEELFS_MOUNT_OPTIONS").ok()
}

/// The first report of a stall in each log of this directory.
fn stalls_in(directory: &Path) -> Vec<String> {
    let paths = std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let logs = paths.filter(|path| path.extension().is_some_and(|e| e == "log")).flat_map(std::fs::read_to_string);
    let thread = std::thread::current();
    let test = thread.name().unwrap_or_default();
    let is_about_stalls = TESTS_OF_STALLS.iter().any(|module| test.starts_with(module));
    let first = |log: String| {
        let mut reports = log.match_indices(keelfs_base::telemetry::stalls::REPORT).map(|(at, _)| &log[at..]);
        reports.find(|report| is_about_stalls || !is_computation(report)).map(|report| format!("{report:.1500}"))
    };
    logs.filter_map(first).collect()
}

/// Whether a stall was a long computation, and no wait for the disk.
fn is_computation(report: &str) -> bool {
    report.lines().next().is_some_and(|line| line.ends_with("without a break"))
}

/// Call `ask` until it returns a value; panics after [`PATIENCE`].
pub fn wait_for<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let (begun, mut pause) = (Instant::now(), Duration::from_millis(10));
    loop {
        if let Some(answer) = ask() {
            return answer;
        }
        assert!(begun.elapsed() < PATIENCE, "waited {PATIENCE:?} for {what}");
        std::thread::sleep(pause);
        pause = (pause * 2).min(Duration::from_millis(250));
    }
}

/// A number of rounds, which an environment variable may change.
pub fn rounds(variable: &str, default: usize) -> usize {
    match std::env::var(variable) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{variable}={text} is not a number")),
        Err(_) => default,
    }
}

/// `KEELFS_PROGRAM` names another program to test, such as that of a release.
pub fn keelfs() -> std::process::Command {
    std::process::Command::new(std::env::var_os("KEELFS_PROGRAM").unwrap_or(env!("CARGO_BIN_EXE_keelfs").into()))
}

fn cluster_command(directory: &Path, arguments: impl IntoIterator<Item = OsString>) -> Finished {
    let mut command = keelfs();
    command.arg("cluster").args(arguments).arg("--dir").arg(directory);
    run(&mut command, None, PATIENCE)
}

fn words(words: &[&str]) -> Vec<OsString> {
    words.iter().map(OsString::from).collect()
}

fn numbers(numbers: &[u64]) -> impl Iterator<Item = OsString> {
    numbers.iter().map(|number| number.to_string().into())
}

fn watchdog(root: PathBuf) -> Sender<()> {
    let (call_off, called_off) = channel::<()>();
    std::thread::spawn(move || {
        let limit = Duration::from_secs(rounds("KEELFS_TEST_SECONDS", TEST_LIMIT.as_secs() as usize) as u64);
        if called_off.recv_timeout(limit) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
            println!("the test has run for {limit:?}; killing its nodes and mounts");
            for mount in mount_processes(|path| path.starts_with(&root)) {
                let _ = rustix::process::kill_process(mount, Signal::KILL);
            }
            cluster_command(&root.join("cluster"), words(&["kill", "all"]));
        }
    });
    call_off
}

/// The process that serves the mount at this path.
pub fn mount_process(path: &Path) -> Option<rustix::process::Pid> {
    mount_processes(|argument| argument.as_os_str() == path).next()
}

/// The processes of `keelfs mount` that have an argument for which, as an absolute path, `is_wanted` is true.
fn mount_processes(is_wanted: impl Fn(&Path) -> bool) -> impl Iterator<Item = rustix::process::Pid> {
    let serves = move |pid: &i32| {
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let mut arguments = line.split(|byte| *byte == 0).skip(1).map(OsStr::from_bytes);
        let directory = std::fs::read_link(format!("/proc/{pid}/cwd")).unwrap_or_default();
        arguments.next() == Some("mount".as_ref()) && arguments.any(|argument| is_wanted(&directory.join(argument)))
    };
    let names = std::fs::read_dir("/proc").expect("/proc").flatten();
    let pids = names.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(serves).filter_map(rustix::process::Pid::from_raw)
}

pub fn is_mounted(path: &Path) -> bool {
    mounts_below(path).iter().any(|mounted| mounted == path)
}

fn mounts_below(root: &Path) -> Vec<PathBuf> {
    let table = std::fs::read_to_string("/proc/self/mounts").expect("/proc/self/mounts");
    let points = table.lines().filter_map(|line| line.split(' ').nth(1)).map(PathBuf::from);
    points.filter(|point| point.starts_with(root)).collect()
}

/// Processes of nodes whose data directory is below `root`, found by their command lines.
fn processes_of(root: &Path) -> Vec<u32> {
    let entries = std::fs::read_dir("/proc").expect("/proc").flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| is_node_below(*pid, root)).collect()
}

fn is_node_below(pid: u32, root: &Path) -> bool {
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let line = String::from_utf8_lossy(&line);
    line.split('\0').nth(1) == Some("serve") && line.contains(&*root.to_string_lossy())
}

/// Remove what a failed `destroy` left.
fn clean_up(mounted: &[PathBuf], running: &[u32]) {
    for pid in running {
        let pid = rustix::process::Pid::from_raw(*pid as i32).expect("a process id");
        let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
    }
    for path in mounted {
        let _ = rustix::mount::unmount(path, rustix::mount::UnmountFlags::DETACH);
    }
}
