//! The settings of a mount, and their defaults.

use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_base::timing::DEFAULT_TIMEOUT;
use keelfs_proxy::Freshness;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountOptions {
    /// The first column of `df`.
    pub source: String,
    /// Users other than the mounting one may use the mount. For users other than root, `/etc/fuse.conf` must permit
    /// this option.
    pub allow_other: bool,
    pub read_only: bool,
    /// Device nodes can be opened: the option `allow_dev`.
    ///
    /// This and `setuid` are off by default. Otherwise root of any machine could put a device node or a setuid program
    /// into the tree, and so gain rights on this machine. Only root can turn them on. The options are not called `dev`
    /// and `suid`, because mount(8) does not pass those on.
    pub devices: bool,
    /// Setuid and setgid bits and file capabilities have an effect when a program is executed.
    pub setuid: bool,
    pub execute: bool,
    pub follow_links: bool,
    /// `context=…` and the like, for SELinux.
    pub labels: Vec<String>,
    /// How long an operation may wait for the cluster.
    pub timeout: Duration,
    /// Operations wait for the cluster without a limit. `timeout` still limits the calls of the service manager, and
    /// how long the mount waits when it ends.
    pub hard: bool,
    /// Another mount of this machine may show the same files: the option `nosharecache`.
    pub may_overlap: bool,
    /// The mount restarts the containers and listed services that have lost a lock or unsent changes (docs/outages.md).
    pub restart: bool,
    pub freshness: Freshness,
    /// The size of the mount's cache.
    pub memory_bytes: u64,
    /// The kernel's page cache serves files that are open only for reading.
    pub pages: bool,
    /// inotify reports the changes of other mounts too.
    pub notify: bool,
    /// If set, changes may complete before they are durable. If the mount falls silent while it has such changes, the
    /// cluster waits this long for the mount before it gives them up.
    pub write_behind: Option<Duration>,
    /// The attributes `user.keelfs.*` can only be read.
    pub read_only_attributes: bool,
    pub snapshots: SnapshotAccess,
    /// The kernel splits larger writes.
    pub write_bytes_max: u32,
    pub retry: Retry,
    /// Where the process serves metrics, and the file with the password for them.
    pub metrics: Option<SocketAddr>,
    pub metrics_password: Option<PathBuf>,
    /// The options that have no effect, and the reasons.
    pub without_effect: Vec<(String, &'static str)>,
}

/// Who may enter `.snapshots`: the mount option `snapshots`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotAccess {
    /// The name does not exist. This is the default, because a web server would send deleted files from `.snapshots`.
    Off,
    /// Root, and the owner of the directory.
    Owner,
    All,
    /// Only the machine's administrator, and the owner of a private mount.
    Root,
}

/// What to do if no node responds while the mount is being made: `retry=`, `bg` and `fg` of nfs(5).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retry {
    /// `None`: the default, which differs between foreground and background.
    pub time: Option<Duration>,
    /// `None`: neither `bg` nor `fg` was given.
    pub background: Option<bool>,
    /// `_netdev`: the mount is made at boot, when the cluster may not be running yet.
    pub at_boot: bool,
    /// `nofail`: `mount` may report success while the retries still continue in the background.
    pub may_be_missing: bool,
}

impl Default for MountOptions {
    fn default() -> MountOptions {
        MountOptions {
            source: "keelfs".to_owned(),
            allow_other: false,
            read_only: false,
            devices: false,
            setuid: false,
            execute: true,
            follow_links: true,
            labels: Vec::new(),
            timeout: DEFAULT_TIMEOUT,
            hard: true,
            may_overlap: false,
            restart: false,
            freshness: Freshness::Linearizable,
            memory_bytes: 256 << 20,
            pages: false,
            notify: false,
            write_behind: None,
            read_only_attributes: false,
            snapshots: SnapshotAccess::Off,
            write_bytes_max: BODY_BYTES_MAX as u32,
            retry: Retry::default(),
            metrics: None,
            metrics_password: None,
            without_effect: Vec::new(),
        }
    }
}

impl MountOptions {
    /// The options that affect programs and are no defaults, for `keelfs sessions`. The text has no paths and no
    /// addresses.
    pub(crate) fn summary(&self) -> String {
        let timeout = format!("timeout={}s", self.timeout.as_secs_f64());
        let options = [
            (self.read_only, "ro"),
            (self.write_behind.is_some(), "write-behind"),
            (!self.hard, "soft"),
            (self.restart, "restart"),
            (self.timeout != MountOptions::default().timeout, &timeout),
            (self.freshness == Freshness::Nearest, "consistency=local"),
            (self.freshness == Freshness::Confirmed, "consistency=quorum"),
            (self.snapshots == SnapshotAccess::Owner, "snapshots=owner"),
            (self.snapshots == SnapshotAccess::All, "snapshots=all"),
            (self.snapshots == SnapshotAccess::Root, "snapshots=root"),
            (self.pages, "pages"),
            (self.notify, "notify"),
            (self.read_only_attributes, "ro_attributes"),
            (self.devices, "allow_dev"),
            (self.setuid, "allow_suid"),
            (!self.execute, "noexec"),
        ];
        options.iter().filter(|(is_set, _)| *is_set).map(|(_, name)| *name).collect::<Vec<_>>().join(",")
    }
}
