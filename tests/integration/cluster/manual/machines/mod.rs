//! Simulated machines, on which tests follow the manual. Each machine consists of namespaces, and has its own copy of
//! all directories that a package changes, so that `dpkg` installs keelfs there and nowhere else. The machines know each
//! other by name. `ssh`, `scp` and `systemctl` are scripts that work on these namespaces.

mod procedures;

use crate::cluster::shell::SOURCES;
use crate::common::process::{Finished, run, wait};
use crate::common::{TEST_LIMIT, machine};
use crate::common::{lacks, wait_for};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use tempfile::TempDir;

/// The examples of this page run in a test of their own.
pub const RECIPES: &str = "docs/recipes.md";
/// The examples of these pages run in [`super::guides`].
pub const GUIDES: [&str; 6] = [
    "docs/setup.md",
    "docs/witness.md",
    "docs/nightly.md",
    "docs/containers.md",
    "docs/exports.md",
    "docs/migration.md",
];
/// The machine on which the administrator enters the commands. The others are `keel1`, `keel2`, …
pub const ADMIN: u8 = 0;
const PROGRAMS: &str = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

const MOCKS: [(&str, &str); 3] =
    [("ssh", include_str!("ssh.sh")), ("scp", include_str!("scp.sh")), ("systemctl", include_str!("systemctl.sh"))];

/// Removed when dropped, with all processes that run there.
pub struct Machines {
    root: TempDir,
    /// Tells apart the machines of several tests in this process.
    number: u32,
    /// For each machine, a process that keeps its namespaces.
    holders: Vec<Child>,
    /// The variables that the administrator has exported so far.
    variables: String,
}

fn ip(line: &str) {
    run(Command::new("ip").args(line.split(' ')), None, TEST_LIMIT).expect_success();
}

/// The package of the tested program. Building it takes seconds, so all tests share it.
static PACKAGE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/package"));
    command.args(["--no-install", "--program", env!("CARGO_BIN_EXE_keelfs")]);
    command.env("CARGO_TARGET_DIR", directory.path()).env("DPKG_DEB_COMPRESSOR_TYPE", "none");
    run(&mut command, None, TEST_LIMIT).expect_success();
    fs::read(directory.path().join("keelfs.deb")).expect("the package")
});

impl Machines {
    /// `None`: this user cannot create namespaces. `KEELFS_TOOLBOX` names a toolbox for all machines.
    pub fn start(count: u8) -> Option<Machines> {
        if lacks("namespaces dpkg dpkg-shlibdeps nc pgrep") {
            return None;
        }
        machine::reserve(count.into());
        let root = tempfile::Builder::new().prefix("keelfs-test-").tempdir().expect("a temporary directory");
        static STARTED: AtomicU32 = AtomicU32::new(0);
        let number = STARTED.fetch_add(1, Ordering::Relaxed);
        let mut machines = Machines { root, number, holders: Vec::new(), variables: String::new() };
        fs::write(machines.root.path().join("keelfs.deb"), &*PACKAGE).expect("a copy of the package");
        for machine in ADMIN..=count {
            machines.connect(machine);
            machines.make_files(machine);
            if let Ok(toolbox) = std::env::var("KEELFS_TOOLBOX") {
                machines.use_toolbox(machine, &toolbox);
            }
        }
        machines.write_hosts(count, |machine| machine);
        for machine in ADMIN..=count {
            machines.hold(machine);
        }
        Some(machines)
    }

    /// Gives a machine the basic commands of `uutils` or `busybox`, also for the scripts of the package.
    pub fn use_toolbox(&self, machine: u8, toolbox: &str) {
        let mut command = Command::new(format!("{SOURCES}/toolbox.sh"));
        run(command.arg(toolbox).arg(self.files(machine).join("bin")), None, TEST_LIMIT).expect_success();
    }

    /// Makes the first machines a cluster, as docs/setup.md does.
    pub fn set_up(&self, nodes: u8) {
        self.run(1, "dpkg -i keelfs.deb").expect_success();
        self.run(1, "keelfs setup").expect_success();
        for machine in 2..=nodes {
            self.run(machine, "dpkg -i keelfs.deb").expect_success();
            self.invite(machine);
        }
    }

    fn invite(&self, machine: u8) {
        self.run(machine, "ssh keel1 keelfs invite | keelfs setup --invitation -").expect_success();
    }

    /// The name of a machine's network namespace.
    fn network(&self, machine: u8) -> String {
        format!("keelfs-test-{}-{}-{machine}", std::process::id(), self.number)
    }

    /// Connects the network of this machine to a bridge in the network of the administrator.
    fn connect(&self, machine: u8) {
        let (own, hub) = (self.network(machine), self.network(ADMIN));
        ip(&format!("netns add {own}"));
        ip(&format!("-n {own} link set lo up"));
        if machine == ADMIN {
            ip(&format!("-n {hub} link add bridge type bridge"));
            ip(&format!("-n {hub} address add 10.78.0.254/24 dev bridge"));
            ip(&format!("-n {hub} link set bridge up"));
        } else {
            ip(&format!("-n {hub} link add to{machine} type veth peer name eth0 netns {own}"));
            ip(&format!("-n {hub} link set to{machine} master bridge up"));
            ip(&format!("-n {own} address add 10.78.0.{machine}/24 dev eth0"));
            ip(&format!("-n {own} link set eth0 up"));
        }
    }

    /// The directories of this machine that are mounted over those of the real one.
    pub fn files(&self, machine: u8) -> PathBuf {
        self.root.path().join(format!("keel{machine}"))
    }

    fn make_files(&self, machine: u8) {
        let files = self.files(machine);
        for directory in ["etc/dpkg/dpkg.cfg.d", "lib/dpkg", "log", "bin", "layers", "srv/home"] {
            fs::create_dir_all(files.join(directory)).expect("a directory");
        }
        // Names are looked up only in the machine's own /etc/hosts.
        fs::write(files.join("etc/nsswitch.conf"), "passwd: files\ngroup: files\nhosts: files\n")
            .expect("nsswitch.conf");
        fs::write(files.join("etc/dpkg/dpkg.cfg.d/fast"), "force-unsafe-io\n").expect("a setting of dpkg");
        for (name, text) in MOCKS {
            let path = files.join("bin").join(name);
            fs::write(&path, text).expect("a script");
            fs::set_permissions(path, PermissionsExt::from_mode(0o755)).expect("the right to run it");
        }
    }

    fn write_hosts(&self, count: u8, address: impl Fn(u8) -> u8) {
        let all: String = (1..=count).map(|machine| format!("10.78.0.{} keel{machine}\n", address(machine))).collect();
        for machine in ADMIN..=count {
            // As on Debian: the machine's own name has a loopback address.
            let own = format!("127.0.0.1 localhost\n127.0.1.1 keel{machine}\n");
            fs::write(self.files(machine).join("etc/hosts"), own + &all).expect("hosts");
        }
    }

    fn hold(&mut self, machine: u8) {
        let (net, files) = (format!("--net=/run/netns/{}", self.network(machine)), self.files(machine));
        let mut command = Command::new("nsenter");
        command
            .args([
                &net,
                "unshare",
                "--mount",
                "--uts",
                "--propagation",
                "private",
                "sh",
                "-euc",
                include_str!("boot.sh"),
                "boot",
            ])
            .arg(&files);
        let holder = command.spawn().expect("nsenter");
        fs::write(files.join("pid"), holder.id().to_string()).expect("its process id");
        self.holders.push(holder);
        wait_for("the mounts of a machine", || files.join("ready").exists().then_some(()));
    }

    /// Runs a script on a machine until one of its commands fails.
    pub fn run(&self, machine: u8, script: &str) -> Finished {
        let script = format!("cd {}\n{}{script}", self.root.path().display(), self.variables);
        run(&mut self.command(machine, &["sh", "-euxc", &script]), None, TEST_LIMIT)
    }

    /// Like [`Self::run`], but the script must succeed. Later scripts get the variables that it exports.
    pub fn enter(&mut self, machine: u8, script: &str) {
        self.run(machine, script).expect_success();
        self.variables.extend(script.lines().filter(|line| line.starts_with("export ")).flat_map(|line| [line, "\n"]));
    }

    /// Pull the cable of a machine, or plug it in again.
    pub fn set_connected(&self, machine: u8, is_connected: bool) {
        ip(&format!("-n {} link set to{machine} {}", self.network(ADMIN), if is_connected { "up" } else { "down" }));
    }

    fn command(&self, machine: u8, words: &[&str]) -> Command {
        let holder = self.holders[usize::from(machine)].id().to_string();
        let mut command = Command::new("nsenter");
        command.args(["--target", &holder, "--mount", "--net", "--uts", "env", "-i"]);
        command.arg(format!("PATH={PROGRAMS}")).arg(format!("MACHINES={}", self.root.path().display())).args(words);
        command
    }

    /// Waits until the voters that answer are those on these machines. `keel1` must be one of them.
    fn wait_for_voters(&self, wanted: &[u8]) {
        let wanted: BTreeSet<String> = wanted.iter().map(|machine| format!("keel{machine}:7700")).collect();
        wait_for(&format!("the voters {wanted:?} to answer"), || {
            let list = self.run(1, "keelfs member list --json");
            let rows: Vec<Value> = serde_json::from_str(&list.stdout).ok()?;
            let voters = rows.iter().filter(|row| row["role"] != "learner" && row["answers"] == true);
            let addresses: BTreeSet<&str> = voters.filter_map(|row| row["address"].as_str()).collect();
            addresses.into_iter().eq(&wanted).then_some(())
        });
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        for machine in ADMIN..self.holders.len() as u8 {
            // A mount point stays locked otherwise, and could not be deleted.
            for mount in ["/srv/shared", "/srv/www"] {
                self.run(machine, &format!("keelfs umount --lazy --unlock {mount}"));
            }
        }
        for machine in 0..self.holders.len() as u8 {
            if std::thread::panicking() {
                let log = fs::read(self.files(machine).join("lib/keelfs.log")).unwrap_or_default();
                println!("--- machine {machine}\n{}", String::from_utf8_lossy(&log));
            }
            // Twice, because a shell may start a process meanwhile.
            for _ in 0..2 {
                let running = run(Command::new("ip").args(["netns", "pids", &self.network(machine)]), None, TEST_LIMIT);
                for pid in running.stdout.lines().filter_map(|line| rustix::process::Pid::from_raw(line.parse().ok()?))
                {
                    let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
                }
            }
        }
        for holder in &mut self.holders {
            wait(holder, TEST_LIMIT);
        }
        for machine in (0..self.holders.len() as u8).rev() {
            let _ = run(Command::new("ip").args(["netns", "delete", &self.network(machine)]), None, TEST_LIMIT);
        }
    }
}
