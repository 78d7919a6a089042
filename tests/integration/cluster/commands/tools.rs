//! The tools of operators: who is connected and holds locks, copies without a mount, moved nodes, and the check of a
//! machine.

use crate::common::process::{Finished, kill_group, run, shell};
use crate::common::{Cluster, PATIENCE, keelfs, wait_for};
use serde_json::Value;
use std::ffi::OsStr;
use std::fs;
use std::net::TcpListener;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command};

impl Cluster {
    pub fn tool(&self, arguments: &[&str]) -> Finished {
        run(self.tool_command().args(arguments), None, PATIENCE)
    }

    /// `keelfs`, with the addresses of all nodes.
    fn tool_command(&self) -> Command {
        let mut command = keelfs();
        let all: Vec<String> = (1..=15).map(|node| self.address(node)).collect();
        command.env("KEELFS_NODES", all.join(",")).env_remove("KEELFS_TLS");
        command
    }

    fn json(&self, arguments: &[&str]) -> Value {
        let finished = self.tool(&[arguments, &["--json"]].concat()).expect_success();
        serde_json::from_str(&finished.stdout).expect("JSON")
    }

    fn answering(&self, node: u64) -> Option<String> {
        let members = self.json(&["member", "list"]);
        let mut rows = members.as_array().expect("a list").iter();
        let row = rows.find(|row| row["id"] == node && row["answers"] == true)?;
        Some(row["address"].as_str().expect("an address").to_owned())
    }
}

/// A process that holds or waits for a lock. Dropping it ends it.
struct Locker(Child);

impl Locker {
    fn new(file: &Path) -> Locker {
        let mut command = Command::new("flock");
        Locker(command.arg(file).args(["sleep", "600"]).process_group(0).spawn().expect("flock"))
    }
}

impl Drop for Locker {
    fn drop(&mut self) {
        kill_group(&mut self.0);
    }
}

#[test]
fn locks_and_their_clients_are_listed_and_files_are_copied() {
    let cluster = Cluster::start(1, [1]);
    let file = cluster.at(1).join(OsStr::from_bytes(b"lo\xffck"));
    fs::write(&file, "").expect("a file");
    fs::hard_link(&file, cluster.at(1).join("second")).expect("a link");
    let lockers = [(); 2].map(|()| Locker::new(&file));
    let locks = wait_for("one lock and one request", || {
        let files = cluster.json(&["locks"]);
        (files[0]["locks"].as_array().map(Vec::len) == Some(2)).then(|| files[0].clone())
    });
    let states = [0, 1].map(|n| locks["locks"][n]["state"].as_str().expect("a state").to_owned());
    assert_eq!(states, ["held", "waiting"]);
    assert_eq!((&locks["paths"][0], &locks["paths_hex"][0]), (&"/second".into(), &"2f6c6fff636b".into()));
    let sessions = cluster.json(&["sessions"]);
    let holder = sessions.as_array().expect("a list").iter().find(|session| session["locked_files"] == 1);
    assert_eq!(holder.expect("a client with a lock")["client"], locks["locks"][0]["client"]);
    drop(lockers);
    copies_are_complete_and_go_both_ways(&cluster);
}

/// Small and large files, with holes, links and names of any bytes: to the cluster, within it, and back.
fn copies_are_complete_and_go_both_ways(cluster: &Cluster) {
    let source = cluster.outside("source");
    let strange = source.join("sub").join(OsStr::from_bytes(b"-\xff\n"));
    fs::create_dir_all(source.join("sub/empty")).expect("directories");
    fs::write(&strange, "strange").expect("a file");
    symlink("sub/nowhere", source.join("link")).expect("a link");
    for number in 0..40 {
        fs::write(source.join(format!("small-{number}")), number.to_string()).expect("a file");
    }
    let pattern: Vec<u8> = (0..9_000_001_u32).map(|n| (n / 251) as u8).collect();
    fs::write(source.join("large"), &pattern).expect("a file");
    fs::set_permissions(&strange, PermissionsExt::from_mode(0o640)).expect("a mode");
    shell("touch -hd '2001-02-03 04:05:06.789' \"$S\"/small-1 \"$S\"/sub", &[("S", &source)], PATIENCE)
        .expect_success();

    let (from, back) = (source.to_str().expect("a path"), cluster.outside("back"));
    cluster.tool(&["cp", "-rp", from, ":/copy"]).expect_success();
    cluster.tool(&["cp", "-rp", ":/copy", ":/shared"]).expect_success();
    cluster.tool(&["cp", "-rp", ":/shared", back.to_str().expect("a path")]).expect_success();
    for copy in [&back, &cluster.at(1).join("copy")] {
        shell("diff -r --no-dereference \"$A\" \"$B\"", &[("A", &source), ("B", copy)], PATIENCE).expect_success();
        for name in [strange.strip_prefix(&source).expect("within"), Path::new("small-1"), Path::new("sub")] {
            let [a, b] = [&source, copy].map(|root| fs::metadata(root.join(name)).expect("a file"));
            assert_eq!((a.mode(), a.mtime(), a.mtime_nsec()), (b.mode(), b.mtime(), b.mtime_nsec()), "{name:?}");
        }
    }

    let refused = |arguments: &[&str], why: &str| {
        let finished = cluster.tool(arguments);
        assert!(!finished.succeeded() && finished.stderr.contains(why), "{}: {}", finished.what, finished.stderr);
    };
    refused(&["cp", from, ":/copy"], "is a directory; use --recursive");
    refused(&["cp", from, "elsewhere"], "mark a path of the cluster with a colon");
    refused(&["cp", ":/copy/large", "keel1:/tmp"], "--node keel1 and the path :/tmp");
    refused(&["cp", ":/copy/large", ":/missing/"], "no such directory");
    // The same tree through a mount: without a check, this would never end.
    let mounted = cluster.at(1).join("copy");
    refused(&["cp", "-r", mounted.to_str().expect("a path"), ":/copy/sub/again"], "into itself");
    let hidden = shell("find \"$A\" \"$B\" -name '.keelfs-*'", &[("A", cluster.at(1)), ("B", &back)], PATIENCE);
    assert_eq!(hidden.expect_success().stdout, "", "a temporary file was left");
}

#[test]
fn a_node_keeps_its_data_when_its_address_changes() {
    let cluster = Cluster::start(3, []);
    let leader = cluster.wait_for_leader(None);
    let (running, stopped) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let moved = |node: u64, port: u64| {
        let (node, address) = (node.to_string(), cluster.address(port));
        cluster.tool(&["member", "move", &node, &address]).expect_success();
        cluster.tool(&["member", "move", &node, &address]).expect_success();
        address
    };
    let taken = cluster.tool(&["member", "move", &running.to_string(), &cluster.address(leader)]);
    assert!(!taken.succeeded() && taken.stderr.contains("cannot listen at"), "{}", taken.stderr);
    // A node that runs listens at its new address too, also the leader.
    for (node, port) in [(running, 7), (leader, 8)] {
        let address = moved(node, port);
        wait_for("the node to respond at its new address", || (cluster.answering(node)? == address).then_some(()));
    }
    // A node that is down, whose machine no longer has the old address.
    cluster.kill(&[stopped]);
    let _gone = wait_for("the old port", || TcpListener::bind(cluster.address(stopped)).ok());
    let address = moved(stopped, 9);
    let _node = cluster.serve(&format!("cluster/node-{stopped}"), &[]);
    wait_for("the node to respond at its new address", || (cluster.answering(stopped)? == address).then_some(()));
    cluster.tool(&["check"]).expect_success();
    let identity = fs::read_to_string(cluster.directory().join(format!("node-{stopped}/identity.toml")));
    assert!(identity.expect("the identity").contains(&address), "the next start would ask the others again");
}

#[test]
fn the_doctor_finds_what_is_wrong_and_begins_with_the_worst() {
    let cluster = Cluster::start(3, [1]);
    let (data, keys) = (cluster.directory().join("node-1"), cluster.outside("keys"));
    let [authority, client] = ["authority", "client"].map(|name| keys.join(name).to_str().expect("a path").to_owned());
    cluster.tool(&["keys", "create", &authority]).expect_success();
    cluster.tool(&["keys", "client", &authority, &client]).expect_success();
    let nodes: Vec<String> = (1..=3).map(|node| cluster.address(node)).collect();
    let examine = |more: &[&str]| {
        let arguments = ["doctor", "--json", "--data", data.to_str().expect("a path"), "--node", &nodes.join(",")];
        let finished = cluster.tool(&[&arguments, more].concat());
        let findings: Vec<Value> = serde_json::from_str(&finished.stdout).expect("a list of findings");
        let healthy = findings.iter().all(|finding| finding["change"].is_null());
        assert_eq!(finished.succeeded(), healthy, "{}", finished.stdout);
        findings
    };
    // Other tests have mounts too.
    let mount = cluster.at(1).to_str().expect("a path");
    let found = |findings: &[Value], check: &str| {
        let is_ours =
            |finding: &&Value| check != "mounts" || finding["found"].as_str().expect("a text").contains(mount);
        let of_check = findings.iter().filter(|finding| finding["check"] == check).filter(is_ours);
        of_check.map(|finding| !finding["change"].is_null()).collect::<Vec<_>>()
    };
    let findings = examine(&[]);
    for check in ["nodes", "mounts", "clock", "versions"] {
        assert!(found(&findings, check).iter().all(|bad| !bad), "{check}: {findings:#?}");
    }
    for check in ["disk-space", "fuse", "memory", "open-files", "disk-sync", "round-trips"] {
        assert!(!found(&findings, check).is_empty(), "{check} was not checked");
    }
    cluster.kill(&[2]);
    cluster.signal_mount(1, rustix::process::Signal::KILL);
    fs::set_permissions(keys.join("client/key.pem"), PermissionsExt::from_mode(0o644)).expect("a mode");
    wait_for("the mount to fail", || fs::read_dir(cluster.at(1)).err());
    let findings = examine(&[]);
    assert_eq!((&findings[0]["check"], found(&findings, "mounts")), (&"nodes".into(), vec![true]));
    // These keys are of another cluster, too: the connections are not checked with them.
    assert_eq!(found(&examine(&["--tls", &client]), "keys"), [true]);
}

#[test]
fn a_deep_and_wide_tree_is_removed() {
    use rustix::fs::{Mode, OFlags, mkdirat, open, openat};
    let cluster = Cluster::start(1, [1]);
    let mut directory = open(cluster.at(1), OFlags::DIRECTORY, Mode::empty()).expect("the mount");
    for _ in 0..500 {
        mkdirat(&directory, "d", Mode::RWXU).expect("a directory");
        directory = openat(&directory, "d", OFlags::DIRECTORY, Mode::empty()).expect("the new directory");
    }
    drop(directory);
    // More than one page of a listing.
    (0..1100).for_each(|name| fs::create_dir(cluster.at(1).join(format!("d/d/{name}"))).expect("a directory"));
    cluster.tool(&["rm", "--recursive", "/d"]).expect_success();
    assert_eq!(fs::read_dir(cluster.at(1)).expect("a listing").count(), 0);
}
