//! A cluster with one mount that makes changes, and one mount of each kind that observes them.

use crate::common::{Cluster, process::Finished};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The directory of the tree that all mounts show.
pub const TOP: &str = "top";

pub struct Mounts {
    pub cluster: Cluster,
    pub observers: Vec<Observer>,
}

pub struct Observer {
    pub kind: &'static str,
    pub point: PathBuf,
    /// Where it shows [`TOP`].
    pub top: PathBuf,
}

impl Mounts {
    pub fn start() -> Mounts {
        let cluster = Cluster::start_with(3, [1], &["--tls"]);
        // Other users must reach the mounts.
        fs::set_permissions(cluster.outside(""), PermissionsExt::from_mode(0o755)).expect("a mode");
        let mut mounts = Mounts { cluster, observers: Vec::new() };
        fs::create_dir(mounts.other()).expect("a directory");
        fs::create_dir(mounts.oracle()).expect("a directory");
        let keys = mounts.cluster.directory().join("keys");
        let (client, limited, top) = (keys.join("client"), keys.join("limited"), format!("/{TOP}"));
        mounts
            .cluster
            .keelfs(&["keys", "client", text(&keys.join("authority")), text(&limited), "--path", &top])
            .expect_success();
        mounts.mount("default", 2, "/", &client, "rw");
        mounts.mount("pages", 3, "/", &client, "pages");
        mounts.mount("subdirectory", 1, &top, &client, "rw");
        mounts.mount("notify", 3, "/", &client, "notify");
        mounts.mount("limited", 2, "/", &limited, "rw");
        mounts
    }

    fn mount(&mut self, kind: &'static str, node: u64, path: &str, keys: &Path, options: &str) {
        let (point, log) = (self.cluster.outside(kind), self.cluster.outside(&format!("{kind}.log")));
        fs::create_dir(&point).expect("a directory to mount at");
        let export = format!("{}:{path}", self.cluster.address(node));
        let options = &format!("{options},{}", crate::common::mount_options().unwrap_or_default());
        let words =
            ["mount", &export, text(&point), "--tls", text(keys), "-o", options, "--background", "--log", text(&log)];
        self.cluster.keelfs(&words).expect_success();
        let top = Some(point.join(TOP)).filter(|top| top.exists()).unwrap_or(point.clone());
        self.observers.push(Observer { kind, point, top });
    }

    /// Where the mount that only makes changes shows [`TOP`].
    pub fn other(&self) -> PathBuf {
        self.cluster.at(1).join(TOP)
    }

    /// A local directory.
    pub fn oracle(&self) -> PathBuf {
        self.cluster.outside("oracle")
    }

    /// Run a command of keelfs on this cluster.
    pub fn command(&self, words: &[&str]) -> Finished {
        self.cluster.keelfs(&[words, &["--dir", text(&self.cluster.directory())]].concat())
    }
}

impl Drop for Mounts {
    fn drop(&mut self) {
        for observer in &self.observers {
            self.cluster.keelfs(&["umount", "--lazy", text(&observer.point)]);
        }
    }
}

pub fn text(path: &Path) -> &str {
    path.to_str().expect("a path of this test")
}
