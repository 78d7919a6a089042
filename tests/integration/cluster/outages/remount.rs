//! `serve --mount`: the mount appears before the cluster is up, works without its node, and hides the local directory.

use crate::common::process::{Finished, run, wait};
use crate::common::{ManualNode, PATIENCE, free_ports, is_mounted, keelfs, machine, mount_process, wait_for};
use rustix::mount::{UnmountFlags, unmount};
use rustix::process::{Signal, kill_process};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use tempfile::TempDir;

const NODES: u64 = 3;

/// Nodes with keys, set up one by one as on separate machines. Dropping it kills and unmounts everything.
struct Machines {
    root: TempDir,
    base: u16,
    nodes: BTreeMap<u64, ManualNode>,
}

impl Machines {
    fn set_up() -> Machines {
        machine::reserve(3);
        let root = tempfile::Builder::new().prefix("keelfs-test-").tempdir().expect("a temporary directory");
        let machines = Machines { root, base: free_ports(), nodes: BTreeMap::new() };
        let members: Vec<String> = (1..=NODES).map(|node| format!("{node}={}", machines.address(node))).collect();
        machines.keelfs(&["keys", "create", "authority"]);
        machines.keelfs(&["keys", "client", "authority", "client"]);
        for node in 1..=NODES {
            let (number, data, keys) = (node.to_string(), format!("data{node}"), format!("keys{node}"));
            let mut words = vec!["init", "--data", &data, "--cluster", "6f1c0fd0-6a3b-4c46-9f3c-0123456789ab"];
            words.extend(["--node", &number]);
            words.extend(members.iter().flat_map(|member| ["--member", member]));
            machines.keelfs(&words);
            machines.keelfs(&["keys", "node", "authority", &keys]);
            fs::create_dir(machines.at(node)).expect("a mount point");
        }
        machines
    }

    fn address(&self, node: u64) -> String {
        format!("127.0.0.1:{}", self.base + node as u16)
    }

    fn at(&self, node: u64) -> PathBuf {
        self.root.path().join(format!("mnt{node}"))
    }

    fn keelfs(&self, words: &[&str]) -> Finished {
        run(keelfs().args(words).current_dir(self.root.path()), None, PATIENCE).expect_success()
    }

    /// Read a file through the other nodes.
    fn read(&self, path: &str) -> String {
        let nodes = format!("{},{}", self.address(2), self.address(3));
        self.keelfs(&["read", path, "--node", &nodes, "--tls", "client"]).stdout
    }

    fn start(&mut self, node: u64, more: &[&str]) {
        let keys = self.root.path().join(format!("keys{node}"));
        let keys = keys.to_string_lossy();
        let words = [&["--tls", &*keys], more].concat();
        self.nodes.insert(node, ManualNode::serve(&self.root.path().join(format!("data{node}")), &words));
    }

    fn start_mounted(&mut self, node: u64) {
        self.start(node, &["--mount", &self.at(node).to_string_lossy()]);
    }

    fn stop(&mut self, node: u64) {
        let running = self.nodes.remove(&node).expect("it runs");
        running.signal(Signal::TERM);
        running.wait_for_end();
    }

    fn wait_for_log(&self, node: u64, words: &str) {
        wait_for(&format!("node {node} to log {words:?}"), || self.nodes[&node].output().contains(words).then_some(()));
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        self.nodes.clear();
        for node in 1..=NODES {
            let path = self.at(node);
            run(keelfs().args(["umount", "--lazy"]).arg(&path), None, PATIENCE);
            if !std::thread::panicking() {
                assert!(!is_mounted(&path));
                wait_for("the mount's process to end", || mount_process(&path).is_none().then_some(()));
            }
        }
    }
}

/// Start a program with its working directory on the mount, which writes to an open file and to new files without a
/// pause. It ends at the first error, or when there is a file `stop`.
fn write_continuously(at: &Path) -> Child {
    let script = include_str!("remount/writer.sh");
    Command::new("sh").args(["-c", script, "sh"]).arg(at).spawn().expect("a shell")
}

/// Holds [Q5].
#[test]
fn a_program_keeps_writing_while_its_node_stops_and_starts() {
    if !rustix::process::geteuid().is_root() {
        return crate::common::skip("only root can write to the top directory after keelfs init");
    }
    crate::common::needs_mounts();
    let mut machines = Machines::set_up();
    let at = machines.at(1);
    machines.start_mounted(1);
    wait_for("the mount, before the cluster is up", || is_mounted(&at).then_some(()));
    let mut writer = write_continuously(&at);
    (2..=NODES).for_each(|node| machines.start(node, &[]));

    let lines = |machines: &Machines| machines.read("/log").lines().count();
    let goes_on = |machines: &Machines| {
        let before = lines(machines);
        wait_for("more lines from the program", || (lines(machines) > before).then_some(()));
    };
    wait_for("the first line", || fs::read_to_string(at.join("log")).ok().filter(|log| !log.is_empty()));
    let served_by = mount_process(&at);
    for _ in 0..2 {
        machines.stop(1);
        goes_on(&machines);
        machines.start_mounted(1);
        machines.wait_for_log(1, " leads");
        goes_on(&machines);
        assert!(machines.nodes.get_mut(&1).expect("it runs").kill(), "the node had ended by itself");
        goes_on(&machines);
        machines.start_mounted(1);
        machines.wait_for_log(1, " leads");
    }
    fs::write(at.join("stop"), "").expect("a write");
    assert!(wait(&mut writer, PATIENCE).expect("it ends").success(), "the program got an error");
    assert_eq!(mount_process(&at), served_by);

    let written = machines.read("/log");
    assert!(written.lines().enumerate().all(|(i, line)| line == i.to_string()), "lines are missing: {written}");
    machines.keelfs(&["umount", &at.to_string_lossy()]);
    assert_eq!(fs::read_dir(&at).expect("the directory underneath").count(), 0, "a file was written to the local disk");
}

#[test]
fn a_mount_is_restored_until_it_is_unmounted_and_works_after_its_node_has_left() {
    if !rustix::process::geteuid().is_root() {
        return crate::common::skip("only root can write to the top directory after keelfs init");
    }
    crate::common::needs_mounts();
    let mut machines = Machines::set_up();
    let at = machines.at(1);
    fs::write(at.join("precious"), "local").expect("a write");
    machines.start_mounted(1);
    (2..=NODES).for_each(|node| machines.start(node, &[]));
    machines.wait_for_log(1, "hides \"precious\"");
    let answers = |machines: &Machines| {
        wait_for("the mount to respond", || {
            let written = is_mounted(&at) && fs::write(at.join("shared"), "by all").is_ok();
            written.then_some(())
        });
        assert!(!at.join("precious").exists());
        assert_eq!(machines.read("/shared"), "by all");
    };
    answers(&machines);
    kill_process(mount_process(&at).expect("it is served"), Signal::KILL).expect("a signal");
    answers(&machines);

    // umount(8) does not restore the directory underneath.
    unmount(&at, UnmountFlags::empty()).expect("unmount");
    machines.wait_for_log(1, "was unmounted");
    assert!(!is_mounted(&at));
    fs::write(at.join("stray"), "").expect_err("a write to the local disk");
    machines.keelfs(&["umount", &at.to_string_lossy()]);
    fs::write(at.join("precious"), "mine again").expect("a write");
    fs::write(at.join("more"), "").expect("a write");

    machines.stop(1);
    machines.start_mounted(1);
    answers(&machines);
    machines.keelfs(&["leave", "--data", "data1", "--tls", "client"]);
    assert_eq!(machines.nodes.remove(&1).expect("it ran").wait_for_end().0, Some(0));
    answers(&machines);
    unmount(&at, UnmountFlags::empty()).expect("unmount");
    assert_eq!(fs::read_to_string(at.join("precious")).expect("a read"), "mine again");
    fs::remove_file(at.join("more")).expect("a removal from the local disk");
}
