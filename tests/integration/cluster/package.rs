//! The Debian package, installed with the real `dpkg` on a simulated machine, and what its service tells systemd.

use crate::cluster::manual::machines::{ADMIN, Machines};
use crate::cluster::manual::{examples, page};
use crate::cluster::shell::{FUNCTIONS, variable};
use crate::common::{ManualNode, PATIENCE, free_ports, is_mounted, keelfs, lacks, machine, process};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Includes compiling all dependencies, on a slow machine.
const BUILD_LIMIT: Duration = Duration::from_secs(3000);

#[test]
fn the_package_is_installed_upgraded_and_purged() {
    if lacks("systemd-analyze") {
        return;
    }
    let Some(machines) = Machines::start(1) else { return };
    let run = |script: &str| machines.run(1, script).expect_success();
    run("sha256sum keelfs.deb >SHA256SUMS");
    run(&examples(&page("docs/installation.md"), "bash")[0].text);
    run(include_str!("package/install.sh"));
    let unstarted = machines.run(1, "keelfs serve --config /etc/keelfs/keelfs.toml");
    assert_eq!(unstarted.status.and_then(|status| status.code()), Some(78), "{}", unstarted.stderr);
    assert!(unstarted.stderr.contains("keelfs init"), "{}", unstarted.stderr);

    run(include_str!("package/start.sh"));
    assert_eq!(run(include_str!("package/upgrade.sh")).stdout, "hello\n", "the mount and its open files survive");
    run(include_str!("package/fstab.sh"));
    let purged = run(include_str!("package/purge.sh"));
    assert!(purged.stderr.contains("/var/lib/keelfs is kept"), "{}", purged.stderr);
}

#[test]
fn a_turn_waits_for_mounts_and_services_and_ends_with_its_reader() {
    run_beside_three_nodes(include_str!("package/turns.sh"));
}

#[test]
fn the_way_back_works_with_nodes_down_and_refuses_an_older_format() {
    let examples = examples(&page("docs/upgrades.md"), "bash");
    let line = examples.iter().find(|example| example.text.contains("earlier.deb")).expect("the way back");
    run_beside_three_nodes(&(variable("LINE", &line.text) + include_str!("package/way-back.sh")));
}

/// Runs a script on the administrator's machine. The others have `package/systemctl.sh`.
fn run_beside_three_nodes(script: &str) {
    let Some(machines) = Machines::start(3) else { return };
    machines.set_up(3);
    for machine in 1..=3 {
        let programs = machines.files(machine).join("bin");
        let systemctl = programs.join("systemctl");
        fs::rename(&systemctl, programs.join("systemctl-of-all")).expect("the mock");
        fs::write(&systemctl, include_str!("package/systemctl.sh")).expect("a script");
        fs::set_permissions(systemctl, PermissionsExt::from_mode(0o755)).expect("the right to run it");
    }
    fs::write(machines.files(ADMIN).join("srv/script"), [FUNCTIONS, script].concat()).expect("a script");
    machines.run(ADMIN, "bash /srv/script").expect_success();
}

#[test]
fn the_package_contains_the_manual_and_the_targets_of_its_links() {
    let Some(machines) = Machines::start(1) else { return };
    machines.run(1, include_str!("package/manual.sh")).expect_success();
}

#[test]
fn the_package_contains_the_notices_of_the_dependencies() {
    let Some(machines) = Machines::start(1) else { return };
    machines.run(1, include_str!("package/notices.sh")).expect_success();
}

#[test]
fn a_dependency_without_a_notice_is_an_error() {
    let directory = tempfile::Builder::new().prefix("keelfs-test-").tempdir().expect("a temporary directory");
    let mut shell = Command::new("sh");
    shell.args(["-euc", include_str!("package/unlicensed.sh")]);
    shell.current_dir(directory.path()).env("SOURCE", env!("CARGO_MANIFEST_DIR"));
    let finished = process::run(&mut shell, None, PATIENCE);
    assert!(!finished.succeeded());
    assert!(finished.stderr.contains("bare 1.0.0 has no license file"), "{}", finished.stderr);
}

#[test]
fn the_generator_needs_no_names_and_keeps_a_wait_that_was_chosen() {
    let Some(machines) = Machines::start(1) else { return };
    machines.run(1, include_str!("package/generator.sh")).expect_success();
}

/// The program of `scripts/package --static`, or `None` if something is missing that the script would have to install.
fn static_program() -> Option<String> {
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/package"));
    let built = process::run(script.args(["--no-install", "--static"]), None, BUILD_LIMIT);
    match built.stderr.lines().last() {
        Some(why) if !built.succeeded() && why.starts_with("package: ") => {
            crate::common::skip(why);
            None
        }
        _ => Some(built.expect_success().stdout.trim_end().to_owned()),
    }
}

#[test]
#[ignore = "compiles everything again; scripts/check --long runs it"]
fn the_static_program_runs_without_libraries_and_beside_an_ordinary_node() {
    let Some(program) = static_program() else { return };
    let Some(machines) = Machines::start(2) else { return };
    let script = format!("PROGRAM='{program}'\n{}", include_str!("package/static.sh"));
    let printed = machines.run(0, &script).expect_success().stdout;
    assert!(printed.ends_with("hello\ngoodbye\n"), "{printed}");
}

/// A node that reports to a service manager, which is this test.
struct Service(Child);

impl Service {
    fn start(config: &Path, socket: &str) -> Service {
        let mut command = keelfs();
        command.args(["serve", "--config"]).arg(config).env("NOTIFY_SOCKET", socket).stdin(Stdio::null());
        Service(command.spawn().expect("a process"))
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).expect("a signal");
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn receive(socket: &UnixDatagram) -> String {
    let mut message = [0; 4096];
    let length = socket.recv(&mut message).expect("a message of the node");
    String::from_utf8_lossy(&message[..length]).into_owned()
}

#[test]
fn a_service_manager_learns_when_the_tree_is_usable() {
    machine::reserve(2);
    if !rustix::process::geteuid().is_root() {
        return crate::common::skip("only root can write to the top directory after keelfs init");
    }
    crate::common::needs_mounts();
    let root = tempfile::Builder::new().prefix("keelfs-test-").tempdir().expect("a temporary directory");
    let (base, mount) = (free_ports(), root.path().join("mnt"));
    let data = |node: u16| root.path().join(format!("n{node}"));
    for node in 1..=2 {
        let mut init = keelfs();
        init.args(["init", "--cluster", "6f1c0fd0-6a3b-4c46-9f3c-0123456789ab", "--node", &node.to_string(), "--data"]);
        init.arg(data(node)).args((1..=2).map(|member| format!("--member={member}=127.0.0.1:{}", base + member)));
        process::run(&mut init, None, PATIENCE).expect_success();
    }
    let config = root.path().join("keelfs.toml");
    fs::write(&config, format!("data = {:?}\nmount = {mount:?}\n", data(1))).expect("the settings");
    let path = root.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    socket.set_read_timeout(Some(PATIENCE)).expect("a time limit");

    let mut service = Service::start(&config, path.to_str().expect("a path"));
    assert_eq!(receive(&socket), "STATUS=waiting for a majority of the nodes");
    let address = format!("127.0.0.1:{}", base + 1);
    let status = process::run(keelfs().args(["status", "--node", &address, "--timeout", "2"]), None, PATIENCE);
    assert_eq!(status.status.and_then(|status| status.code()), Some(5), "{}", status.stderr);
    socket.set_nonblocking(true).expect("a mode");
    assert!(socket.recv(&mut [0; 100]).is_err(), "the node is ready without a majority");
    socket.set_nonblocking(false).expect("a mode");

    let _other = ManualNode::serve(&data(2), &[]);
    assert_eq!(receive(&socket), format!("STATUS=waiting for the mount at {}", mount.display()));
    assert_eq!(receive(&socket), "READY=1\nSTATUS=");
    assert!(is_mounted(&mount));
    fs::write(mount.join("file"), "text").expect("a usable tree");

    service.signal(Signal::HUP);
    assert!(receive(&socket).starts_with("RELOADING=1\nMONOTONIC_USEC="));
    assert_eq!(receive(&socket), "READY=1\nSTATUS=");
    service.signal(Signal::TERM);
    assert_eq!(receive(&socket), "STOPPING=1");
    assert!(process::wait(&mut service.0, PATIENCE).is_some_and(|status| status.success()));
    process::run(keelfs().args(["umount", "--lazy"]).arg(&mount), None, PATIENCE).expect_success();
}
