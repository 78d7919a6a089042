//! The pages that begin with `keelfs setup`, on simulated machines. Each has a script here, which runs its examples and
//! checks what the text says.

use crate::cluster::machines::{ADMIN, GUIDES, Machines};
use crate::cluster::manual::{examples, page};
use crate::cluster::shell::FUNCTIONS;
use std::fs;

const MORE_FUNCTIONS: &str = r#"
# The end of the machines ends what still runs.
trap - EXIT
# example N: prints that example of the page.
example() { cat $MACHINES/example-$1 && touch $MACHINES/used-$1; }
# nodes N FLAG…: a cluster on the first machines.
nodes() {
    for n in $(seq $1); do ssh keel$n dpkg -i $PWD/keelfs.deb; done
    ssh keel1 keelfs setup "${@:2}"
    for n in $(seq 2 $1); do ssh keel1 keelfs invite | ssh keel$n keelfs setup --invitation - "${@:2}"; done
}
"#;

fn follow(guide: &str, count: u8) {
    let name = format!("docs/{guide}.md");
    assert!(GUIDES.contains(&name.as_str()));
    let Some(machines) = Machines::start(count) else { return };
    let (examples, file) = (examples(&page(&name), "sh"), |name: String| machines.files(ADMIN).with_file_name(name));
    for (number, example) in (1..).zip(&examples) {
        fs::write(file(format!("example-{number}")), &example.text).expect("an example");
    }
    let script = page(&format!("tests/integration/cluster/guides/{guide}.sh"));
    fs::write(file("script".into()), [FUNCTIONS, MORE_FUNCTIONS, &script].concat()).expect("a script");
    machines.run(ADMIN, "bash script >log 2>&1 || { tail -n 60 log >&2; false; }").expect_success();
    assert_eq!((1..=examples.len()).find(|number| !file(format!("used-{number}")).exists()), None, "it has not run");
}

#[test]
fn three_nodes_and_a_client_are_set_up_from_the_package() {
    assert_eq!(examples(&page("README.md"), "bash")[0].text, examples(&page("docs/setup.md"), "sh")[1].text);
    follow("setup", 5);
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
