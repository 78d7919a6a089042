//! The pages that begin with `keelfs setup`, on simulated machines. Each has a script here, which runs its examples and
//! checks what the text says. `functions.sh` has their common functions, and `files` the programs that they start.

use crate::cluster::manual::machines::{ADMIN, GUIDES, Machines};
use crate::cluster::manual::{examples, page};
use crate::cluster::shell::{FUNCTIONS, script, variable};
use crate::common::process::run;
use crate::common::{Cluster, PATIENCE, lacks};
use std::fs;
use std::process::Command;

const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/cluster/manual/guides");

/// Run the script of a guide with this number of machines. The script must use every `sh` example of the page.
fn follow(guide: &str, count: u8) {
    let name = format!("docs/{guide}.md");
    assert!(GUIDES.contains(&name.as_str()));
    let Some(machines) = Machines::start(count) else { return };
    // A file in the directory that the scripts know as $MACHINES.
    let shared = |name: &str| machines.files(ADMIN).with_file_name(name);

    // The mounts of a machine may hide the source, so the machines get a copy.
    run(Command::new("cp").args(["-r", SOURCE]).arg(shared("guides")), None, PATIENCE).expect_success();
    let examples = examples(&page(&name), "sh");
    for (number, example) in (1..).zip(&examples) {
        fs::write(shared(&format!("example-{number}")), &example.text).expect("an example");
    }
    let script = format!("{FUNCTIONS}\nsource guides/functions.sh\nsource guides/{guide}.sh\n");
    fs::write(shared("script"), script).expect("a script");

    // The output goes to a file, because the servers that a script leaves running would keep a pipe open.
    let mut finished = machines.run(ADMIN, "bash script >log 2>&1");
    finished.stderr += &machines.run(ADMIN, "tail -n 60 log").stdout;
    finished.expect_success();
    for number in 1..=examples.len() {
        assert!(shared(&format!("used-{number}")).exists(), "example {number} of {name} has not run");
    }
}

#[test]
fn three_nodes_and_a_client_are_set_up_from_the_package() {
    assert_eq!(examples(&page("README.md"), "bash")[0].text, examples(&page("docs/setup.md"), "sh")[1].text);
    follow("setup", 5);
}

#[test]
fn a_witness_is_set_up_and_replaced() {
    follow("witness", 3);
}

/// Holds [B8].
#[test]
fn nightly_backups_survive_their_faults_and_lead_to_a_new_cluster() {
    if lacks("zstd") {
        return;
    }
    follow("nightly", 3);
}

/// The tests below run these pages completely, but only with the commands of this machine.
#[test]
fn directories_get_their_owners_with_each_toolbox() {
    let pages = page("docs/containers.md") + &page("docs/exports.md");
    let blocks = ["sh", "bash"].map(|language| examples(&pages, language));
    let lines = blocks.iter().flatten().flat_map(|block| block.text.lines());
    let commands: Vec<&str> = lines
        .map(|line| line.trim_start_matches("ssh keel1 "))
        .filter(|line| ["install ", "mkdir ", "chown ", "chgrp ", "chmod "].iter().any(|name| line.starts_with(name)))
        .filter(|line| line.contains(" /srv/shared/"))
        .collect();
    let commands = variable("COMMANDS", &commands.join("\n").replace("/srv/shared", "$MOUNT"));
    script(&Cluster::start(1, [1]), &[&commands, include_str!("directories.sh")].concat());
}

#[test]
#[ignore = "needs Podman; scripts/check --long runs it"]
fn a_container_moves_and_loses_no_commit() {
    follow("containers", 3);
}

#[test]
#[ignore = "needs Samba, restic and borg; scripts/check --long runs it"]
fn two_samba_servers_share_changes_and_locks() {
    follow("exports", 2);
}

#[test]
#[ignore = "needs GlusterFS; scripts/check --long runs it"]
fn a_volume_moves_from_glusterfs_and_back() {
    follow("migration", 1);
}
