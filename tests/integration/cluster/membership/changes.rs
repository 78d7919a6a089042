//! Nodes join, leave and are replaced while programs write. Nodes with lost or old data must never vote again.

use crate::common::process::Finished;
use crate::common::{Cluster, ManualNode, machine, wait_for};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// The exit codes of "acknowledged data is damaged" and "data directory in use".
const DAMAGED: Option<i32> = Some(75);
const IN_USE: Option<i32> = Some(73);

impl Cluster {
    /// Run `keelfs …` with the addresses of this cluster's first nodes.
    fn ask(&self, arguments: &[&str]) -> Finished {
        let directory = self.directory();
        self.keelfs(&[arguments, &["--dir", directory.to_str().expect("a path")]].concat())
    }

    /// Run `keelfs …` with the first fifteen addresses.
    fn ask_all(&self, arguments: &[&str]) -> Finished {
        let all: Vec<_> = (1..=15).map(|node| self.address(node)).collect();
        self.keelfs(&[arguments, &["--node", &all.join(",")]].concat())
    }

    fn members(&self) -> Vec<Value> {
        let listed = self.ask_all(&["member", "list", "--json"]).expect_success();
        serde_json::from_str(&listed.stdout).unwrap_or_else(|e| panic!("{e}: {}", listed.stdout))
    }

    /// The ids of all voters, if one of them leads.
    fn voters(&self) -> Option<Vec<u64>> {
        let members = self.members();
        let number = |row: &Value| row["id"].as_u64().expect("a number");
        let votes = |row: &&Value| row["role"] != "learner";
        let led = members.iter().any(|row| row["role"] == "leader");
        led.then(|| members.iter().filter(votes).map(number).collect())
    }

    fn wait_for_voters(&self, wanted: &[u64]) {
        wait_for(&format!("the voters {wanted:?}"), || (self.voters()? == wanted).then_some(()));
        println!("the voters are {wanted:?}");
    }

    /// The last log entry that this node is known to hold.
    fn holds(&self, node: u64) -> u64 {
        let members = self.members();
        let row = members.iter().find(|row| row["id"] == node).unwrap_or_else(|| panic!("no node {node}: {members:?}"));
        row["holds"].as_u64().expect("an index")
    }

    fn data(&self, node: u64) -> PathBuf {
        self.directory().join(format!("node-{node}"))
    }

    fn path(&self, name: &str) -> String {
        self.outside(name).to_str().expect("a path").to_owned()
    }

    /// The cluster's id, for `init`.
    fn id(&self) -> String {
        let file = fs::read_to_string(self.directory().join("cluster.toml")).expect("cluster.toml");
        file.split('"').nth(1).expect("the cluster's id").to_owned()
    }

    /// Start a node of `cluster start` by hand.
    fn serve_own(&self, node: u64) -> ManualNode {
        self.serve(&format!("cluster/node-{node}"), &[])
    }
}

fn refused(finished: Finished, words: &[&str]) {
    let failed = finished.status.is_some_and(|status| !status.success());
    assert!(failed, "{} was not refused: {}", finished.what, finished.stdout);
    for word in words {
        assert!(finished.stderr.contains(word), "{}: {word:?} is missing in: {}", finished.what, finished.stderr);
    }
}

fn copy(from: &Path, to: &Path) {
    let status = std::process::Command::new("cp").arg("-a").args([from, to]).status().expect("cp");
    assert!(status.success(), "cp -a {} {}", from.display(), to.display());
}

/// Write files one after the other during `disturb`, which gets a function that waits for more of them. No write may
/// fail, and afterwards all files must exist. Prints the duration of the slowest write.
fn write_during<T>(mount: &Path, disturb: impl FnOnce(&dyn Fn()) -> T) -> T {
    let (over, written, longest) =
        (AtomicBool::new(false), AtomicUsize::new(0), parking_lot::Mutex::new(Duration::ZERO));
    let content = |number: usize| format!("content of {number}");
    let result = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !over.load(Ordering::Relaxed) {
                let (number, begun) = (written.load(Ordering::Relaxed), Instant::now());
                let result = fs::write(mount.join(format!("file-{number}")), content(number));
                result.unwrap_or_else(|e| panic!("write {number} failed after {:?}: {e}", begun.elapsed()));
                written.fetch_add(1, Ordering::Relaxed);
                let mut longest = longest.lock();
                *longest = begun.elapsed().max(*longest);
            }
        });
        let more = || {
            let before = written.load(Ordering::Relaxed);
            wait_for("more writes", || (written.load(Ordering::Relaxed) > before + 20).then_some(()));
        };
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| disturb(&more)));
        over.store(true, Ordering::Relaxed);
        result
    });
    let count = written.into_inner();
    println!("{count} files written, the slowest took {:?}", longest.into_inner());
    let result = result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    for number in 0..count {
        let found = fs::read_to_string(mount.join(format!("file-{number}"))).expect("an acknowledged file");
        assert_eq!(found, content(number));
    }
    result
}

/// FAULTS 26: under load, a node joins and becomes a voter, and the leader is removed.
#[test]
fn a_node_joins_under_load_and_gets_a_vote_and_the_leader_is_removed() {
    machine::reserve(4);
    let cluster = Cluster::start(3, [1, 2, 3]);
    let leader = cluster.wait_for_leader(None);
    let (other, data, address) = (leader % 3 + 1, cluster.path("n4"), cluster.address(4));
    let _four = write_during(cluster.at(other), |more| {
        more();
        cluster.ask(&["join", "--data", &data, "--address", &address]).expect_success();
        assert_eq!(cluster.voters(), Some(vec![1, 2, 3]), "a node votes before it has started");
        refused(cluster.ask(&["join", "--data", &data, "--address", &cluster.address(5)]), &["it holds node 4"]);
        refused(cluster.ask(&["join", "--data", &cluster.path("n5"), "--address", &address]), &["node 4's address"]);
        refused(cluster.ask(&["member", "promote", "4"]), &["does not answer"]);
        let four = cluster.serve("n4", &[]);
        cluster.wait_for_voters(&[1, 2, 3, 4]);
        more();
        let done = cluster.ask(&["member", "remove", &leader.to_string()]).expect_success();
        println!("{}", done.stdout.trim());
        let rest: Vec<u64> = (1..=4).filter(|node| *node != leader).collect();
        cluster.wait_for_voters(&rest);
        more();
        // The removed node is notified and ends for good.
        wait_for("the end of the removed node", || cluster.status().iter().all(|node| node.id != leader).then_some(()));
        refused(cluster.keelfs(&["serve", "--data", cluster.data(leader).to_str().expect("a path")]), &["was removed"]);
        four
    });
    // `cluster start` skips the removed node.
    cluster.command(["start".into()]).expect_success();
    // Node ids are not reused.
    let added = cluster.ask(&["member", "add", &cluster.address(9), "--json"]).expect_success();
    let added: Value = serde_json::from_str(&added.stdout).expect("JSON");
    assert_eq!(added["id"], 5);
    cluster.ask(&["member", "remove", "5"]).expect_success();
    cluster.ask_all(&["check"]).expect_success();
}

/// FAULTS 26: a dead node is replaced by one command, then the other two, including the leader. The mount keeps
/// working, although all nodes in its command line were removed.
#[test]
fn every_first_node_is_replaced_and_the_mount_goes_on() {
    machine::reserve(6);
    let cluster = Cluster::start(3, [1]);
    let mut started = Vec::new();
    write_during(cluster.at(1), |more| {
        more();
        cluster.kill(&[3]);
        refused(cluster.ask(&["member", "remove", "2"]), &["only 1 answer", "node 3"]);
        for (old, new) in [(3, 4), (2, 5), (1, 6)] {
            let (data, address) = (format!("n{new}"), cluster.address(new));
            let arguments =
                ["member", "replace", &old.to_string(), "--data", &cluster.path(&data), "--address", &address, "--yes"];
            let done = cluster.ask_all(&arguments).expect_success();
            println!("{}", done.stdout.trim());
            started.push(cluster.serve(&data, &[]));
            let mut voters: Vec<u64> = (1..=3).filter(|node| *node < old).chain(4..=new).collect();
            voters.sort_unstable();
            cluster.wait_for_voters(&voters);
            if old == 3 {
                // The dead node starts again and learns that it was removed.
                let (code, output) = cluster.serve_own(3).wait_for_end();
                assert!(code == Some(0) && output.contains("node 3 has been removed"), "{code:?}: {output}");
            }
            more();
        }
        wait_for("the end of the first nodes", || cluster.status().iter().all(|node| node.id > 3).then_some(()));
        more();
    });
    cluster.ask_all(&["check"]).expect_success();
    cluster.keelfs(&["leave", "--data", &cluster.path("n5")]).expect_success();
    let (code, output) = started.remove(1).wait_for_end();
    assert!(code == Some(0) && output.contains("has been removed"), "{code:?}: {output}");
    cluster.wait_for_voters(&[4, 6]);
}

/// FAULTS 21 and 22: a wiped data directory, and old copies of it that were made while the node was running and while
/// it was stopped, are rejected by the others. The node prints the command that helps, and ends. The cluster and the
/// real directory are not affected.
#[test]
fn a_wiped_node_and_old_copies_never_take_part_again() {
    let cluster = Cluster::start(3, [1]);
    let write = |name: &str| fs::write(cluster.at(1).join(name), name).expect("a write");
    let (data, truth) = (cluster.data(2), cluster.outside("truth"));
    let expect_rejected = |what: &str, copy_of: &Path, words: &str| {
        fs::rename(&data, &truth).expect("a rename");
        copy(copy_of, &data);
        let (code, output) = cluster.serve_own(2).wait_for_end();
        assert_eq!(code, DAMAGED, "{what}: {output}");
        assert!(output.contains(words) && output.contains("keelfs member replace 2"), "{what}: {output}");
        println!("{what}: rejected");
        fs::remove_dir_all(&data).expect("a removal");
        fs::rename(&truth, &data).expect("a rename");
    };

    // A copy made while the node was running; only the leader knows what the node has acknowledged since.
    (0..5).for_each(|n| write(&format!("first-{n}")));
    let copied = cluster.outside("copied-now");
    cluster.signal(2, "STOP");
    copy(&data, &copied);
    cluster.signal(2, "CONT");
    let end = cluster.status()[1].applied;
    (0..20).for_each(|n| write(&format!("since-{n}")));
    wait_for("node 2 to have applied them", || (cluster.status()[1].applied >= end.map(|end| end + 20)).then_some(()));
    cluster.kill(&[2]);
    expect_rejected("a fresh copy of a running node", &copied, "has been reverted: its log ends at entry");
    cluster.restart(&[2]);

    // A copy made while the node was running; later the leaders have noted that the node holds more.
    (0..20).for_each(|n| write(&format!("before-{n}")));
    let copied = cluster.outside("copied-running");
    cluster.signal(2, "STOP");
    copy(&data, &copied);
    cluster.signal(2, "CONT");
    let end = cluster.status()[1].applied.expect("it runs");
    (0..20).for_each(|n| write(&format!("after-{n}")));
    wait_for("the leader to note what node 2 holds", || (cluster.holds(2) > end).then_some(()));
    cluster.kill(&[2]);
    expect_rejected("a copy of a running node", &copied, "has been reverted: its log ends at entry");

    // A copy made while the node was stopped; later the node starts once more.
    let copied = cluster.outside("copied-stopped");
    copy(&data, &copied);
    cluster.restart(&[2]);
    let starts = || cluster.members()[1]["incarnation"].as_u64();
    wait_for("the leader to note the next start", || (starts() >= Some(3)).then_some(()));
    cluster.kill(&[2]);
    expect_rejected("a copy of a stopped node", &copied, "has been reverted: this is start 3");

    // The disk is lost, and its directory is initialised again.
    let (id, wiped) = (cluster.id(), cluster.path("wiped"));
    let at = |node: u64| format!("{node}={}", cluster.address(node));
    let (one, two, three) = (at(1), at(2), at(3));
    let members = ["--member", &one, "--member", &two, "--member", &three];
    let init = [&["init", "--data", &wiped, "--cluster", &id, "--node", "2"], &members[..]].concat();
    cluster.keelfs(&init).expect_success();
    refused(cluster.keelfs(&init), &["it holds node 2"]);
    expect_rejected("an empty disk", Path::new(&wiped), "its disk was lost or emptied");

    // The cluster is not affected.
    write("while it was away");
    cluster.restart(&[2]);
    cluster.expect_agreement();
}

/// FAULTS 21 and 22 for a node that founded the cluster alone. With an old or empty disk it believes to be the only
/// member, so there is not a member that it could ask.
#[test]
fn a_lone_founder_is_told_by_those_that_came_later_that_it_has_forgotten_them() {
    machine::reserve(3);
    let cluster = Cluster::start(1, []);
    let (data, alone, wiped) = (cluster.data(1), cluster.outside("alone"), cluster.path("wiped"));
    cluster.kill(&[1]);
    copy(&data, &alone);
    cluster.restart(&[1]);
    let joined = [2, 3].map(|node| {
        let data = format!("n{node}");
        cluster.ask(&["join", "--data", &cluster.path(&data), "--address", &cluster.address(node)]).expect_success();
        cluster.serve(&data, &[])
    });
    cluster.wait_for_voters(&[1, 2, 3]);
    cluster.kill(&[1]);
    let (id, own) = (cluster.id(), format!("1={}", cluster.address(1)));
    cluster.keelfs(&["init", "--data", &wiped, "--cluster", &id, "--node", "1", "--member", &own]).expect_success();
    for forgetful in [alone, wiped.into()] {
        fs::remove_dir_all(&data).expect("a removal");
        fs::rename(&forgetful, &data).expect("a rename");
        let (code, output) = cluster.serve_own(1).wait_for_end();
        assert!(code == DAMAGED && output.contains("keelfs member replace 1"), "{}: {output}", forgetful.display());
        assert!(!output.contains("node 1 leads"), "{}: it has led: {output}", forgetful.display());
    }
    wait_for("a leader among the others", || cluster.voters());
    drop(joined);
}

/// FAULTS 3: a node that missed a change of the members forms a majority with the new ones, although only one of the
/// members that it knows is running.
#[test]
fn who_missed_a_change_of_members_votes_with_those_of_now() {
    machine::reserve(4);
    let cluster = Cluster::start(3, [1]);
    let write = |name: &str| fs::write(cluster.at(1).join(name), name).expect("a write");
    cluster.kill(&[3]);
    let (data, address) = (cluster.path("n4"), cluster.address(4));
    cluster.ask_all(&["member", "replace", "1", "--data", &data, "--address", &address, "--yes"]).expect_success();
    let _four = cluster.serve("n4", &[]);
    cluster.wait_for_voters(&[2, 3, 4]);
    write("without node 3");
    cluster.kill(&[2]);
    let _three = cluster.serve_own(3);
    write("without node 2");
}

/// FAULTS 23, 24, 25: a node of another cluster at a member's address; a second process on one data directory; a data
/// directory that is used for a second node.
#[test]
fn strangers_and_doubles_are_refused_and_harm_nobody() {
    machine::reserve(4);
    let cluster = Cluster::start(3, [1]);
    let write = |name: &str| fs::write(cluster.at(1).join(name), name).expect("a write");
    cluster.kill(&[3]);
    let strange = cluster.path("strange");
    let at = |node: u64| format!("{node}={}", cluster.address(node));
    let (one, two, three) = (at(1), at(2), at(3));
    let other = "00000000-0000-4000-8000-000000000001";
    let init = ["init", "--data", &strange, "--cluster", other, "--node", "3", "--member", &three];
    refused(cluster.keelfs(&init), &["node 1 is missing among the members", "keelfs member replace"]);
    cluster.keelfs(&[&init[..], &["--member", &one, "--member", &two]].concat()).expect_success();
    let stranger = cluster.serve("strange", &[]);
    let log = || fs::read_to_string(cluster.directory().join("node-1.log")).expect("a log");
    wait_for("the stranger to be refused", || log().contains("cluster id mismatch").then_some(()));
    wait_for("the other node to refuse", || stranger.output().contains("cluster id mismatch").then_some(()));
    write("during the foreign node");
    // A client that knows the cluster's id does not accept the other node either.
    let third = cluster.status()[2].clone();
    let why = third.row["error"].as_str().unwrap_or_default();
    assert!(third.role == "down" && why.contains("cluster id mismatch"), "{:?}", third.row);
    drop(stranger);
    cluster.restart(&[3]);
    cluster.expect_agreement();

    let (code, output) = cluster.serve_own(1).wait_for_end();
    let pid = cluster.status()[0].pid.expect("it runs").to_string();
    assert!(code == IN_USE && output.contains(&pid), "{code:?}: {output}");
    let data = cluster.data(1);
    let data = data.to_str().expect("a path");
    let before = cluster.members().len();
    refused(cluster.ask(&["join", "--data", data, "--address", &cluster.address(4)]), &["it holds node 1"]);
    refused(cluster.ask(&["member", "replace", "3", "--data", data, "--yes"]), &["it holds node 1"]);
    assert_eq!(cluster.members().len(), before, "a refused command added a member");
    write("during the second process");
    cluster.expect_agreement();
}

/// The leader is killed during changes of the membership. Whatever the outcome of a change is, the cluster must keep
/// working, complete changes that were begun, and accept the next one.
#[test]
fn leaders_die_while_the_membership_changes() {
    machine::reserve(6);
    let cluster = Cluster::start(3, [1, 2, 3]);
    let mut joined: BTreeMap<u64, (String, ManualNode)> = BTreeMap::new();
    for (round, (promoting, removing)) in [(200, 30), (600, 150), (900, 250), (1300, 400)].into_iter().enumerate() {
        let data = format!("x{round}");
        let (path, address) = (cluster.path(&data), cluster.address(4 + round as u64));
        cluster.ask_all(&["join", "--data", &path, "--address", &address]).expect_success();
        let last = number_in(&cluster.outside(&data)).expect("a number");
        joined.insert(last, (data.clone(), cluster.serve(&data, &[])));
        while_the_leader_dies(&cluster, &mut joined, Duration::from_millis(promoting), || ());
        fs::write(cluster.at(1).join(format!("joined-{round}")), "x").expect("a write");
        wait_for("all members to vote", || {
            let members = cluster.members();
            let vote = |row: &Value| row["role"] != "learner" && row["answers"] == true;
            members.iter().all(vote).then(|| println!("{} members, and all vote", members.len()))
        });
        let remove = ["member", "remove", &last.to_string(), "--timeout", "20s"];
        let finished =
            while_the_leader_dies(&cluster, &mut joined, Duration::from_millis(removing), || cluster.ask_all(&remove));
        println!(
            "remove: {:?} {}{}",
            finished.status.and_then(|s| s.code()),
            finished.stdout.trim(),
            finished.stderr.trim()
        );
        wait_for("the removal", || {
            drop(cluster.ask_all(&["member", "remove", &last.to_string()]));
            cluster.members().iter().all(|row| row["id"] != last).then_some(())
        });
        let (_, left) = joined.remove(&last).expect("it was there");
        let (code, output) = left.wait_for_end();
        assert_eq!(code, Some(0), "{output}");
        fs::write(cluster.at(2).join(format!("removed-{round}")), "x").expect("a write");
    }
    cluster.expect_agreement();
}

/// Call `work`, and kill and restart the leader shortly after it began.
fn while_the_leader_dies<T: Send>(
    cluster: &Cluster,
    joined: &mut BTreeMap<u64, (String, ManualNode)>,
    moment: Duration,
    work: impl FnOnce() -> T + Send,
) -> T {
    let leader = cluster.wait_for_leader(None);
    let done = std::thread::scope(|scope| {
        let working = scope.spawn(work);
        std::thread::sleep(moment);
        match joined.remove(&leader) {
            Some((data, mut process)) => {
                // A node that was removed before has ended by itself, and cannot start again.
                let was_killed = process.kill();
                println!("node {leader}, the leader, {}", if was_killed { "was killed" } else { "had ended" });
                let process = if was_killed { cluster.serve(&data, &[]) } else { process };
                joined.insert(leader, (data, process));
            }
            None => cluster.kill(&[leader]),
        }
        working.join().expect("a thread")
    });
    if leader <= 3 {
        cluster.command(["restart".into(), leader.to_string().into()]).expect_success();
    }
    done
}

/// The node id of a data directory, if it has one.
fn number_in(data: &Path) -> Option<u64> {
    let text = fs::read_to_string(data.join("identity.toml")).ok()?;
    text.lines().find_map(|line| line.strip_prefix("node = ")?.parse().ok())
}
