//! Tests that are shell scripts, as an administrator would type them.

use crate::common::process::run;
use crate::common::{Cluster, keelfs};
use std::process::Command;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(600);

pub const FUNCTIONS: &str = r#"
# says TEXT COMMAND…: it succeeds, and prints the text.
says() { local text=$1; shift; "$@" >said 2>&1 || { cat said; return 1; }; grep -F -- "$text" said || { cat said; return 1; }; }
# refused TEXT COMMAND…: it fails, and prints the text.
refused() { local text=$1; shift; if "$@" >said 2>&1; then cat said; return 1; fi; grep -F -- "$text" said || { cat said; return 1; }; }
# soon COMMAND…: it succeeds within two minutes.
soon() { local end=$((SECONDS + 120)); until "$@"; do [ $SECONDS -lt $end ] || return 1; sleep 0.2; done; }
# is TEXT COMMAND…: it succeeds, and prints exactly the text.
is() { local text=$1 printed; shift; printed=$("$@") && [ "$printed" = "$text" ]; }
# no_match ARGUMENT…: grep reads all its input, and finds nothing.
no_match() { local code=0; grep "$@" || code=$?; [ $code = 1 ]; }
attribute() { getfattr --absolute-names --only-values -n "user.keelfs.$1" "$2"; }
set_attribute() { setfattr -n "user.keelfs.$1" -v "$2" "$3"; }
# mounted NAME SOURCE OPTION…: a further mount, with the log NAME.log.
mounted() { local name=$1 source=$2; shift 2; mkdir "$name"; mounts+=("$PWD/$name"); keelfs mount "$source" "$name" --background --log "$name.log" "$@"; }
# served NAME OPTION…: a further node, with the log NAME.log.
served() { local name=$1; shift; keelfs serve "$@" >"$name.log" 2>&1 & pids+=($!); }
mounts=() pids=()
trap 'set +ex; for mount in "${mounts[@]}"; do keelfs umount --lazy "$mount"; done; kill "${pids[@]}" 2>/dev/null; wait' EXIT
set -euxo pipefail
"#;

/// Run a script of bash in the directory of the test, beside `cluster` and its mounts `mnt1` and so on. `$at1` to
/// `$at5` are the addresses of nodes, and `KEELFS_NODES` is the first of them. Only root runs it.
pub fn script(cluster: &Cluster, text: &str) {
    if !rustix::process::geteuid().is_root() {
        return crate::common::skip("only root can set quotas and owners");
    }
    let programs = cluster.outside("bin");
    std::fs::create_dir(&programs).expect("a directory");
    std::os::unix::fs::symlink(keelfs().get_program(), programs.join("keelfs")).expect("a link");
    let mut bash = Command::new("bash");
    bash.args(["-c", &format!("{FUNCTIONS}{text}")]).current_dir(cluster.outside(""));
    bash.env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").expect("PATH"))).env("LC_ALL", "C");
    bash.env("KEELFS_NODES", cluster.address(1)).env_remove("KEELFS_TLS");
    bash.envs((1..=5).map(|node| (format!("at{node}"), cluster.address(node))));
    let mut finished = run(&mut bash, None, LIMIT);
    // The last commands show what has failed.
    let lines: Vec<&str> = finished.stderr.lines().collect();
    (finished.what, finished.stderr) = (String::new(), lines[lines.len().saturating_sub(40)..].join("\n"));
    finished.expect_success();
}
