//! The arguments of `mount` and `umount`.
//!
//! The hidden flags are not for users. keelfs sets them when it starts a process for a mount, or when it translates the
//! command line of mount(8).

use clap::Args;
use keelfs_machine::host::export::{Export, TLS_OPTION};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// The end of `keelfs mount --help`.
pub const MOUNT_HELP: &str = "\
Mount options for access:
  tls=DIR                Same as --tls
  ro                     Mount read-only
  noexec                 Do not execute programs
  nosymfollow            Do not follow symbolic links
  allow_dev              Let programs open device nodes (root only)
  allow_suid             Honour set-user-ID bits and file capabilities (root only)
  noallow_other          Only the user who mounts can use the mount
  snapshots=WHO          Who can enter .snapshots: off (default), root, owner or all
  ro_attributes          Make the extended attributes of keelfs read-only
  context=LABEL          SELinux label of all files (root only)
  fscontext=LABEL        SELinux label of the file system (root only)
  defcontext=LABEL       SELinux label of unlabelled files (root only)
  rootcontext=LABEL      SELinux label of the top directory (root only)

Mount options for reading and writing:
  consistency=strict     Read from the cache when it is known to be current (default)
  consistency=quorum     Ask a majority for each read: slow, but never stale
  consistency=local      Ask only the nearest node: needs no majority, but may be stale
  memory=SIZE            Size of the mount's cache [default: 256M]
  pages                  Use the kernel's page cache for files that are open only for reading
  write-behind           Speed up small changes; a crash can lose those since the last fsync
  max_write=SIZE         Size of the largest atomic write, 4K to 1M [default: 1M]
  notify                 Let inotify report the changes of other machines too

Mount options for outages:
  hard                   Without a majority, operations wait until it is back (default)
  soft                   They fail after the timeout, and programs may take files for missing
  timeout=TIME           How long a soft call, or an unmount, waits for a majority [default: 30s]
  restart                Restart containers and listed services that have lost locks or changes
  norestart              Do not restart them (default)
  retry=TIME             How long to keep trying to mount; a plain number means minutes
  bg                     If the first attempt fails, succeed, and keep trying in the background
  fg                     Keep trying in the foreground
  _netdev                Wait about 30s, then try in the background, unless retry, bg or fg is given
  nofail                 With _netdev: succeed although the directory is not mounted yet

Other mount options:
  metrics=ADDRESS        Serve the mount's metrics at this address
  metrics_password=FILE  Protect the metrics with the password in this file
  nosharecache           Allow a second mount of the same files; cp and mv between the two can destroy a file
  fsname=NAME            The name in the first column of df

Example:
  keelfs mount 10.0.0.1:7700,10.0.0.2:7700 /srv/shared --background";

#[derive(Debug, Default, Args)]
pub struct MountArgs {
    /// Addresses of nodes, comma-separated, and optionally the directory to mount. Name several nodes, so that one may
    /// be down
    #[arg(value_name = "HOST[:PORT][,…][:/DIR]")]
    pub export: Export,
    /// Where to mount
    pub dir: PathBuf,
    /// Mount options, comma-separated: those listed below, and the general options of fstab
    #[arg(short = 'o', value_name = "OPTIONS", value_delimiter = ',')]
    pub options: Vec<String>,
    /// A client's certificate directory, from `keelfs keys client`: encrypt and authenticate [env: KEELFS_TLS]
    #[arg(long, value_name = "DIR")]
    pub tls: Option<PathBuf>,
    /// Device name of the mount, the first column of df [default: the addresses, followed by ":/"]
    #[arg(long, value_name = "NAME", hide = true)]
    pub source: Option<String>,
    /// Print nothing on success, as mount(8) expects
    #[arg(long, hide = true)]
    pub quiet: bool,
    /// Return once the mount is ready, and serve it from a separate process
    #[arg(long)]
    pub background: bool,
    /// Log file of that process [default: the journal, else syslog, else one file per mount point]
    #[arg(long, value_name = "FILE", requires = "background")]
    pub log: Option<PathBuf>,
    // Start a new process session (setsid(2)), detached from the terminal. `--background` starts the serving process
    // this way.
    #[arg(long, hide = true)]
    pub own_session: bool,
    /// Mount only this cluster, even if another one answers at the addresses. `keelfs cluster` recognises its mounts by
    /// this
    #[arg(long, value_name = "UUID", hide = true)]
    pub cluster: Option<uuid::Uuid>,
    /// Mount before the cluster has responded; until then programs that use the mount wait
    #[arg(long, requires = "cluster", hide = true)]
    pub at_once: bool,
    /// Ignore unknown mount options, as `mount -s`
    #[arg(long, hide = true)]
    pub sloppy: bool,
    /// Do everything except mount, as `mount -f`
    #[arg(skip)]
    pub fake: bool,
    /// Mount in this mount namespace, as `mount -N`
    #[arg(long, value_name = "FILE|PID", hide = true)]
    pub namespace: Option<String>,
    /// Report progress on standard output to the process that started this one
    #[arg(long, hide = true)]
    pub tell: bool,
    // `--background` passes this to the serving process, with the destination that `--log` or the default has chosen.
    /// Write the log to syslog, or to this file with a limited size
    #[arg(long, value_name = "syslog|FILE", hide = true)]
    pub log_to: Option<OsString>,
}

impl MountArgs {
    /// The device name of the mount. If mount(8) has called this program, `source` has the exact text from fstab, so
    /// that mount(8) and umount(8) find the mount. Without `source`, the name is made of the nodes and the directory.
    pub fn mount_source(&self) -> String {
        self.source.clone().unwrap_or_else(|| self.export.to_string())
    }

    /// Whether mount(8) has started this process.
    pub fn is_from_helper(&self) -> bool {
        self.source.is_some() && !self.own_session
    }

    /// The parser of the command line has split `options` at every comma, even inside quotes.
    pub fn split_options(&self) -> Vec<String> {
        keelfs_fuse::split(&self.options.join(","))
    }

    /// The certificate directory: from `--tls`, or else from the last `-o tls=DIR`, because fstab has only options.
    pub fn keys_directory(&self) -> Option<&Path> {
        let option = self.options.iter().rev().find_map(|arg| arg.strip_prefix(TLS_OPTION)).map(Path::new);
        self.tls.as_deref().or(option)
    }
}

#[derive(Debug, Args)]
pub struct UmountArgs {
    /// The mount point
    pub dir: PathBuf,
    /// Detach the mount now, even if programs use it; it ends when the last of them closes its files
    #[arg(long)]
    pub lazy: bool,
    // While a mount is missing, keelfs keeps the local directory under it inaccessible, so that programs do not store
    // files there by mistake. This flag makes the directory accessible again.
    /// Let programs write to the local directory under the mount, even if this machine mounts there at boot
    #[arg(long)]
    pub unlock: bool,
}
