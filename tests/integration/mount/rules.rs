//! A script takes the place of the kernel, and sends requests to a real mount. So each rule of docs/kernel.md meets its
//! situation in every run, and not only in a rare race. Holds [V1], [V13].

use crate::common::process::run;
use crate::common::{Cluster, TEST_LIMIT, keelfs, lacks};
use std::process::Command;

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/mount/rules");

fn run_scenes(script: &str) {
    if lacks("root python3 setfacl cc") {
        return;
    }
    let cluster = Cluster::start_with(1, [1], &["--tls"]);
    // The mount is that of another user, who needs a certificate.
    let mut copy_keys = Command::new("sh");
    copy_keys.args(["-ec", "cp -r cluster/keys/client keys; chown -R 1234 keys; chmod 755 ."]);
    run(copy_keys.current_dir(cluster.outside("")), None, TEST_LIMIT).expect_success();
    let mut python = Command::new("python3");
    python.arg("-B").arg(format!("{SOURCES}/{script}"));
    python.arg(keelfs().get_program()).arg(cluster.address(1)).arg(cluster.at(1));
    python.current_dir(cluster.outside(""));
    run(&mut python, None, TEST_LIMIT).expect_success();
}

#[test]
fn requests_meet_the_rules_for_attributes() {
    run_scenes("attributes.py");
}

#[test]
fn requests_meet_the_rules_for_names() {
    run_scenes("names.py");
}
