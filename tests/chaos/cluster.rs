//! Five nodes, each a real process with its own network namespace, disk and mount.

use crate::disk::{Disk, Kind};
use crate::host::{self, Network, address, until};
use keelfs_proxy::{ClusterClient, NodeStatus};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::fs::{self, OpenOptions};
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::rc::Rc;
use std::time::{Duration, Instant};
use uuid::Uuid;

pub const NODES_MAX: u64 = 5;
/// The place of an additional node.
pub const EXTRA_NODE: u64 = NODES_MAX + 1;
const PORT: u16 = 7700;
/// For anything that the cluster should reach by itself. It is long, because a busy machine is slow.
pub const PATIENCE: Duration = Duration::from_secs(90);
/// How long a node may take to report its status.
const STATUS_TIME: Duration = Duration::from_millis(700);
const LIBFAKETIME: [&str; 2] =
    ["/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1", "/usr/lib/aarch64-linux-gnu/faketime/libfaketime.so.1"];

/// The configuration of a cluster.
#[derive(Clone, Debug)]
pub struct Setup {
    pub binary: PathBuf,
    /// The program of an earlier release.
    pub mixed: Option<PathBuf>,
    pub directory: PathBuf,
    /// The mount option `timeout=`, in seconds.
    pub timeout_s: u64,
    /// Mounts may serve stale data, which the checks must notice.
    pub stale_reads: bool,
    pub write_behind: bool,
    pub size: u64,
    /// A minority of the nodes, those with the last places, are witnesses.
    pub witnesses: bool,
    /// Nodes get their wall clock from a file of the harness.
    pub own_clocks: bool,
}

pub struct Node {
    pub id: u64,
    pub disk: Disk,
    pub mount: PathBuf,
    process: Option<Child>,
    mounting: Option<Child>,
    /// The exit status of a process that ended without being stopped by the harness.
    pub ended: Option<ExitStatus>,
}

pub struct Cluster {
    pub nodes: Vec<Node>,
    pub setup: Setup,
    pub network: Rc<Network>,
    id: Uuid,
    runtime: tokio::runtime::Runtime,
}

/// In a mixed cluster. The first node founds it, in a format that both releases read.
pub fn runs_earlier_release(place: u64) -> bool {
    !place.is_multiple_of(2)
}

pub fn libfaketime() -> Option<&'static str> {
    LIBFAKETIME.into_iter().find(|path| Path::new(path).exists())
}

impl Cluster {
    /// Start all nodes and mounts, and wait until all respond and one node leads.
    pub fn start(setup: Setup, network: Rc<Network>) -> Result<Cluster, String> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        let runtime = runtime.map_err(|e| format!("cannot start the runtime: {e}"))?;
        let mut cluster = Cluster { nodes: Vec::new(), setup, network, id: Uuid::new_v4(), runtime };
        for id in 1..=cluster.size() {
            let node = cluster.make_node(id);
            cluster.nodes.push(node);
        }
        (1..=cluster.data_nodes()).try_for_each(|id| cluster.initialise(id))?;
        (1..=cluster.data_nodes()).try_for_each(|id| cluster.start_node(id))?;
        for witness in cluster.witnesses() {
            cluster.wait_for_leader()?;
            cluster.join(witness, &cluster.data(witness))?;
            cluster.start_node(witness)?;
        }
        cluster.wait_until_healthy()?;
        for id in 1..=cluster.size() {
            cluster.start_mount(id)?;
        }
        Ok(cluster)
    }

    pub fn size(&self) -> u64 {
        self.setup.size
    }

    /// How many nodes may fail.
    pub fn minority(&self) -> usize {
        (self.size() / 2) as usize
    }

    fn data_nodes(&self) -> u64 {
        if self.setup.witnesses { self.size() / 2 + 1 } else { self.size() }
    }

    /// The places of the witnesses.
    pub fn witnesses(&self) -> Range<u64> {
        self.data_nodes() + 1..self.size() + 1
    }

    fn make_node(&self, id: u64) -> Node {
        let (directory, name) = (&self.setup.directory, format!("disk{id}"));
        let kind = if id.is_multiple_of(2) { Kind::Xfs } else { Kind::Ext4 };
        let disk = Disk::make(directory, &name, kind);
        let mount = directory.join(format!("mnt{id}"));
        fs::create_dir_all(&mount).expect("a mount point");
        if self.setup.own_clocks {
            fs::write(self.clock_file(id), "+0\n").expect("a clock");
        }
        Node { id, disk, mount, process: None, mounting: None, ended: None }
    }

    fn initialise(&self, id: u64) -> Result<(), String> {
        let (data, cluster, own) = (self.data(id), self.id.to_string(), id.to_string());
        let mut words = vec!["init".into(), "--data".into(), data.to_string_lossy().into_owned()];
        words.extend(["--cluster".into(), cluster, "--node".into(), own]);
        for member in 1..=self.data_nodes() {
            words.extend(["--member".into(), format!("{member}={}:{PORT}", address(member))]);
        }
        let binary = self.program(runs_earlier_release(id)).to_string_lossy().into_owned();
        let words: Vec<&str> = std::iter::once(binary.as_str()).chain(words.iter().map(String::as_str)).collect();
        host::try_run(&words).map(drop)
    }

    fn program(&self, is_earlier: bool) -> &Path {
        self.setup.mixed.as_ref().filter(|_| is_earlier).unwrap_or(&self.setup.binary)
    }

    pub fn data(&self, id: u64) -> PathBuf {
        self.node(id).disk.path.join("data")
    }

    pub fn log(&self, id: u64) -> PathBuf {
        self.data(id).join("log")
    }

    pub fn node(&self, id: u64) -> &Node {
        &self.nodes[id as usize - 1]
    }

    pub fn node_mut(&mut self, id: u64) -> &mut Node {
        &mut self.nodes[id as usize - 1]
    }

    fn clock_file(&self, id: u64) -> PathBuf {
        self.setup.directory.join(format!("clock{id}"))
    }

    /// Set a node's wall clock off by this many seconds.
    pub fn shift_clock(&self, id: u64, seconds: i64) {
        fs::write(self.clock_file(id), format!("{seconds:+}\n")).expect("a clock");
    }

    /// Start keelfs inside a node's namespace, with its output in a file.
    fn spawn(&self, id: u64, name: &str, words: &[String], faked: bool) -> Result<Child, String> {
        let path = self.setup.directory.join(format!("{name}{id}.log"));
        let output = OpenOptions::new().create(true).append(true).open(&path);
        let output = output.map_err(|e| format!("cannot write {}: {e}", path.display()))?;
        let inside = self.network.inside(id);
        let mut command = Command::new(&inside[0]);
        command.arg(&inside[1]);
        if faked && self.setup.own_clocks {
            command.arg("env").args(self.faked_clock(id));
        }
        // Each release's mounts use nodes of both.
        let is_earlier = if name == "mount" { [2, 3].contains(&id) } else { runs_earlier_release(id) };
        command.arg(self.program(is_earlier)).args(words).env("KEELFS_REWRITE", "always").stdin(Stdio::null());
        command.stderr(output.try_clone().map_err(|e| e.to_string())?).stdout(output);
        command.spawn().map_err(|e| format!("cannot start {name} {id}: {e}"))
    }

    fn faked_clock(&self, id: u64) -> Vec<String> {
        let file = self.clock_file(id).display().to_string();
        vec![
            format!("LD_PRELOAD={}", libfaketime().unwrap_or_default()),
            format!("FAKETIME_TIMESTAMP_FILE={file}"),
            "FAKETIME_CACHE_DURATION=1".into(),
            "FAKETIME_DONT_FAKE_MONOTONIC=1".into(),
            "DONT_FAKE_MONOTONIC=1".into(),
            "FAKETIME_DISABLE_SHM=1".into(),
        ]
    }

    pub fn start_node(&mut self, id: u64) -> Result<(), String> {
        let process = self.serve(id, &self.data(id))?;
        let node = self.node_mut(id);
        node.process = Some(process);
        node.ended = None;
        Ok(())
    }

    /// Start a node at this place.
    pub fn serve(&self, place: u64, data: &Path) -> Result<Child, String> {
        let words = ["serve", "--data", &data.display().to_string(), "--insecure-no-tls"].map(String::from);
        self.spawn(place, "node", &words, true)
    }

    /// Mount with the node at the same place first, then the others.
    fn start_mount(&mut self, id: u64) -> Result<(), String> {
        let others = (1..self.size()).map(|step| (id - 1 + step) % self.size() + 1);
        let nodes: Vec<String> = std::iter::once(id).chain(others).map(|node| self.address(node)).collect();
        let path = self.node(id).mount.clone();
        let consistency = if self.setup.stale_reads { "local" } else { "strict" };
        // Its replay must not show the past to any client.
        let notify = if id == 2 { ",notify" } else { "" };
        // No fault lasts so long, so no change may be lost.
        let behind = if self.setup.write_behind { ",write-behind=2min" } else { "" };
        let timeout = self.setup.timeout_s;
        let options =
            format!("soft,nosharecache,snapshots=root,timeout={timeout}s,consistency={consistency}{notify}{behind}");
        let words = ["mount".into(), nodes.join(","), path.display().to_string(), "-o".into(), options];
        self.node_mut(id).mounting = Some(self.spawn(id, "mount", &words, false)?);
        // Another process checks the mount, because the check hangs if the mount does.
        let answers = || host::try_run(&["timeout", "5", "mountpoint", "-q", &path.display().to_string()]).is_ok();
        if until(PATIENCE, answers) { Ok(()) } else { Err(format!("the mount of node {id} does not respond")) }
    }

    pub fn signal(&self, id: u64, signal: Signal) {
        let process = self.node(id).process.as_ref().unwrap_or_else(|| panic!("node {id} is not running"));
        kill_process(Pid::from_child(process), signal).expect("a signal to a child");
    }

    pub fn signal_mount(&self, id: u64, signal: Signal) {
        let process = self.node(id).mounting.as_ref().expect("a mount");
        kill_process(Pid::from_child(process), signal).expect("a signal to a child");
    }

    /// Send SIGKILL and wait for the end.
    pub fn kill(&mut self, id: u64) {
        if let Some(mut process) = self.node_mut(id).process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Send SIGTERM and wait for the end. Returns the exit code.
    pub fn stop(&mut self, id: u64) -> Result<Option<i32>, String> {
        let Some(mut process) = self.node_mut(id).process.take() else { return Ok(None) };
        kill_process(Pid::from_child(&process), Signal::TERM).map_err(|e| e.to_string())?;
        match wait(&mut process, PATIENCE) {
            Some(status) => Ok(status.code()),
            None => {
                let _ = process.kill();
                let _ = process.wait();
                Err(format!("node {id} did not end on SIGTERM within {PATIENCE:?}"))
            }
        }
    }

    pub fn runs(&mut self, id: u64) -> bool {
        self.record_ends();
        self.node(id).process.is_some()
    }

    /// Wait until a node ends by itself. Returns its exit code, if there is one.
    pub fn wait_for_end(&mut self, id: u64, limit: Duration) -> Option<i32> {
        until(limit, || !self.runs(id));
        self.node(id).ended.and_then(|status| status.code())
    }

    /// Record the exit status of nodes that have ended by themselves.
    fn record_ends(&mut self) {
        for node in &mut self.nodes {
            if let Some(process) = &mut node.process
                && let Ok(Some(status)) = process.try_wait()
            {
                node.process = None;
                node.ended = Some(status);
            }
        }
    }

    /// The status of each node that responds in time.
    pub fn statuses(&self) -> Vec<NodeStatus> {
        let deadline = Instant::now() + STATUS_TIME;
        let asked = (1..=self.size()).map(|id| self.status_of(id, deadline));
        let asked = futures_util::future::join_all(asked);
        self.runtime.block_on(asked).into_iter().flatten().collect()
    }

    async fn status_of(&self, id: u64, deadline: Instant) -> Option<NodeStatus> {
        self.client_of(id)?.status_of(socket_address(id), deadline).await.ok()
    }

    pub fn client_of(&self, place: u64) -> Option<ClusterClient> {
        ClusterClient::new(vec![socket_address(place)], self.id).ok()
    }

    /// The id of the node at this place. The ids of replaced nodes differ from their places.
    pub fn number_at(&self, place: u64) -> Option<u64> {
        self.statuses().iter().find(|status| place_of(status) == place).map(|status| status.node)
    }

    /// Place and term of the leader. If several nodes believe that they lead, the one with the highest term.
    pub fn leader(&self) -> Option<(u64, u64)> {
        let leading = self.statuses().into_iter().filter(|status| status.replica.role == "leader");
        leading.map(|status| (status.replica.term, place_of(&status))).max().map(|(term, node)| (node, term))
    }

    /// The places of the nodes that report a full disk.
    pub fn full(&self) -> Vec<u64> {
        let full = self.statuses().into_iter().filter(|status| status.replica.storage_full);
        full.map(|status| place_of(&status)).collect()
    }

    /// Place and term of the leader.
    pub fn wait_for_leader(&self) -> Result<(u64, u64), String> {
        self.wait_for_leader_but(None)
    }

    pub fn wait_for_leader_but(&self, old: Option<u64>) -> Result<(u64, u64), String> {
        let mut found = None;
        until(PATIENCE, || {
            found = self.leader().filter(|(node, _)| Some(*node) != old);
            found.is_some()
        });
        found.ok_or_else(|| format!("no new leader within {PATIENCE:?}: {}", self.describe()))
    }

    /// Wait until all nodes run, follow one leader, and have applied nearly everything.
    pub fn wait_until_healthy(&mut self) -> Result<(), String> {
        if until(PATIENCE, || self.is_healthy()) {
            return Ok(());
        }
        Err(format!("the cluster is not healthy after {PATIENCE:?}: {}", self.describe()))
    }

    /// A node that lags behind was started: wait until it has caught up or has ended by itself. Returns whether it has
    /// ended.
    pub fn ends_or_catches_up(&mut self, id: u64) -> Result<bool, String> {
        let last = self.statuses().iter().map(|status| status.replica.last_log).max().unwrap_or(0);
        let caught_up = |all: Vec<NodeStatus>| all.iter().any(|one| place_of(one) == id && one.replica.applied >= last);
        if until(PATIENCE, || !self.runs(id) || caught_up(self.statuses())) {
            Ok(!self.runs(id))
        } else {
            Err(format!("node {id} has neither caught up nor ended after {PATIENCE:?}: {}", self.describe()))
        }
    }

    fn is_healthy(&mut self) -> bool {
        self.record_ends();
        let all = self.statuses();
        let leader =
            all.iter().filter(|status| status.replica.role == "leader").map(|status| status.replica.term).max();
        let last = all.iter().map(|status| status.replica.last_log).max().unwrap_or(0);
        let follows = |status: &NodeStatus| {
            Some(status.replica.term) == leader
                && status.replica.leader.is_some()
                && status.replica.applied + 300 >= last
        };
        all.len() as u64 == self.size() && all.iter().all(follows)
    }

    /// A description of the cluster for messages.
    pub fn describe(&self) -> String {
        let lines = self.statuses().into_iter().map(|status| {
            let replica = status.replica;
            let (role, term, applied) = (&replica.role, replica.term, replica.applied);
            format!("node {} {role} in term {term}, applied {applied} of {}", status.node, replica.last_log)
        });
        let ended = self.nodes.iter().filter_map(|node| Some(format!("node {} ended: {}", node.id, node.ended?)));
        lines.chain(ended).collect::<Vec<_>>().join("; ")
    }

    pub fn address(&self, place: u64) -> String {
        format!("{}:{PORT}", address(place))
    }

    /// The addresses of all nodes except the one at this place, comma-separated. 0 excludes none.
    pub fn addresses_but(&self, place: u64) -> String {
        let others = (1..=self.size()).filter(|other| *other != place).map(|other| self.address(other));
        others.collect::<Vec<_>>().join(",")
    }

    /// The words that run keelfs at this place, and those that name the cluster.
    pub fn client_command(&self, place: u64) -> (Vec<String>, Vec<String>) {
        let program = self.network.inside(place).into_iter().chain([self.setup.binary.display().to_string()]);
        let nodes = format!("--node={},{}", self.address(place), self.addresses_but(place));
        (program.collect(), vec![nodes, format!("--timeout={}s", self.setup.timeout_s)])
    }

    /// Run a command of keelfs in the central namespace.
    pub fn keelfs(&self, words: &[&str]) -> Result<String, String> {
        let binary = self.setup.binary.to_string_lossy().into_owned();
        let all: Vec<&str> = std::iter::once(binary.as_str()).chain(words.iter().copied()).collect();
        host::try_run(&all)
    }

    /// Run `keelfs join` on the machine at this place, because the members connect back to it.
    pub fn join(&self, place: u64, data: &Path) -> Result<String, String> {
        let [nsenter, namespace] = self.network.inside(place);
        let (binary, data) = (self.setup.binary.to_string_lossy(), data.to_string_lossy());
        let (own, others) = (self.address(place), self.addresses_but(place));
        let mut words =
            vec![&*nsenter, &namespace, &binary, "join", "--data", &data, "--address", &own, "--node", &others];
        words.extend(self.witnesses().contains(&place).then_some("--witness"));
        host::try_run(&words)
    }

    /// Run `keelfs check` on these nodes and return the JSON that it prints.
    pub fn check(&self, nodes: &str) -> Result<Value, String> {
        let printed = self.keelfs(&["check", "--json", "--timeout", "60s", "--node", nodes])?;
        serde_json::from_str(&printed).map_err(|e| format!("keelfs check printed no JSON: {e}: {printed}"))
    }

    /// Nodes that ended by themselves, with their last output.
    pub fn ended_by_themselves(&mut self) -> Vec<(u64, ExitStatus, String)> {
        self.record_ends();
        let ended = self.nodes.iter().filter_map(|node| Some((node.id, node.ended?, self.last_output(node.id))));
        ended.collect()
    }

    /// The output of a node.
    pub fn output(&self, id: u64) -> String {
        let text = fs::read(self.setup.directory.join(format!("node{id}.log"))).unwrap_or_default();
        String::from_utf8_lossy(&text).into_owned()
    }

    /// The last lines of a node's output.
    pub fn last_output(&self, id: u64) -> String {
        let text = self.output(id);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(4)..].join("\n")
    }

    /// Unmount all. Returns an error for each mount process that fails.
    pub fn unmount_all(&mut self) -> Vec<String> {
        let mut wrong = Vec::new();
        for node in &mut self.nodes {
            let Some(mut process) = node.mounting.take() else { continue };
            let _ = kill_process(Pid::from_child(&process), Signal::TERM);
            match wait(&mut process, Duration::from_secs(40)) {
                Some(status) if status.success() => {}
                Some(status) => wrong.push(format!("the mount of node {} ended with {status}", node.id)),
                None => {
                    wrong.push(format!("the mount of node {} did not end on SIGTERM", node.id));
                    let _ = process.kill();
                    let _ = process.wait();
                }
            }
        }
        wrong
    }
}

pub fn socket_address(place: u64) -> SocketAddr {
    SocketAddr::new(address(place).parse().expect("an IP address"), PORT)
}

/// The address of a place ends in its number.
fn place_of(status: &NodeStatus) -> u64 {
    match status.address {
        SocketAddr::V4(at) => at.ip().octets()[3].into(),
        SocketAddr::V6(_) => 0,
    }
}

/// The exit status, or `None` if the process still runs after the limit.
pub fn wait(child: &mut Child, limit: Duration) -> Option<ExitStatus> {
    let mut status = None;
    until(limit, || {
        status = child.try_wait().expect("the child's status");
        status.is_some()
    });
    status
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            for mut process in [node.mounting.take(), node.process.take()].into_iter().flatten() {
                let _ = process.kill();
                let _ = process.wait();
            }
            let _ = rustix::mount::unmount(&node.mount, rustix::mount::UnmountFlags::DETACH);
        }
    }
}
