//! Tests that are shell scripts, as an administrator would type them.

use crate::common::process::run;
use crate::common::{Cluster, TEST_LIMIT, keelfs, lacks};
use std::process::Command;

/// The checks and other functions that every script can use.
pub const FUNCTIONS: &str = include_str!("functions.sh");

/// The directory of this file. Scripts find their helper programs below it.
pub const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/cluster");

/// A line of a script that sets the variable to this text.
pub fn variable(name: &str, text: &str) -> String {
    format!("{name}='{}'\n", text.replace('\'', r"'\''"))
}

/// Run a bash script after [`FUNCTIONS`]. A line such as `# needs: root python3` skips the test on a machine that
/// [`lacks`] one of these needs.
///
/// * The working directory is that of the test. It contains `cluster`, and the mounts `mnt1` and so on.
/// * `$NODE1` to `$NODE5` are addresses for nodes. Those that the cluster does not use are free for the script.
/// * `keelfs` is the program under test, and connects to `$NODE1` by default.
/// * `$SOURCES` is [`SOURCES`].
pub fn script(cluster: &Cluster, text: &str) {
    if text.lines().filter_map(|line| line.strip_prefix("# needs: ")).any(lacks) {
        return;
    }
    let programs = cluster.outside("bin");
    std::fs::create_dir(&programs).expect("a directory");
    std::os::unix::fs::symlink(keelfs().get_program(), programs.join("keelfs")).expect("a link");
    let mut bash = Command::new("bash");
    bash.args(["-c", &format!("{FUNCTIONS}{text}")]).current_dir(cluster.outside(""));
    bash.env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").expect("PATH"))).env("LC_ALL", "C");
    bash.env("KEELFS_NODES", cluster.address(1)).env_remove("KEELFS_TLS");
    bash.envs((1..=5).map(|node| (format!("NODE{node}"), cluster.address(node))));
    bash.env("SOURCES", SOURCES);
    let mut finished = run(&mut bash, None, TEST_LIMIT);
    for why in finished.stderr.lines().filter_map(|line| line.strip_prefix("SKIPPED: ")) {
        crate::common::skip(why);
    }
    // The last commands show what has failed.
    let lines: Vec<&str> = finished.stderr.lines().collect();
    finished.stderr = lines[lines.len().saturating_sub(40)..].join("\n");
    finished.what = String::new();
    finished.expect_success();
}
