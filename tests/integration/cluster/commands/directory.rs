//! The directory of a local cluster: its name can be any bytes, and its lost files are restored.

use crate::cluster::shell::script;
use crate::common::process::{Finished, run};
use crate::common::{Cluster, PATIENCE, free_ports, keelfs, machine};
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use tempfile::TempDir;

/// A cluster of one node without a mount, in a directory whose name is not UTF-8. Dropping it destroys the cluster.
struct Odd {
    root: TempDir,
}

impl Odd {
    fn dir(&self) -> PathBuf {
        self.root.path().join(OsStr::from_bytes(b"caf\xe9"))
    }

    fn run(&self, words: &[&str]) -> Finished {
        run(keelfs().arg("cluster").args(words).arg("--dir").arg(self.dir()), None, PATIENCE)
    }
}

impl Drop for Odd {
    fn drop(&mut self) {
        if self.dir().exists() {
            self.run(&["destroy", "--yes"]);
        }
    }
}

#[test]
fn a_cluster_restarts_without_its_configuration_file() {
    machine::reserve(1);
    let odd = Odd { root: tempfile::tempdir().expect("a temporary directory") };
    let base = free_ports();
    let (port, cs733) = (base.to_string(), (base + 20).to_string());
    let start = ["start", "--nodes", "1", "--no-mount", "--base-port", &port, "--cs733-base-port", &cs733];
    odd.run(&start).expect_success();
    odd.run(&start).expect_success();
    let other = odd.run(&["start", "--base-port", &cs733]);
    assert!(other.stderr.contains("are fixed") && other.stderr.contains(&format!(":{}", base + 1)), "{}", other.stderr);

    odd.run(&["stop", "--json"]).expect_success();
    fs::remove_file(odd.dir().join("cluster.toml")).expect("it was there");
    let lost = odd.run(&["status"]);
    assert!(lost.status.is_some_and(|status| status.code() == Some(1)), "{}", lost.stderr);
    assert!(lost.stderr.contains("keelfs cluster start --dir"), "{}", lost.stderr);
    odd.run(&["start", "--no-mount", "--cs733-base-port", &cs733]).expect_success();
    odd.run(&["status"]).expect_success();
    odd.run(&["destroy", "--yes", "--json"]).expect_success();
    assert!(!odd.dir().exists());
}

#[test]
fn a_mistyped_configuration_file_is_refused_and_kept() {
    script(&Cluster::start(1, [1]), include_str!("mistyped.sh"));
}

#[test]
fn a_command_fails_if_two_clusters_could_be_meant() {
    machine::reserve(2);
    script(&Cluster::start(1, [1]), include_str!("hidden.sh"));
}

#[test]
fn a_relative_mount_point_begins_at_the_configuration_file() {
    script(&Cluster::start(1, [1]), include_str!("relative.sh"));
}
