//! What the harness needs from the machine: commands, network namespaces and loop-mounted file systems, and their
//! removal after a run.

use rustix::mount::{MountPropagationFlags, mount_change};
use rustix::thread::UnshareFlags;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The names of all our namespaces begin with this, followed by the process id of the harness.
const PREFIX: &str = "keel-chaos-";
/// The bridge in the central namespace.
pub const BRIDGE: &str = "bridge";

/// Run a command and return its output.
pub fn try_run(words: &[&str]) -> Result<String, String> {
    try_run_with(words, "")
}

pub fn try_run_with(words: &[&str], input: &str) -> Result<String, String> {
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|e| format!("cannot run {}: {e}", words[0]))?;
    if let Some(mut stdin) = child.stdin.take() {
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output().map_err(|e| format!("cannot wait for {}: {e}", words[0]))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(format!("{}: {}: {}", words.join(" "), output.status, String::from_utf8_lossy(&output.stderr).trim()))
    }
}

/// Run a command that must succeed on any machine that can run the harness.
pub fn run(words: &[&str]) -> String {
    try_run(words).unwrap_or_else(|why| panic!("{why}"))
}

pub fn has(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join(program).exists())
}

/// Call `ask` until it returns true; `false` after `limit`.
pub fn until(limit: Duration, mut ask: impl FnMut() -> bool) -> bool {
    let begun = Instant::now();
    loop {
        if ask() {
            return true;
        }
        if begun.elapsed() >= limit {
            return false;
        }
        std::thread::sleep(Duration::from_millis(25));
    }
}

/// Which packets a link loses.
#[derive(Clone, Copy, Debug)]
pub enum Loss {
    Percent(u64),
    /// As with a wrong MTU.
    LargePackets,
    /// All that exceeds the rate which heartbeats need.
    AboveTrickle,
}

/// The loss on the way from the first node to the second.
pub type Way = (u64, u64, Loss);

impl Loss {
    /// The condition in a rule of nft.
    fn condition(self) -> String {
        match self {
            Loss::Percent(100..) => String::new(),
            Loss::Percent(percent) => format!("numgen random mod 100 < {percent}"),
            Loss::LargePackets => "meta length > 1420".into(),
            Loss::AboveTrickle => "limit rate over 3 kbytes/second".into(),
        }
    }
}

/// A network namespace for each node and a central one for the harness, connected by a bridge in the central one.
pub struct Network {
    pub nodes: u64,
    tag: String,
}

impl Network {
    /// Afterwards this process and its children are in the central namespace, at 10.77.0.254.
    pub fn build(nodes: u64) -> Network {
        let network = Network { nodes, tag: format!("{PREFIX}{}", std::process::id()) };
        let hub = network.name(0);
        run(&["ip", "netns", "add", &hub]);
        run(&["ip", "-n", &hub, "link", "set", "lo", "up"]);
        run(&["ip", "-n", &hub, "link", "add", BRIDGE, "type", "bridge"]);
        run(&["ip", "-n", &hub, "address", "add", "10.77.0.254/24", "dev", BRIDGE]);
        run(&["ip", "-n", &hub, "link", "set", BRIDGE, "up"]);
        (1..=nodes).for_each(|node| network.join(node));
        enter(&hub);
        network
    }

    fn join(&self, node: u64) {
        let (hub, own, port) = (self.name(0), self.name(node), port(node));
        run(&["ip", "netns", "add", &own]);
        run(&["ip", "-n", &hub, "link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", &own]);
        run(&["ip", "-n", &hub, "link", "set", &port, "master", BRIDGE, "up"]);
        run(&["ip", "-n", &own, "link", "set", "lo", "up"]);
        run(&["ip", "-n", &own, "address", "add", &format!("{}/24", address(node)), "dev", "eth0"]);
        run(&["ip", "-n", &own, "link", "set", "eth0", "up"]);
    }

    /// The namespace of a node; 0 is the central one.
    fn name(&self, node: u64) -> String {
        match node {
            0 => format!("{}-hub", self.tag),
            node => format!("{}-{node}", self.tag),
        }
    }

    /// The beginning of a command that runs in the namespace of a node.
    pub fn inside(&self, node: u64) -> [String; 2] {
        ["nsenter".into(), format!("--net=/run/netns/{}", self.name(node))]
    }

    /// Drop packets at the receiver. Replaces earlier rules.
    pub fn drop_packets(&self, ways: &[Way]) {
        for node in 1..=self.nodes {
            let rules = ways
                .iter()
                .filter(|(_, to, _)| *to == node)
                .map(|(from, _, loss)| format!("    ip saddr {} {} counter drop\n", address(*from), loss.condition()));
            let rules: String = rules.collect();
            let table = format!(
                "table inet chaos\ndelete table inet chaos\ntable inet chaos {{\n  chain input {{\n    type filter hook input \
                 priority 0;\n{rules}  }}\n}}\n"
            );
            self.nft(node, &["nft", "-f", "-"], &table);
        }
    }

    /// The number of packets that the current rules have dropped.
    pub fn dropped(&self) -> u64 {
        let listings = (1..=self.nodes).map(|node| self.nft(node, &["nft", "list", "ruleset"], ""));
        listings.map(|text| counted(&text)).sum()
    }

    /// Processes in the namespaces of the nodes.
    pub fn processes(&self) -> Vec<String> {
        let pids = (1..=self.nodes).map(|node| try_run(&["ip", "netns", "pids", &self.name(node)]).unwrap_or_default());
        pids.flat_map(|pids| pids.lines().map(str::to_owned).collect::<Vec<_>>()).collect()
    }

    fn nft(&self, node: u64, words: &[&str], input: &str) -> String {
        let inside = self.inside(node);
        let all: Vec<&str> = inside.iter().map(String::as_str).chain(words.iter().copied()).collect();
        try_run_with(&all, input).unwrap_or_else(|why| panic!("{why}"))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for node in 0..=self.nodes {
            remove_namespace(&self.name(node));
        }
    }
}

fn counted(ruleset: &str) -> u64 {
    ruleset.split("counter packets ").skip(1).filter_map(|rest| rest.split(' ').next()?.parse::<u64>().ok()).sum()
}

/// The device in the central namespace that leads to a node.
pub fn port(node: u64) -> String {
    format!("to{node}")
}

pub fn address(node: u64) -> String {
    format!("10.77.0.{node}")
}

/// Move this process into a namespace. It must have only one thread.
fn enter(name: &str) {
    let path = format!("/run/netns/{name}");
    let file = fs::File::open(&path).unwrap_or_else(|e| panic!("cannot open {path}: {e}"));
    let kind = rustix::thread::LinkNameSpaceType::Network;
    rustix::thread::move_into_link_name_space(std::os::fd::AsFd::as_fd(&file), Some(kind))
        .unwrap_or_else(|e| panic!("cannot enter {path}: {e}"));
}

/// Give this thread and its children a mount namespace of their own.
///
/// Any other program that creates a mount namespace would otherwise get a copy of the disks' mounts. That copy keeps a
/// file system alive after a simulated power failure, so mounting the image again would find it still shut down.
pub fn isolate_mounts() {
    // SAFETY: the thread keeps sharing its descriptors.
    let unshared = unsafe { rustix::thread::unshare_unsafe(UnshareFlags::NEWNS) };
    unshared.unwrap_or_else(|e| panic!("cannot create a mount namespace: {e}"));
    let private = mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC);
    private.unwrap_or_else(|e| panic!("cannot make the mounts private: {e}"));
}

/// End all processes in a namespace except this one, and remove it.
fn remove_namespace(name: &str) {
    let own = std::process::id().to_string();
    let pids = try_run(&["ip", "netns", "pids", name]).unwrap_or_default();
    for pid in pids.lines().filter(|pid| *pid != own) {
        let _ = try_run(&["kill", "-KILL", pid]);
    }
    let _ = try_run(&["ip", "netns", "delete", name]);
}

/// Where the harness with this process id keeps its disks by default.
pub fn default_root(pid: &str) -> PathBuf {
    std::env::temp_dir().join(format!("keelfs-chaos-{pid}"))
}

/// Remove what a killed harness left: namespaces, processes, and mounts below `root`.
pub fn sweep(root: &Path) {
    let names = fs::read_dir("/run/netns").into_iter().flatten().flatten();
    for name in names.filter_map(|entry| entry.file_name().into_string().ok()) {
        let Some(rest) = name.strip_prefix(PREFIX) else { continue };
        let pid = rest.split('-').next().unwrap_or_default();
        if !Path::new("/proc").join(pid).exists() {
            println!("chaos: removing {name} of an earlier harness");
            remove_namespace(&name);
            let theirs = default_root(pid);
            unmount_below(&theirs);
            let _ = fs::remove_dir_all(&theirs);
        }
    }
    unmount_below(root);
}

/// Newest first, because a newer mount may lie on top of an older one.
pub fn unmount_below(root: &Path) {
    for point in mounts_below(root).into_iter().rev() {
        let _ = rustix::mount::unmount(&point, rustix::mount::UnmountFlags::DETACH);
    }
}

pub fn mounts_below(root: &Path) -> Vec<PathBuf> {
    let table = fs::read_to_string("/proc/self/mounts").expect("/proc/self/mounts");
    let points = table.lines().filter_map(|line| line.split(' ').nth(1)).map(PathBuf::from);
    points.filter(|point| point.starts_with(root)).collect()
}
