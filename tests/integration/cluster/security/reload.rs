//! SIGHUP: nodes and mounts reload their keys and keep running.

use crate::common::{Cluster, wait_for};
use rustix::process::Signal;
use std::fs;
use std::path::Path;

fn works(cluster: &Cluster, what: &str) {
    let (from, to) = (cluster.at(1).join("file"), cluster.at(2).join("file"));
    fs::write(from, what).expect("a write");
    assert_eq!(fs::read_to_string(to).expect("a read"), what);
}

/// Send SIGHUP to these nodes, and wait until each has logged `message`.
fn hang_up(cluster: &Cluster, nodes: &[u64], message: &str) {
    let times = |node: &u64| {
        let log = fs::read_to_string(cluster.directory().join(format!("node-{node}.log"))).expect("a log");
        log.matches(message).count()
    };
    let before: Vec<usize> = nodes.iter().map(times).collect();
    nodes.iter().for_each(|node| cluster.signal(*node, "HUP"));
    for (node, before) in nodes.iter().zip(before) {
        wait_for(&format!("node {node} to log {message:?}"), || (times(node) > before).then_some(()));
    }
}

fn hang_up_all(cluster: &Cluster, message: &str) {
    cluster.mounted().iter().for_each(|node| cluster.signal_mount(*node, Signal::HUP));
    hang_up(cluster, &[1, 2, 3], message);
}

fn text(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|why| panic!("{}: {why}", path.display()))
}

#[test]
fn a_cluster_gets_a_new_authority_without_a_restart() {
    let cluster = Cluster::start_with(3, [1, 2], &["--tls"]);
    works(&cluster, "old keys");
    let (keys, new) = (cluster.directory().join("keys"), cluster.outside("new"));
    let make = |what: &str, to: &Path| {
        let words = ["keys", what, &new.to_string_lossy(), &to.to_string_lossy()];
        cluster.keelfs(if what == "create" { &words[..3] } else { &words }).expect_success();
    };
    make("create", &new);
    let trust = |authorities: &str| {
        for holder in ["node-1", "node-2", "node-3", "client"] {
            fs::write(keys.join(holder).join("ca.pem"), authorities).expect("a new ca.pem");
        }
        hang_up_all(&cluster, "new connections use it");
    };
    let (old_authority, new_authority) = (text(&keys.join("authority/ca.pem")), text(&new.join("ca.pem")));

    // First all nodes trust both authorities, then each gets keys of the new one, and finally the old one is removed.
    trust(&(old_authority + &new_authority));
    for holder in ["node-1", "node-2", "node-3", "client"] {
        let made = new.join(holder);
        make(if holder == "client" { "client" } else { "node" }, &made);
        for file in ["cert.pem", "key.pem"] {
            fs::copy(made.join(file), keys.join(holder).join(file)).expect("a new key");
        }
    }
    hang_up_all(&cluster, "new connections use it");
    trust(&new_authority);
    works(&cluster, "new keys");

    // Unusable keys change nothing.
    let certificate = keys.join("node-1/cert.pem");
    let good = text(&certificate);
    fs::write(&certificate, &good[..good.len() / 2]).expect("half a certificate");
    hang_up(&cluster, &[1], "the previous certificate stays in use");
    cluster.kill(&[2, 3]);
    cluster.restart(&[2, 3]);
    works(&cluster, "and all connections are new ones");
    fs::write(&certificate, good).expect("a complete certificate");
    cluster.expect_agreement();
}

#[test]
fn without_keys_sighup_changes_nothing() {
    let cluster = Cluster::start(3, [1, 2]);
    let pids = |cluster: &Cluster| cluster.status().into_iter().map(|node| node.pid).collect::<Vec<_>>();
    let before = pids(&cluster);
    hang_up_all(&cluster, "no certificate to reload");
    works(&cluster, "after it");
    assert_eq!(pids(&cluster), before);
}
