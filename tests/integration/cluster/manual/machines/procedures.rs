//! Runs the `sh` examples of the manual. Except for the setup step by step, each page gets a cluster from `keelfs setup`.

use super::{ADMIN, GUIDES, Machines, RECIPES, ip};
use crate::cluster::manual::{Console, Example, examples, page, pages};
use crate::cluster::shell::{FUNCTIONS, variable};
use crate::common::process::{Finished, wait};
use crate::common::{PATIENCE, lacks, machine, wait_for};
use std::fs;
use std::process::Child;

/// The examples of these pages run on `keel1`, and leave the members as they are.
const ON_A_NODE: &[&str] = &[
    "docs/mounting.md",
    "docs/files.md",
    "docs/attributes.md",
    "docs/expiry.md",
    "docs/coordination.md",
    "docs/quotas.md",
    "docs/disks.md",
    "docs/performance.md",
    "docs/operating.md",
    "docs/monitoring.md",
    "docs/status-page.md",
    "docs/backup.md",
    "docs/write-behind.md",
];
const KEYS: &str = "docs/keys.md";
const UPGRADES: &str = "docs/upgrades.md";
const MEMBERSHIP: &str = "docs/membership.md";
const RECOVERY: &str = "docs/recovery.md";
const STEP_BY_STEP: &str = "docs/step-by-step.md";

#[test]
fn each_page_with_examples_has_a_test() {
    let tested = [ON_A_NODE, &GUIDES, &[KEYS, UPGRADES, MEMBERSHIP, RECOVERY, STEP_BY_STEP, RECIPES]].concat();
    for name in pages().filter(|name| !commands_of(name).is_empty()) {
        assert!(tested.contains(&name.as_str()), "no test runs the examples of {name}");
    }
}

/// The machine has neither the source nor a build in its `PATH`, and `keelfs setup` has not run there.
#[test]
fn the_tour_needs_only_the_package() {
    machine::reserve(5);
    let Some(machines) = Machines::start(1) else { return };
    machines.run(1, "dpkg -i keelfs.deb").expect_success();
    let tour = Console::of(&["docs/tour.md"]);
    fs::write(machines.files(1).join("srv/script"), tour.script("")).expect("a script");
    tour.expect(&machines.run(1, "HOME=/srv/home bash /srv/script").stdout, "/srv/home");
}

#[test]
fn a_cluster_is_used_as_the_manual_says() {
    use_a_cluster("native");
}

#[test]
fn a_cluster_is_used_with_uutils() {
    if lacks("coreutils") {
        return;
    }
    use_a_cluster("uutils");
}

#[test]
fn a_cluster_is_used_with_busybox() {
    if lacks("busybox") {
        return;
    }
    use_a_cluster("busybox");
}

fn use_a_cluster(toolbox: &str) {
    let Some(machines) = three_nodes_and_web(4) else { return };
    for machine in ADMIN..=4 {
        machines.use_toolbox(machine, toolbox);
    }
    let new_client = &examples(&page("docs/setup.md"), "bash")[0];
    machines.run(ADMIN, &new_client.text).expect_success();
    for name in ON_A_NODE {
        // No page can use the variables or the local files of another page.
        machines.run(1, &format!("mkdir -p {name}")).expect_success();
        for example in commands_of(name) {
            machines.run(1, &format!("cd {name}\n{}", example.text)).expect_success();
        }
    }
    // docs/write-behind.md has turned the option on, which the kernel shows as this `max_read`.
    machines.run(1, "grep ' /srv/shared .*max_read=2147483647' /proc/mounts").expect_success();
}

#[test]
fn machines_are_set_up_upgraded_and_replaced_as_the_manual_says() {
    let Some(machines) = three_nodes_and_web(6) else { return };
    follow(&machines, KEYS);
    upgrade_while_programs_write(&machines);
    follow(&machines, MEMBERSHIP);
    machines.wait_for_voters(&[1, 2, 4, 5]);
    change_the_address_of_keel4(&machines);

    machines.invite(3);
    machines.run(1, "echo precious >/srv/shared/precious").expect_success();
    try_to_recover_a_working_cluster(&machines);
    for machine in [3, 4, 5] {
        machines.run(machine, "kill -9 $(cat /var/lib/keelfs.pid)").expect_success();
    }
    follow(&machines, RECOVERY);
    machines.wait_for_voters(&[1, 2]);
    for machine in [1, 2] {
        assert_eq!(machines.run(machine, "cat /srv/shared/precious").stdout, "precious\n");
    }
}

#[test]
fn a_cluster_is_set_up_and_changed_step_by_step() {
    let Some(mut machines) = Machines::start(5) else { return };
    for machine in [ADMIN, 1, 2, 3, 5] {
        machines.run(machine, "dpkg -i keelfs.deb").expect_success();
    }
    for example in commands_of(STEP_BY_STEP) {
        if example.heading == "Revoking certificates" {
            machines.enter(ADMIN, "keelfs status --tls laptop");
        }
        if example.heading == "Replacing a node" {
            machines.enter(ADMIN, include_str!("keys_by_hand.sh"));
            try_to_join_with_local_addresses(&machines);
            machines.enter(ADMIN, include_str!("join_by_hand.sh"));
        }
        machines.enter(ADMIN, &example.text);
    }
    machines.wait_for_voters(&[1, 2, 4, 5]);
    machines.run(4, "keelfs leave").expect_success();
    machines.wait_for_voters(&[1, 2, 5]);
}

#[test]
fn a_node_moves_to_a_larger_disk_or_stays_intact() {
    let Some(machines) = Machines::start(1) else { return };
    machines.set_up(1);
    let procedure = variable("PROCEDURE", &examples(&page("docs/disks.md"), "bash")[0].text);
    let script = [FUNCTIONS, &procedure, include_str!("larger_disk.sh")].concat();
    fs::write(machines.files(1).join("srv/script"), script).expect("a script");
    machines.run(1, "bash /srv/script").expect_success();
}

#[test]
fn a_machine_gets_the_mount_options_of_the_others() {
    let Some(machines) = Machines::start(4) else { return };
    let script = [FUNCTIONS, include_str!("options.sh")].concat();
    fs::write(machines.files(ADMIN).join("srv/script"), script).expect("a script");
    machines.run(ADMIN, "bash /srv/script").expect_success();
}

fn commands_of(name: &str) -> Vec<Example> {
    examples(&page(name), "sh")
}

fn follow(machines: &Machines, name: &str) {
    for example in commands_of(name) {
        machines.run(ADMIN, &example.text).expect_success();
    }
}

/// The last of `count` machines is also called `web`, and has only the package.
fn three_nodes_and_web(count: u8) -> Option<Machines> {
    let machines = Machines::start(count)?;
    machines.set_up(3);
    machines.run(ADMIN, &format!("ln -s keel{count} web")).expect_success();
    machines.run(count, "dpkg -i keelfs.deb").expect_success();
    Some(machines)
}

fn upgrade_while_programs_write(machines: &Machines) {
    let [packages, mounts, hold, release] = &commands_of(UPGRADES)[..] else {
        panic!("{UPGRADES} should have four examples")
    };
    let is_held = || machines.run(2, "keelfs status").expect_success().stdout.contains("the format is held");
    let writers = Writers::start(machines, 3);
    machines.run(ADMIN, &hold.text).expect_success();
    machines.run(ADMIN, &packages.text).expect_success();
    writers.stop(machines);
    machines.run(ADMIN, &mounts.text).expect_success();
    assert!(is_held(), "the hold survives the restarts");
    machines.run(ADMIN, &release.text).expect_success();
    assert!(!is_held());
}

/// At these addresses, each member reaches itself instead of the new node.
fn try_to_join_with_local_addresses(machines: &Machines) {
    for address in ["127.0.0.1", "0.0.0.0", "localhost"] {
        let program = env!("CARGO_BIN_EXE_keelfs");
        let join = format!("{program} join --data wrong --address {address} --node $KEELFS_NODES");
        refused(&machines.run(4, &join), &["members cannot reach this machine at", "node 2", "Give the address"]);
    }
}

/// If the address of a machine changes, the others look up its name again.
fn change_the_address_of_keel4(machines: &Machines) {
    refused(&machines.run(1, "keelfs status --node keel7"), &["cannot look up \"keel7\"", "/etc/hosts"]);

    ip(&format!("-n {} address delete 10.78.0.4/24 dev eth0", machines.network(4)));
    ip(&format!("-n {} address add 10.78.0.40/24 dev eth0", machines.network(4)));
    machines.write_hosts(6, |machine| if machine == 4 { 40 } else { machine });
    wait_for("the new address", || {
        let log = fs::read_to_string(machines.files(1).join("lib/keelfs.log")).expect("the log of a node");
        log.contains("keel4:7700 is at 10.78.0.40:7700 now").then_some(())
    });
    wait_for("the replicas to agree", || machines.run(1, "keelfs check").status.filter(|status| status.success()));
}

fn try_to_recover_a_working_cluster(machines: &Machines) {
    refused(&machines.run(1, "keelfs recover --yes"), &["/var/lib/keelfs is in use by process"]);
    machines.run(2, "systemctl stop keelfs").expect_success();
    refused(&machines.run(2, "keelfs recover --yes"), &["a majority of cluster", "responds", "start this node again"]);
    machines.run(2, "systemctl restart keelfs").expect_success();
    machines.wait_for_voters(&[1, 2, 3, 4, 5]);
}

fn refused(finished: &Finished, says: &[&str]) {
    assert!(finished.status.is_some_and(|status| !status.success()), "{} was not refused", finished.what);
    for part in says {
        assert!(finished.stderr.contains(part), "{}: no {part:?} in: {}", finished.what, finished.stderr);
    }
}

/// Programs on all machines that write to their mounts until the file `stop` exists, and end at the first error.
struct Writers(Vec<Child>);

impl Writers {
    fn start(machines: &Machines, count: u8) -> Writers {
        let start = |machine: u8| {
            machines.command(machine, &["sh", "-c", include_str!("writer.sh"), "writer", &machine.to_string()]).spawn()
        };
        Writers((1..=count).map(|machine| start(machine).expect("a shell")).collect())
    }

    /// Checks that no program saw an error, that all their data is there, and that nothing was written to a local disk.
    fn stop(self, machines: &Machines) {
        machines.run(1, "touch /srv/shared/stop").expect_success();
        for (machine, mut writer) in (1..).zip(self.0) {
            assert!(
                wait(&mut writer, PATIENCE).is_some_and(|status| status.success()),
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
