//! The names of all mount options.
//!
//! A line of fstab that was copied from another file system should work. So every option of mount(8), ext4, NFS and
//! libfuse is in one of four lists:
//!
//! * [`APPLIED`]: the option changes the mount.
//! * [`IGNORED`]: the option needs no action, mostly because the mount already behaves as the option asks.
//! * [`WITHOUT_EFFECT`]: the mount cannot do what the option asks, and logs that once.
//! * [`REFUSED`]: the mount cannot do what the option asks, and the user would rely on a protection that is missing.
//!
//! Any other option is probably misspelt, and is refused.

/// The options that `MountOptions::set` applies.
pub(super) const APPLIED: [&str; 40] = [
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
    "sharecache",
    "nosharecache",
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

/// Those of [`APPLIED`] that are flags of the kernel, or that matter only until the mount is made.
pub(super) const FOR_REMOUNTS: &str =
    "ro rw allow_dev allow_suid nodev nosuid exec noexec symfollow nosymfollow retry bg fg _netdev nofail";

/// Each string is a list of names, and its comment says why they need no action.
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
    // devices and setuid bits stay off on purpose, unless `allow_dev` or `allow_suid` asks for them
    "dev suid",
    // from the kernel's table; mount(8) repeats them for a remount
    "fd rootmode user_id group_id subtype blksize seclabel",
];
/// The prefixes of comments and of options for other programs, which are ignored too.
const IGNORED_PREFIXES: [&str; 4] = ["x-", "X-", "comment=", "user="];

/// The reason that is logged, and the names that it applies to.
pub(super) const WITHOUT_EFFECT: &[(&str, &str)] = &[
    ("access times change only when they are set", "atime diratime norelatime strictatime lazytime noiversion"),
    (
        "locks are advisory and valid on all machines",
        "mand nolock local_lock no_remote_lock no_remote_flock no_remote_posix_lock",
    ),
    ("ACLs and extended attributes are always enabled", "noacl nouser_xattr"),
    ("owners and modes are the same on all mounts", "idmap grpid nogrpid bsdgroups sysvgroups"),
    (
        "a mount whose process was killed is removed by the next mount at the same place, or by `keelfs umount`",
        "auto_unmount",
    ),
    (
        "soft and timeout= decide how long an operation waits for the cluster",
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
        "vers nfsvers minorversion proto tcp udp rdma port mountport mountproto mounthost mountvers namlen \
         resvport noresvport rdirplus nordirplus nconnect max_connect trunkdiscovery \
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

/// The reason for the refusal, and the names that it applies to.
pub(super) const REFUSED: &[(&str, &str)] = &[
    (
        "owners and modes are the same on all mounts; remove the option, and use chown, chmod or setfacl",
        "uid gid umask fmask dmask",
    ),
    (
        "keelfs authenticates machines by certificates, and trusts their user ids; remove the option, and use tls=",
        "sec xprtsec",
    ),
];

pub(super) fn is_known(option: &str) -> bool {
    is_ignored(option) || known().any(|known| known == key(option))
}

pub(super) fn has(list: &str, option: &str) -> bool {
    list.split(' ').any(|name| name == key(option))
}

pub(super) fn known() -> impl Iterator<Item = &'static str> {
    let lists = IGNORED.iter().chain(WITHOUT_EFFECT.iter().chain(REFUSED).map(|(_, list)| list));
    APPLIED.into_iter().chain(lists.flat_map(|list| list.split(' ')))
}

/// The empty option, as in `ro,,hard`, is ignored too.
pub(super) fn is_ignored(option: &str) -> bool {
    option.is_empty()
        || IGNORED.iter().any(|list| has(list, option))
        || IGNORED_PREFIXES.iter().any(|prefix| option.starts_with(prefix))
}

pub(super) fn key(option: &str) -> &str {
    option.split_once('=').map_or(option, |(key, _)| key)
}
