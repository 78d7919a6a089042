//! The examples of docs/recipes.md on five machines, while one is cut off and the leader is killed.

use super::*;
use crate::cluster::manual::machines::{ADMIN, Machines, RECIPES};
use crate::cluster::manual::{examples, page};
use crate::cluster::shell::{script, variable};
use std::os::unix::fs::PermissionsExt;

/// The programs of the user. They report to files that all machines share.
const PROGRAMS: [(&str, &str); 4] = [
    ("make-report", include_str!("recipes/make-report.sh")),
    ("scheduler", include_str!("recipes/scheduler.sh")),
    ("check-server", "true"),
    ("reload-server", "cat /etc/site/site.pem /etc/site/site.key >$MACHINES/loaded-$(hostname)"),
];

#[test]
fn the_list_of_services_stays_while_the_mount_is_missing() {
    let discover = examples(&page(RECIPES), "sh").pop().expect("the watcher").text;
    let discover = variable("DISCOVER", &discover.replace("/srv/shared", "link").replace("/run/", ""));
    script(&Cluster::start(1, [1]), &[&discover, include_str!("recipes/backends.sh")].concat());
}

#[test]
fn the_recipes_work_while_the_leader_is_killed_and_a_machine_is_cut_off() {
    let Some(mut machines) = Machines::start(5) else { return };
    for (machine, toolbox) in [(1, "uutils"), (2, "busybox"), (4, "uutils"), (5, "busybox")] {
        machines.use_toolbox(machine, toolbox);
    }
    machines.set_up(5);
    for (machine, (name, script)) in (1..=5).flat_map(|machine| PROGRAMS.map(|program| (machine, program))) {
        let path = machines.files(machine).join("bin").join(name);
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).expect("a script");
        fs::set_permissions(path, PermissionsExt::from_mode(0o755)).expect("a mode");
    }
    let blocks: Vec<String> = examples(&page(RECIPES), "sh").into_iter().map(|example| example.text).collect();
    let [setup, report, elect, who, reload, rotate, register, discover] = &blocks[..] else { panic!("{blocks:?}") };
    for machine in 1..=5 {
        machines.enter(machine, &[setup, elect, reload, register, discover].map(String::as_str).concat());
    }
    let shared = |name: &str| text(&machines.files(ADMIN).with_file_name(name));
    let rotate_on = |machine, number: u8| {
        machines
            .run(machine, &format!("echo pem {number} >new.pem\necho key {number} >new.key\n{rotate}"))
            .expect_success();
    };
    let expect_state = |on: &[u8], number: u8| {
        let backends: String = on.iter().map(|machine| format!("keel{machine}:8080\n")).collect();
        for machine in on {
            let loaded = || shared(&format!("loaded-keel{machine}")) == format!("pem {number}\nkey {number}\n");
            wait_for(&format!("certificate {number} on machine {machine} of {on:?}"), || loaded().then_some(()));
            wait_for(&format!("{backends}on machine {machine}"), || {
                (machines.run(*machine, "cat /run/backends").stdout == backends).then_some(())
            });
        }
    };
    let scheduler = |on| machines.run(on, who).stdout.strip_prefix("keel")?.trim().parse::<u8>().ok();
    rotate_on(1, 1);
    expect_state(&[1, 2, 3, 4, 5], 1);

    let cut_off = wait_for("a scheduler", || scheduler(1));
    let others: Vec<u8> = (1..=5).filter(|machine| *machine != cut_off).collect();
    machines.set_connected(cut_off, false);
    let leader = wait_for("a leader", || {
        let rows: Vec<serde_json::Value> =
            serde_json::from_str(&machines.run(others[0], "keelfs member list --json").stdout).ok()?;
        let leader = rows.iter().find(|row| row["role"] == "leader")?["address"].as_str()?;
        others.iter().copied().find(|machine| leader == format!("keel{machine}:7700"))
    });
    machines.run(leader, "kill -9 $(cat /var/lib/keelfs.pid)").expect_success();
    std::thread::scope(|scope| {
        for machine in &others {
            scope.spawn(|| machines.run(*machine, report).expect_success());
        }
    });
    rotate_on(leader, 2);
    wait_for("another scheduler", || scheduler(leader).filter(|machine| *machine != cut_off));
    expect_state(&others, 2);

    machines.set_connected(cut_off, true);
    expect_state(&[1, 2, 3, 4, 5], 2);
    machines.run(cut_off, report).expect_success();
    assert_eq!(shared("reports").lines().count(), 1);
    let mut tokens: Vec<u64> = shared("tokens").lines().filter_map(|line| line.parse().ok()).collect();
    tokens.dedup();
    assert!(tokens.is_sorted() && tokens.len() >= 2, "{tokens:?}");
}
