//! What stops before the mount, and starts after it. Each test is a script in `order`, with mocks of Docker and of the
//! services. `tests/machines/stories/order` has the real ones.

use crate::cluster::manual::machines::Machines;
use crate::cluster::shell::FUNCTIONS;
use crate::common::process::run;
use crate::common::{PATIENCE, lacks};
use std::fs;
use std::process::Command;

const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/cluster/outages/order");

fn play(name: &str) {
    let Some(machines) = Machines::start(1) else { return };
    let home = machines.files(1).join("srv/home");
    run(Command::new("cp").args(["-r", SOURCE]).arg(&home), None, PATIENCE).expect_success();
    let script = format!("{FUNCTIONS}\nsource order/functions.sh\nsource order/{name}.sh\n");
    fs::write(home.join("script"), script).expect("a script");
    // A shutdown ends processes, so it must see only those of this test.
    let isolated = "unshare --pid --fork --kill-child --mount-proc";
    let mut finished = machines.run(1, &format!("cd /srv/home; {isolated} bash script >log 2>&1"));
    finished.stderr += &machines.run(1, "tail -n 60 /srv/home/log").stdout;
    finished.expect_success();
}

#[test]
fn a_shutdown_saves_everything_although_steps_fail() {
    play("shutdown");
}

#[test]
fn what_has_failed_without_the_mount_starts_with_it() {
    play("starter");
}

#[test]
fn a_remount_restarts_the_users_of_the_mount_and_nothing_else() {
    if lacks("python3") {
        return;
    }
    play("remount");
}

#[test]
fn a_host_of_containers_is_advised_to_prepare_for_them() {
    if lacks("python3") {
        return;
    }
    play("doctor");
}

#[test]
fn the_doctor_finds_a_hung_mount_and_a_hung_disk() {
    play("hung");
}
