//! Mount options: the argument of `-o`, as in fstab and mount(8).
//!
//! A line of fstab that was copied from another file system should work. So every option of mount(8), ext4, NFS and
//! libfuse is in one of three lists:
//!
//! * [`APPLIED`]: the option changes the mount.
//! * [`IGNORED`]: the mount already behaves as the option asks.
//! * [`WITHOUT_EFFECT`]: the mount cannot do what the option asks, and logs that once.
//!
//! Any other option is probably misspelt, and is refused.

use keelfs_base::limits::{BODY_BYTES_MAX, DELEGATION_LIFETIMES_NS};
use keelfs_base::timing::DEFAULT_TIMEOUT;
use keelfs_fs::{DELEGATION_LIFETIME_NS, syntax};
use keelfs_proxy::Freshness;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

/// The limits of `timeout=`.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);
/// The smallest value of `max_write=`: a page.
const WRITE_BYTES_MIN: u32 = 4096;
/// The smallest value of `memory=`.
const MEMORY_BYTES_MIN: u64 = 1 << 20;
/// The unit of `retry=` without a unit, as in nfs(5).
const RETRY_UNIT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountOptions {
    /// The source of the mount, which is the first column of `df`.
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
    /// Programs can be executed.
    pub execute: bool,
    /// Symbolic links are followed.
    pub follow_links: bool,
    /// `context=…` and the like, for SELinux.
    pub labels: Vec<String>,
    /// How long an operation may wait for the cluster.
    pub timeout: Duration,
    /// Operations wait for the cluster without a limit. `timeout` then limits only how long the mount waits when it
    /// ends.
    pub hard: bool,
    /// If a container, or a service that the administrator has listed, has lost a lock or changes, the mount kills it,
    /// so that it starts anew.
    pub restart: bool,
    /// What reads may return. [`Freshness::Nearest`] works without a majority, but may be stale.
    /// [`Freshness::Confirmed`] asks a majority each time.
    pub freshness: Freshness,
    /// How much memory the mount uses to keep answers, in bytes.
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
    /// Who may enter `.snapshots`.
    pub snapshots: SnapshotAccess,
    /// The largest write request, in bytes. The kernel splits larger writes.
    pub write_bytes_max: u32,
    /// What to do if no node responds.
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
    Off,
    /// Root, and the owner of the directory.
    Owner,
    All,
    /// Only root. For other users, the name does not exist.
    Root,
}

/// How long a mount is retried, and whether in the background: `retry=`, `bg` and `fg` of nfs(5).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retry {
    /// `None`: the default, which differs between foreground and background.
    pub time: Option<Duration>,
    /// `None`: neither `bg` nor `fg` was given.
    pub background: Option<bool>,
    /// `_netdev`: the mount is made at boot, when the cluster may not be running yet.
    pub at_boot: bool,
    /// `nofail`: it is no error if the mount does not exist yet.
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
            hard: false,
            restart: false,
            freshness: Freshness::Linearizable,
            memory_bytes: 256 << 20,
            pages: false,
            notify: false,
            write_behind: None,
            read_only_attributes: false,
            snapshots: SnapshotAccess::Owner,
            write_bytes_max: BODY_BYTES_MAX as u32,
            retry: Retry::default(),
            metrics: None,
            metrics_password: None,
            without_effect: Vec::new(),
        }
    }
}

/// The options that [`MountOptions::set`] applies. The list serves to recognize them, and to suggest one for a misspelt
/// option.
const APPLIED: [&str; 38] = [
    "ro",
    "rw",
    "allow_other",
    "noallow_other",
    "allow_root",
    "allow_dev",
    "allow_suid",
    "nodev",
    "nosuid",
    "exec",
    "noexec",
    "symfollow",
    "nosymfollow",
    "context",
    "fscontext",
    "defcontext",
    "rootcontext",
    "fsname",
    "timeout",
    "hard",
    "soft",
    "restart",
    "norestart",
    "consistency",
    "memory",
    "pages",
    "notify",
    "write-behind",
    "ro_attributes",
    "snapshots",
    "max_write",
    "retry",
    "metrics",
    "metrics_password",
    "bg",
    "fg",
    "_netdev",
    "nofail",
];

/// Options that are ignored without a warning, because the mount already behaves as they ask. Each string is a list of
/// names with spaces between them, and its comment says why they need no action.
const IGNORED: &[&str] = &[
    // handled by mount(8) and at boot
    "defaults auto noauto fail user nouser users nousers owner noowner group nogroup remount silent loud helper \
     uhelper",
    // the kernel always checks permissions and access lists
    "default_permissions acl posixacl user_xattr",
    // the mount point may contain files
    "nonempty",
    // every completed change is durable and visible on all mounts
    "sync async dirsync barrier noac cto hard_remove direct_io noauto_cache noforget",
    // access times change only when they are set, other times at once
    "noatime nodiratime relatime nostrictatime nolazytime iversion i_version",
    // locks are advisory and valid on all machines
    "nomand lock",
    // operations end when the program is killed
    "intr",
    // these do not turn on devices and setuid bits: only `allow_dev` and `allow_suid` do
    "dev suid",
    // from the kernel's table; mount(8) repeats them for a remount
    "fd rootmode user_id group_id subtype blksize seclabel",
];
/// The prefixes of comments and of options for other programs, which are ignored too.
const IGNORED_PREFIXES: [&str; 4] = ["x-", "X-", "comment=", "user="];

/// Options of other file systems that have no effect here: the reason that is logged, and the names that it applies to.
const WITHOUT_EFFECT: &[(&str, &str)] = &[
    ("access times change only when they are set", "atime diratime norelatime strictatime lazytime noiversion"),
    (
        "locks are advisory and valid on all machines",
        "mand nolock local_lock no_remote_lock no_remote_flock no_remote_posix_lock",
    ),
    ("ACLs and extended attributes are always enabled", "noacl nouser_xattr"),
    (
        "owners and modes are the same on all mounts",
        "uid gid umask fmask dmask idmap grpid nogrpid bsdgroups sysvgroups",
    ),
    (
        "a mount whose process was killed is removed by the next mount at the same place, or by `keelfs umount`",
        "auto_unmount",
    ),
    (
        "timeout= and hard decide how long an operation waits for the cluster",
        "nointr timeo retrans softerr softreval intr_signal",
    ),
    (
        "the mount keeps names, attributes and contents as long as nobody changes them; memory= limits how much, and pages adds \
         the kernel's page cache",
        "kernel_cache auto_cache writeback_cache attr_timeout ac_attr_timeout entry_timeout negative_timeout remember \
         ac acregmin acregmax acdirmin acdirmax actimeo nocto lookupcache fsc nofsc cache dcache_timeout",
    ),
    (
        "keelfs sets the limits of requests itself, except max_write= (4K to 1M)",
        "max_read max_readahead max_background congestion_threshold max_threads max_idle_threads clone_fd async_read \
         sync_read big_writes large_read atomic_o_trunc splice_read splice_write splice_move no_splice_read \
         no_splice_write no_splice_move use_ino readdir_ino nopath debug rsize wsize",
    ),
    (
        "it is for another protocol; keelfs has tls= for certificates, and ports follow the node names",
        "vers nfsvers minorversion proto tcp udp rdma port mountport mountproto mounthost mountvers namlen sec \
         xprtsec sharecache nosharecache resvport noresvport rdirplus nordirplus nconnect max_connect trunkdiscovery \
         notrunkdiscovery migration nomigration clientaddr addr mountaddr posix noposix reconnect delay_connect",
    ),
    (
        "it is for a local disk",
        "errors data data_err commit journal_checksum nojournal_checksum journal_async_commit journal_ioprio \
         journal_dev journal_path norecovery noload nobarrier discard nodiscard delalloc nodelalloc auto_da_alloc \
         noauto_da_alloc inode_readahead_blks stripe max_batch_time min_batch_time init_itable noinit_itable \
         block_validity noblock_validity dioread_lock dioread_nolock max_dir_size_kb nombcache prefetch_block_bitmaps \
         bsddf minixdf resuid resgid reservation noreservation sb nouid32 dax abort test_dummy_encryption inlinecrypt",
    ),
    (
        "quotas are set for directories, with the attribute user.keelfs.quota",
        "quota noquota usrquota grpquota prjquota usrjquota grpjquota jqfmt",
    ),
];

/// An invalid mount option.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadOption {
    #[error("unknown mount option '{option}'{}", suggestion(option))]
    Unknown { option: String },
    #[error("invalid mount option '{option}': expected {expected}")]
    Value { option: String, expected: &'static str },
}

/// The end of the error for an unknown option: a known option that is spelt almost the same, or else a list of the most
/// important ones.
fn suggestion(option: &str) -> String {
    let distances = known().map(|known| (strsim::osa_distance(key(option), known), known));
    // The distance counts typing errors. Tolerate one, and one more for every five characters of the name.
    let distance_max = 1 + key(option).len() / 5;
    match distances.min_by_key(|(distance, _)| *distance) {
        Some((distance, known)) if distance <= distance_max => format!("; did you mean '{known}'?"),
        _ => "; use ro, noexec, allow_other, allow_dev, allow_suid, timeout=, hard, consistency=, memory=, pages, notify, max_write=, retry=, bg, tls=, \
              write-behind, snapshots=, or an option of mount(8)"
            .to_owned(),
    }
}

/// Split a text at its commas, except those in quotes, as in `context="system_u:object_r:tmp_t:s0:c1,c2"`.
pub fn split(text: &str) -> Vec<String> {
    let mut is_in_quotes = false;
    let at_comma = |c: char| {
        if c == '"' {
            is_in_quotes = !is_in_quotes;
        }
        c == ',' && !is_in_quotes
    };
    text.split(at_comma).filter(|option| !option.is_empty()).map(str::to_owned).collect()
}

impl MountOptions {
    /// Apply options, of which a later one overrides an earlier one. But `nosuid` and `nodev` override `allow_suid` and
    /// `allow_dev` wherever they stand, because mount(8) may change the order.
    pub fn take(&mut self, options: &[impl AsRef<str>]) -> Result<(), BadOption> {
        // `write-behind` contradicts `sync` and `dirsync`, so look for these before they are dropped as ignored. A
        // later `async` cancels `sync`. A missing option has the position `None`, which is less than any other.
        let last = |name| options.iter().rposition(|option| option.as_ref() == name);
        let is_synchronous = last("sync") > last("async") || last("dirsync").is_some();

        let mut options: Vec<&str> = options.iter().map(AsRef::as_ref).filter(|option| !is_ignored(option)).collect();
        // Move the `allow_` options to the front, so that the others override them: their key is `false`, which sorts
        // before `true`. The sort is stable, so the order is otherwise kept.
        options.sort_by_key(|option| !option.starts_with("allow_"));
        for option in options {
            self.set(option)?;
        }

        if self.write_behind.is_some() && (is_synchronous || self.freshness != Freshness::Linearizable) {
            return Err(BadOption::Value {
                option: "write-behind".into(),
                expected: "consistency=strict, and neither sync nor dirsync",
            });
        }
        Ok(())
    }

    /// As [`MountOptions::take`], but unknown options have no effect instead of being refused (`mount -s`).
    pub fn take_known(&mut self, options: &[impl AsRef<str>]) -> Result<(), BadOption> {
        let options = options.iter().map(AsRef::as_ref);
        let (known, unknown): (Vec<&str>, Vec<&str>) = options.partition(|option| is_known(option));
        self.without_effect.extend(unknown.into_iter().map(|option| (option.to_owned(), "unknown option")));
        self.take(&known)
    }

    /// The options that affect programs, for `keelfs sessions`. The text has no paths and no addresses.
    pub(crate) fn summary(&self) -> String {
        let timeout = format!("timeout={}s", self.timeout.as_secs_f64());
        let options = [
            (self.read_only, "ro"),
            (self.write_behind.is_some(), "write-behind"),
            (self.hard, "hard"),
            (self.restart, "restart"),
            (self.timeout != MountOptions::default().timeout, &timeout),
            (self.freshness == Freshness::Nearest, "consistency=local"),
            (self.freshness == Freshness::Confirmed, "consistency=quorum"),
            (self.snapshots == SnapshotAccess::Root, "snapshots=root"),
            (self.snapshots == SnapshotAccess::All, "snapshots=all"),
            (self.snapshots == SnapshotAccess::Off, "snapshots=off"),
            (self.pages, "pages"),
            (self.notify, "notify"),
            (self.read_only_attributes, "ro_attributes"),
            (self.devices, "allow_dev"),
            (self.setuid, "allow_suid"),
            (!self.execute, "noexec"),
        ];
        options.iter().filter(|(is_set, _)| *is_set).map(|(_, name)| *name).collect::<Vec<_>>().join(",")
    }

    /// Apply one option that is not ignored.
    fn set(&mut self, option: &str) -> Result<(), BadOption> {
        if let Some((why, _)) = WITHOUT_EFFECT.iter().find(|(_, options)| has(options, option)) {
            self.without_effect.push((option.to_owned(), why));
            return Ok(());
        }
        let is_flag = self.set_flag(option);
        if is_flag {
            return Ok(());
        }

        // An option that lacks its value gets the empty one, so that the error says which value is expected.
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        self.set_value(name, value).map_err(|error| match error {
            ValueError::Expected(expected) => BadOption::Value { option: option.to_owned(), expected },
            ValueError::UnknownOption => BadOption::Unknown { option: option.to_owned() },
        })
    }

    /// Apply an option without a value. `false`: there is no such option.
    fn set_flag(&mut self, option: &str) -> bool {
        match option {
            "ro" | "rw" => self.read_only = option == "ro",
            "allow_other" => self.allow_other = true,
            // In libfuse, `allow_root` admits the mounting user and root. Here it admits only the mounting user, which
            // is the same if root mounts.
            "noallow_other" | "allow_root" => self.allow_other = false,
            "allow_dev" | "nodev" => self.devices = option == "allow_dev",
            "allow_suid" | "nosuid" => self.setuid = option == "allow_suid",
            "exec" | "noexec" => self.execute = option == "exec",
            "symfollow" | "nosymfollow" => self.follow_links = option == "symfollow",
            "hard" | "soft" => self.hard = option == "hard",
            "restart" | "norestart" => self.restart = option == "restart",
            "pages" => self.pages = true,
            "write-behind" => self.write_behind = Some(Duration::from_nanos(DELEGATION_LIFETIME_NS)),
            "notify" => self.notify = true,
            "ro_attributes" => self.read_only_attributes = true,
            "bg" | "fg" => self.retry.background = Some(option == "bg"),
            "_netdev" => self.retry.at_boot = true,
            "nofail" => self.retry.may_be_missing = true,
            _ => return false,
        }
        true
    }

    /// Apply the option `name=value`.
    fn set_value(&mut self, name: &str, value: &str) -> Result<(), ValueError> {
        use ValueError::Expected;
        match (name, value) {
            ("timeout", _) => {
                self.timeout = timeout(value).ok_or(Expected("a time from 1s to 1h, as in timeout=30s"))?
            }
            ("consistency", "strict") => self.freshness = Freshness::Linearizable,
            ("consistency", "local") => self.freshness = Freshness::Nearest,
            ("consistency", "quorum") => self.freshness = Freshness::Confirmed,
            ("consistency", _) => return Err(Expected("consistency=strict, consistency=quorum or consistency=local")),
            ("snapshots", "owner") => self.snapshots = SnapshotAccess::Owner,
            ("snapshots", "root") => self.snapshots = SnapshotAccess::Root,
            ("snapshots", "all") => self.snapshots = SnapshotAccess::All,
            ("snapshots", "off") => self.snapshots = SnapshotAccess::Off,
            ("snapshots", _) => {
                return Err(Expected("snapshots=root, snapshots=owner, snapshots=all or snapshots=off"));
            }
            ("write-behind", _) => {
                let time = duration(value).filter(|time| DELEGATION_LIFETIMES_NS.contains(&(time.as_nanos() as u64)));
                self.write_behind = Some(time.ok_or(Expected("a time from 10s to 1h, as in write-behind=15s"))?);
            }
            ("memory", _) => {
                let expected = Expected("a size from 1M, as in memory=256M");
                self.memory_bytes = memory_bytes(value).ok_or(expected)?;
            }
            ("max_write", _) => {
                let expected = Expected("a size from 4K to 1M, as in max_write=128K");
                self.write_bytes_max = write_bytes(value).ok_or(expected)?;
            }
            ("retry", _) => {
                let expected = Expected("minutes, or a time with a unit, as in retry=10 or retry=90s");
                self.retry.time = Some(retry(value).ok_or(expected)?);
            }
            ("metrics", _) => {
                let expected = Expected("an address or a known host name, and a port, as in metrics=127.0.0.1:9700");
                // If the name has several addresses, prefer one of IPv4: its key `false` is less than `true`.
                let found = value.to_socket_addrs().ok().and_then(|found| found.min_by_key(SocketAddr::is_ipv6));
                self.metrics = Some(found.ok_or(expected)?);
            }
            ("metrics_password", _) if !value.starts_with('/') => return Err(Expected("the absolute path of a file")),
            ("metrics_password", _) => self.metrics_password = Some(value.into()),
            ("fsname", "") => return Err(Expected("a name")),
            ("fsname", _) => self.source = value.to_owned(),
            ("context" | "fscontext" | "defcontext" | "rootcontext", "") => return Err(Expected("an SELinux label")),
            ("context" | "fscontext" | "defcontext" | "rootcontext", _) => self.labels.push(format!("{name}={value}")),
            _ => return Err(ValueError::UnknownOption),
        }
        Ok(())
    }
}

/// Why [`MountOptions::set_value`] has failed.
enum ValueError {
    UnknownOption,
    /// The value is invalid. The text describes a valid one.
    Expected(&'static str),
}

fn is_known(option: &str) -> bool {
    is_ignored(option) || known().any(|known| known == key(option))
}

/// Whether a list of names, separated by spaces, has this option.
fn has(list: &str, option: &str) -> bool {
    list.split(' ').any(|name| name == key(option))
}

/// The names of the options in all three lists.
fn known() -> impl Iterator<Item = &'static str> {
    let lists = IGNORED.iter().chain(WITHOUT_EFFECT.iter().map(|(_, list)| list));
    APPLIED.into_iter().chain(lists.flat_map(|list| list.split(' ')))
}

fn is_ignored(option: &str) -> bool {
    option.is_empty()
        || IGNORED.iter().any(|list| has(list, option))
        || IGNORED_PREFIXES.iter().any(|prefix| option.starts_with(prefix))
}

/// The name of an option, without its value.
fn key(option: &str) -> &str {
    option.split_once('=').map_or(option, |(key, _)| key)
}

fn duration(value: &str) -> Option<Duration> {
    Some(Duration::from_nanos(syntax::parse_duration_ns(value.as_bytes()).ok()?))
}

fn timeout(value: &str) -> Option<Duration> {
    duration(value).filter(|time| (TIMEOUT_MIN..=TIMEOUT_MAX).contains(time))
}

fn retry(value: &str) -> Option<Duration> {
    match value.parse::<u32>() {
        Ok(minutes) => Some(RETRY_UNIT * minutes),
        Err(_) => duration(value),
    }
}

fn write_bytes(value: &str) -> Option<u32> {
    let bytes = syntax::parse_size(value.as_bytes()).ok()?.try_into().ok()?;
    (WRITE_BYTES_MIN..=BODY_BYTES_MAX as u32).contains(&bytes).then_some(bytes)
}

fn memory_bytes(value: &str) -> Option<u64> {
    syntax::parse_size(value.as_bytes()).ok().filter(|bytes| *bytes >= MEMORY_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<MountOptions, BadOption> {
        let mut options = MountOptions::default();
        options.take(&split(text))?;
        Ok(options)
    }

    #[test]
    fn options_are_applied() {
        let text = "ro,allow_other,allow_dev,allow_suid,noexec,nosymfollow,timeout=1m30s,consistency=local,memory=1M,pages,notify,max_write=64K,\
                     hard,restart,fsname=shared,bg,retry=3,metrics=127.0.0.1:9,metrics_password=/p,context=\"u:r:t:s0:c1,c2\"";
        let expected = MountOptions {
            write_behind: None,
            read_only_attributes: false,
            snapshots: SnapshotAccess::Owner,
            source: "shared".into(),
            allow_other: true,
            read_only: true,
            devices: true,
            setuid: true,
            execute: false,
            follow_links: false,
            labels: vec!["context=\"u:r:t:s0:c1,c2\"".into()],
            timeout: Duration::from_secs(90),
            hard: true,
            restart: true,
            freshness: Freshness::Nearest,
            memory_bytes: 1 << 20,
            pages: true,
            notify: true,
            write_bytes_max: 65536,
            retry: Retry { time: Some(Duration::from_secs(180)), background: Some(true), ..Retry::default() },
            metrics: Some(([127, 0, 0, 1], 9).into()),
            metrics_password: Some("/p".into()),
            without_effect: Vec::new(),
        };
        assert_eq!(parsed(text), Ok(expected));
        let restricted = parsed("nosuid,nodev,allow_suid,allow_dev").unwrap();
        assert!(!restricted.setuid && !restricted.devices);
        assert_eq!(parsed("hard,restart,soft,norestart"), Ok(MountOptions::default()), "the last word counts");
        assert_eq!(parsed("retry=90s").unwrap().retry.time, Some(Duration::from_secs(90)));
    }

    #[test]
    fn common_options_of_fstab_are_ignored() {
        let text = "rw,dev,suid,exec,auto,nouser,async,fail,users,noauto,user=me,group,sync,dirsync,noatime,nodiratime,\
                     relatime,acl,user_xattr,soft,intr,x-systemd.automount,x-gvfs-show,comment=a note,nomand,defaults";
        assert_eq!(parsed(text), Ok(MountOptions::default()));
    }

    /// Examples from the manuals of ext4, NFS and FUSE.
    #[test]
    fn options_of_other_file_systems_are_accepted() {
        for (line, without_effect) in [
            ("defaults,errors=remount-ro,acl,user_xattr,data=ordered,usrjquota=aquota.user,jqfmt=vfsv1", 4),
            ("rw,hard,nointr,bg,rsize=1048576,wsize=1048576,vers=4.2,proto=tcp,timeo=600,retrans=2,sec=sys", 8),
            ("allow_root,auto_unmount,default_permissions,uid=1000,umask=022,kernel_cache,reconnect,max_read=65536", 6),
            ("strictatime,mand,lazytime,iversion,silent,subtype=other", 3),
        ] {
            assert_eq!(parsed(line).unwrap().without_effect.len(), without_effect, "{line}");
        }
        let mut sloppy = MountOptions::default();
        sloppy.take_known(&["ro", "compress=zstd"]).unwrap();
        assert!(sloppy.read_only && sloppy.without_effect[0].0 == "compress=zstd");
        let (option, why) = parsed("strictatime").unwrap().without_effect.remove(0);
        assert!(option == "strictatime" && why.contains("access times"), "{why}");
    }

    #[test]
    fn a_misspelt_option_is_refused_with_a_suggestion() {
        for (option, near) in [
            ("alow_other", "'allow_other'"),
            ("nofial", "'nofail'"),
            ("time_out=5", "'timeout'"),
            ("xyzzy", "use ro, noexec"),
            ("rw=1", "'rw'"),
        ] {
            let refused = parsed(&format!("ro,{option}")).unwrap_err();
            assert_eq!(refused, BadOption::Unknown { option: option.to_owned() });
            assert!(refused.to_string().contains(near), "{refused}");
        }
        for option in [
            "timeout=0",
            "timeout=2d",
            "consistency=maybe",
            "memory=9",
            "max_write=1",
            "retry=x",
            "fsname=",
            "timeout",
            "metrics=9",
        ] {
            let refused = parsed(option).unwrap_err();
            assert!(matches!(&refused, BadOption::Value { .. }) && refused.to_string().contains(option), "{refused}");
        }
    }

    #[test]
    fn every_option_is_in_one_list_only() {
        let mut all: Vec<_> = known().collect();
        let count = all.len();
        all.sort();
        all.dedup();
        assert_eq!(all.len(), count);
    }
}
