//! A cluster with one mount that makes changes, and one mount of each kind that observes them.

use crate::common::{Cluster, keelfs, process::Finished};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The directory of the tree that all mounts show.
pub const TOP: &str = "top";

pub struct Mounts {
    /// First, so that they end before the cluster.
    pub observers: Vec<Observer>,
    pub cluster: Cluster,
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
        let (limited, top) = (keys.join("limited"), format!("/{TOP}"));
        mounts
            .cluster
            .keelfs(&["keys", "client", text(&keys.join("authority")), text(&limited), "--path", &top])
            .expect_success();
        let kinds = ["default", "pages", "subdirectory", "notify", "limited"];
        mounts.observers = kinds.map(|kind| mounts.mount(kind, kind)).into();
        mounts
    }

    /// A new mount of this kind.
    pub fn mount(&self, kind: &'static str, name: &str) -> Observer {
        let (node, path, key, options) = match kind {
            "pages" | "notify" => (3, "", "client", kind),
            "subdirectory" => (1, TOP, "client", "rw"),
            "limited" => (2, "", "limited", "rw"),
            _ => (2, "", "client", "rw"),
        };
        let keys = &self.cluster.directory().join("keys").join(key);
        let (point, log) = (self.cluster.outside(name), self.cluster.outside(&format!("{name}.log")));
        fs::create_dir(&point).expect("a directory to mount at");
        let export = format!("{}:/{path}", self.cluster.address(node));
        let options = &format!("{options},{}", crate::common::mount_options().unwrap_or_default());
        let words = [
            "mount",
            &export,
            text(&point),
            "--tls",
            text(keys),
            "-o",
            "nosharecache",
            "-o",
            options,
            "--background",
            "--log",
            text(&log),
        ];
        self.cluster.keelfs(&words).expect_success();
        let top = Some(point.join(TOP)).filter(|top| top.exists()).unwrap_or(point.clone());
        Observer { kind, point, top }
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

impl Drop for Observer {
    fn drop(&mut self) {
        let _ = keelfs().args(["umount", "--lazy", text(&self.point)]).output();
    }
}

pub fn text(path: &Path) -> &str {
    path.to_str().expect("a path of this test")
}
