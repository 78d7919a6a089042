//! How many threads and how much memory a node and a mount use, and what a node logs when it stops.

use crate::cluster::shell::script;
use crate::common::{Cluster, wait_for};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use std::fs::{self, File};
use std::process::{Child, Command};
use std::thread;

const MIB: usize = 1 << 20;
/// In addition to one for each processor. An idle node has three.
const IDLE_THREADS_MAX: usize = 8;

fn pid(cluster: &Cluster, node: u64) -> u32 {
    cluster.status().iter().find(|row| row.id == node).and_then(|row| row.pid).expect("a running node")
}

fn threads(pid: u32) -> usize {
    fs::read_dir(format!("/proc/{pid}/task")).expect("a process").count()
}

/// A size in /proc/PID/status, in bytes.
fn memory(pid: u32, name: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("a process");
    let line = status.lines().find_map(|line| line.strip_prefix(name)).expect("a size");
    line.split_whitespace().next().and_then(|kib| kib.parse::<u64>().ok()).expect("a number") << 10
}

fn log_of(cluster: &Cluster, node: u64) -> String {
    let log = fs::read(cluster.directory().join(format!("node-{node}.log"))).expect("a log");
    String::from_utf8_lossy(&log).into_owned()
}

#[test]
fn threads_end_after_a_burst_and_the_node_stops_without_a_warning() {
    let cluster = Cluster::start(3, [1]);
    let file = cluster.at(1).join("file");
    fs::write(&file, vec![7; 8 * MIB]).expect("a write");
    let pid = pid(&cluster, 1);
    thread::scope(|scope| {
        for _ in 0..64 {
            scope.spawn(|| assert_eq!(fs::read(&file).expect("a read").len(), 8 * MIB));
        }
    });
    println!("after the burst: {} threads, {} MiB", threads(pid), memory(pid, "RssAnon:") >> 20);
    let idle_max = IDLE_THREADS_MAX + thread::available_parallelism().map_or(1, usize::from);
    wait_for("idle threads to end", || (threads(pid) <= idle_max).then_some(()));

    let before: Vec<usize> = (1..=3).map(|node| log_of(&cluster, node).len()).collect();
    cluster.command(["stop".into()]).expect_success();
    for (node, before) in (1..).zip(before) {
        let log = log_of(&cluster, node);
        let output = &log[before..];
        assert!(output.contains("stopping"), "node {node} did not stop normally: {output}");
        let above_info = output.lines().filter(|line| line.contains(" WARN ") || line.contains(" ERROR "));
        assert_eq!(above_info.collect::<Vec<_>>(), [""; 0], "node {node}");
    }
}

#[test]
fn a_mount_stays_within_its_memory_when_a_large_file_follows_small_ones() {
    script(&Cluster::start(1, []), include_str!("mount-memory.sh"));
}

/// Dropping it kills the process.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_node_that_runs_out_of_memory_says_how_much_it_needs() {
    let cluster = Cluster::start(3, [1]);
    cluster.kill(&[3]);
    let (data, log) = (cluster.directory().join("node-3"), cluster.outside("log"));
    let mut command = Command::new(env!("CARGO_BIN_EXE_keelfs"));
    // With a single heap, the process needs more memory from the system as soon as it stores more.
    command.arg("serve").arg("--data").arg(data).env("MALLOC_ARENA_MAX", "1");
    let node = command.stderr(File::create(&log).expect("a log")).spawn().expect("a process");
    let mut node = Process(node);
    cluster.expect_agreement();

    let limit = Some(memory(node.0.id(), "VmSize:") + 8 * MIB as u64);
    let pid = Pid::from_child(&node.0);
    prlimit(Some(pid), Resource::As, Rlimit { current: limit, maximum: limit }).expect("a limit");
    let content = vec![7; 4 * MIB];
    wait_for("node 3 to run out of memory", || {
        fs::write(cluster.at(1).join("file"), &content).expect("a write through the other two nodes");
        node.0.try_wait().expect("its status")
    });
    let output = fs::read_to_string(&log).expect("the log");
    let line = output.lines().find(|line| line.contains("out of memory")).unwrap_or_else(|| panic!("{output}"));
    assert!(line.contains("needs about ") && line.contains("MemoryMax="), "{line}");
}
