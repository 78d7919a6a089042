//! Several machines, set up and changed by the commands in docs/. Each machine consists of namespaces, and has its own
//! copy of all directories that a package changes, so that `dpkg` installs keelfs there and nowhere else. The machines
//! know each other by name. `ssh`, `scp` and `systemctl` are scripts that work on these namespaces.

use crate::cluster::manual::{Example, examples, page, pages};
use crate::common::machine;
use crate::common::process::{Finished, run, wait};
use crate::common::wait_for;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tempfile::TempDir;

/// The pages whose examples run, in this order.
const PAGES: &[&str] = &[
    "docs/machines.md",
    "docs/keys.md",
    "docs/mounting.md",
    "docs/attributes.md",
    "docs/coordination.md",
    "docs/quotas.md",
    "docs/disks.md",
    "docs/performance.md",
    "docs/operating.md",
    "docs/monitoring.md",
    "docs/backup.md",
    "docs/membership.md",
    "docs/recovery.md",
];
/// Its examples run in a test of their own.
pub const RECIPES: &str = "docs/recipes.md";
/// Those of these run in [`super::guides`].
pub const GUIDES: [&str; 4] = ["docs/setup.md", "docs/containers.md", "docs/exports.md", "docs/migration.md"];
const COMMAND_LIMIT: Duration = Duration::from_secs(300);
/// The machine on which the administrator enters the commands. The others are `keel1`, `keel2`, …
pub const ADMIN: u8 = 0;
const PROGRAMS: &str = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

const SSH: &str = r#"#!/bin/sh
host=${1#root@}; shift
exec nsenter --target $(cat "$MACHINES/$host/pid") --mount --net --uts env -i PATH="$PATH" sh -c "cd /srv/home; $*"
"#;
const SCP: &str = r#"#!/bin/sh
while [ "${1#-}" != "$1" ]; do shift; done
for last; do :; done
from=; while [ $# -gt 1 ]; do from="$from $(realpath "$1")"; shift; done
to=${last#*:}
exec ssh "${last%%:*}" cp -rp $from "${to:-.}"
"#;
/// As systemd does for `Type=notify`, it waits until a started service is ready.
const SYSTEMCTL: &str = r#"#!/bin/sh
value() { sed -n "s/^$1=//p" /usr/lib/systemd/system/keelfs.service; }
stop() {
    [ -z "$pid" ] || kill "$pid"
    while [ -n "$pid" ] && [ -e /proc/$pid/exe ]; do sleep 0.1; done
}
start() {
    [ -e /run/notify ] || setsid nc -lkuU /run/notify >>/run/notified 2>&1 </dev/null &
    until [ -e /run/notify ]; do sleep 0.1; done
    : >/run/notified
    NOTIFY_SOCKET=/run/notify setsid $(value ExecStart) >>/var/lib/keelfs.log 2>&1 </dev/null &
    echo $! >/var/lib/keelfs.pid
    until grep -q READY=1 /run/notified; do [ -e /proc/$!/exe ] || exit 1; sleep 0.1; done
}
pid=$(cat /var/lib/keelfs.pid 2>/dev/null)
[ -e "/proc/$pid/exe" ] || pid=
while [ "${1#-}" != "$1" ]; do shift; done
# scripts/machines tests the other units.
case $2 in keelfs-*) exit ;; esac
case $1 in
    daemon-reload) ;;
    reload) MAINPID=$pid; eval "$(value ExecReload)" ;;
    try-restart) [ -z "$pid" ] || { stop; start; } ;;
    enable|restart) stop; start ;;
    start) mount "$2" ;;
    disable|stop) stop ;;
    *) exit 1 ;;
esac
"#;

/// Mounts the files of a machine. /run has no sockets of the real machine.
const MOUNTS: &str = "
    layer() {
        mkdir $0/layers/$1 $0/layers/$1.work
        mount -t overlay overlay -o lowerdir=$2,upperdir=$0/layers/$1,workdir=$0/layers/$1.work $3
    }
    mount -t tmpfs tmpfs $0/layers
    layer packages /var/lib/dpkg $0/lib/dpkg
    layer programs /usr /usr
    rm -f /usr/sbin/policy-rc.d
    cp -rp /etc/passwd /etc/group /etc/alternatives $0/etc
    mount --bind $0/etc /etc
    mount --rbind $0/lib /var/lib
    mount --bind $0/log /var/log
    mount --bind $0/bin /usr/local/bin
    mount --bind $0/srv /srv
    mount -t tmpfs tmpfs /run
    mkdir -p /run/systemd/system
    echo ${0##*/} >/proc/sys/kernel/hostname
    touch $0/ready
    exec sleep infinity
";

/// Removed when dropped, with all processes that run there.
pub struct Machines {
    root: TempDir,
    /// Tells apart the machines of several tests in this process.
    number: u32,
    /// For each machine, a process that keeps its namespaces.
    holders: Vec<Child>,
    /// The variables that the administrator has exported so far.
    variables: String,
    _share: machine::Share,
}

fn ip(line: &str) {
    run(Command::new("ip").args(line.split(' ')), None, COMMAND_LIMIT).expect_success();
}

/// Package the tested program as `keelfs.deb` in this directory.
fn build_package(directory: &Path) {
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/package"));
    command.args(["--no-install", "--program", env!("CARGO_BIN_EXE_keelfs")]);
    command.env("CARGO_TARGET_DIR", directory).env("DPKG_DEB_COMPRESSOR_TYPE", "none");
    run(&mut command, None, COMMAND_LIMIT).expect_success();
}

impl Machines {
    /// `None`: this user cannot create namespaces.
    pub fn start(count: u8) -> Option<Machines> {
        if !rustix::process::geteuid().is_root() {
            crate::common::skip("only root can create network namespaces");
            return None;
        }
        let share = machine::share();
        let root = tempfile::Builder::new().prefix("keelfs-test-").tempdir().expect("a temporary directory");
        static STARTED: AtomicU32 = AtomicU32::new(0);
        let number = STARTED.fetch_add(1, Ordering::Relaxed);
        let mut machines = Machines { root, number, holders: Vec::new(), variables: String::new(), _share: share };
        build_package(machines.root.path());
        for machine in ADMIN..=count {
            machines.connect(machine);
            machines.make_files(machine);
        }
        machines.write_hosts(count, |machine| machine);
        for machine in ADMIN..=count {
            machines.hold(machine);
        }
        Some(machines)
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
        for (name, text) in [("ssh", SSH), ("scp", SCP), ("systemctl", SYSTEMCTL)] {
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
            .args([&net, "unshare", "--mount", "--uts", "--propagation", "private", "sh", "-euc", MOUNTS])
            .arg(&files);
        let holder = command.spawn().expect("nsenter");
        fs::write(files.join("pid"), holder.id().to_string()).expect("its process id");
        self.holders.push(holder);
        wait_for("the mounts of a machine", || files.join("ready").exists().then_some(()));
    }

    /// Runs a script on a machine until one of its commands fails.
    pub fn run(&self, machine: u8, script: &str) -> Finished {
        let script = format!("cd {}\n{}{script}", self.root.path().display(), self.variables);
        run(&mut self.command(machine, &["sh", "-euxc", &script]), None, COMMAND_LIMIT)
    }

    /// The same. Later scripts get the variables that it exports.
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

    pub fn wait_for_voters(&self, wanted: &[u64]) {
        wait_for(&format!("the voters {wanted:?} to answer"), || {
            let told = self.run(ADMIN, "keelfs member list --json");
            let rows: Vec<Value> = serde_json::from_str(&told.stdout).ok()?;
            let well = rows.iter().filter(|row| row["role"] != "learner" && row["answers"] == true);
            let named =
                |row: &Value| row["address"].as_str()?.strip_prefix("keel")?.strip_suffix(":7700")?.parse().ok();
            well.map(named).eq(wanted.iter().map(|node| Some(*node))).then_some(())
        });
    }

    /// If the address of a machine changes, the others look up its name again.
    fn move_a_machine(&self) {
        // The administrator's machine no longer knows this name.
        self.write_hosts(6, |machine| machine);
        let unknown = self.run(ADMIN, "keelfs status --node keel7");
        refused(&unknown, &["cannot look up \"keel7\"", "/etc/hosts"]);

        ip(&format!("-n {} address delete 10.78.0.4/24 dev eth0", self.network(4)));
        ip(&format!("-n {} address add 10.78.0.40/24 dev eth0", self.network(4)));
        self.write_hosts(7, |machine| if machine == 4 { 40 } else { machine });
        wait_for("the new address", || {
            let log = fs::read_to_string(self.files(1).join("lib/keelfs.log")).expect("the log of a node");
            log.contains("keel4:7700 is at 10.78.0.40:7700 now").then_some(())
        });
        self.run(ADMIN, "until keelfs check; do sleep 1; done").expect_success();
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        for machine in ADMIN..self.holders.len() as u8 {
            // A mount point stays locked until `keelfs umount`, and could not be deleted.
            self.run(machine, "for mount in /srv/shared /srv/www; do keelfs umount --lazy $mount || :; done");
        }
        for machine in 0..self.holders.len() as u8 {
            if std::thread::panicking() {
                let log = fs::read(self.files(machine).join("lib/keelfs.log")).unwrap_or_default();
                println!("--- machine {machine}\n{}", String::from_utf8_lossy(&log));
            }
            // Twice, because a shell may start a process meanwhile.
            for _ in 0..2 {
                let running =
                    run(Command::new("ip").args(["netns", "pids", &self.network(machine)]), None, COMMAND_LIMIT);
                for pid in running.stdout.lines().filter_map(|line| rustix::process::Pid::from_raw(line.parse().ok()?))
                {
                    let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
                }
            }
        }
        for holder in &mut self.holders {
            wait(holder, COMMAND_LIMIT);
        }
        for machine in (0..self.holders.len() as u8).rev() {
            let _ = run(Command::new("ip").args(["netns", "delete", &self.network(machine)]), None, COMMAND_LIMIT);
        }
    }
}

/// Programs on all machines that write to their mounts until the file `stop` exists, and end at the first error.
struct Writers(Vec<Child>);

const WRITER: &str = "cd /srv/shared; i=0; while [ ! -e stop ]; do \
                      i=$((i+1)); echo $i >>log-$0; echo $i >new-$0; mv new-$0 last-$0; done; [ $(cat last-$0) = $i ]";

impl Writers {
    fn start(machines: &Machines, count: u8) -> Writers {
        let start = |machine: u8| machines.command(machine, &["sh", "-euc", WRITER, &machine.to_string()]).spawn();
        Writers((1..=count).map(|machine| start(machine).expect("a shell")).collect())
    }

    /// Checks that no program saw an error, that all their data is there, and that nothing was written to a local disk.
    fn stop(self, machines: &Machines) {
        machines.run(1, "touch /srv/shared/stop").expect_success();
        for (machine, mut writer) in (1..).zip(self.0) {
            assert!(
                wait(&mut writer, COMMAND_LIMIT).is_some_and(|status| status.success()),
                "the program on machine {machine} failed"
            );
            let log = machines.run(machine, &format!("cat /srv/shared/log-{machine}"));
            let lines: Vec<usize> = log.stdout.lines().map(|line| line.parse().expect("a number")).collect();
            assert!(!lines.is_empty() && lines.iter().copied().eq(1..=lines.len()), "machine {machine}: {lines:?}");
            let beneath =
                fs::read_dir(machines.files(machine).join("srv/shared")).expect("the directory under the mount");
            assert_eq!(beneath.count(), 0, "machine {machine} wrote to its own disk");
        }
    }
}

fn refused(finished: &Finished, says: &[&str]) {
    assert!(finished.status.is_some_and(|status| !status.success()), "{} was not refused", finished.what);
    for part in says {
        assert!(finished.stderr.contains(part), "{}: no {part:?} in: {}", finished.what, finished.stderr);
    }
}

#[test]
fn machines_are_set_up_upgraded_and_replaced_as_the_manual_says() {
    let Some(mut machines) = Machines::start(7) else { return };
    let mut is_lost = false;
    let is_run = |name: &str| PAGES.contains(&name) || name == RECIPES || GUIDES.contains(&name);
    let missing = pages().find(|name| !is_run(name) && !examples(&page(name), "sh").is_empty());
    assert_eq!(missing, None, "no test runs the examples of this page");
    for Example { heading, text: script } in PAGES.iter().flat_map(|name| examples(&page(name), "sh")) {
        println!("{heading}:\n{script}");
        match heading.as_str() {
            "Adding a node" => {
                // At these addresses, each member reaches itself instead of the new node.
                for address in ["127.0.0.1", "0.0.0.0", "localhost"] {
                    let program = env!("CARGO_BIN_EXE_keelfs");
                    let join = format!("{program} join --data wrong --address {address} --node $KEELFS_NODES");
                    refused(
                        &machines.run(6, &join),
                        &["members cannot reach this machine at", "node 2", "Give the address"],
                    );
                }
            }
            "Removing a node" => machines.wait_for_voters(&[1, 2, 4, 5, 6, 7]),
            "A majority is lost for good" if !is_lost => {
                is_lost = true;
                machines.wait_for_voters(&[1, 2, 4, 6, 7]);
                machines.move_a_machine();
                machines.run(ADMIN, "echo precious | keelfs write /precious").expect_success();
                refused(
                    &machines.run(1, "keelfs recover --data /var/lib/keelfs --yes"),
                    &["/var/lib/keelfs is in use by process"],
                );
                machines.run(2, "systemctl disable").expect_success();
                refused(
                    &machines.run(2, "keelfs recover --data /var/lib/keelfs --yes"),
                    &["a majority of cluster", "responds", "start this node again"],
                );
                machines.run(2, "systemctl restart").expect_success();
                machines.wait_for_voters(&[1, 2, 4, 6, 7]);
                for machine in [4, 6, 7] {
                    machines.run(machine, "kill -9 $(cat /var/lib/keelfs.pid)").expect_success();
                }
            }
            _ => {}
        }
        let writers = (heading == "Upgrades").then(|| Writers::start(&machines, 5));
        machines.enter(ADMIN, &script);
        if let Some(writers) = writers {
            writers.stop(&machines);
        }
    }
    machines.wait_for_voters(&[1, 2]);
    for machine in [1, 2] {
        let found =
            machines.run(machine, "until [ -e /srv/shared/precious ]; do sleep 0.1; done; cat /srv/shared/precious");
        assert_eq!(found.stdout, "precious\n");
    }
}
