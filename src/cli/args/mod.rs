//! The command line as `clap` parses it, and its help texts.
//!
//! Each subcommand is a variant of [`Subcommand`], with a struct for its arguments. The doc comments of these variants
//! and fields are not only for the reader of the source: clap prints them as the help, and `keelfs generate` makes the
//! man pages from them. The help of every subcommand shows an example, because users look for one first.

mod backup;
mod bench;
mod cluster;
mod coordinate;
pub mod copy_path;
mod cp;
mod files;
mod given_path;
pub mod groups;
mod keys;
mod member;
mod mount;
mod mounted;
mod nightly;
mod quota;
mod remote;
mod serve;
mod setup;
mod snapshot;
mod status;
mod systemd;
mod top;
pub mod values;

pub use backup::*;
pub use bench::*;
pub use cluster::*;
pub use coordinate::*;
pub use cp::*;
pub use files::*;
pub use given_path::*;
pub use keys::*;
pub use member::*;
pub use mount::*;
pub use mounted::*;
pub use nightly::*;
pub use quota::*;
pub use remote::*;
pub use serve::*;
pub use setup::*;
pub use snapshot::*;
pub use status::*;
pub use systemd::*;
pub use top::*;

use clap::{Args, Parser};
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, Parser)]
#[command(
    name = "keelfs",
    version = keelfs_monitor::VERSION,
    about = "One directory, the same on every machine of a small cluster",
    after_help = "Exit codes:\n  \
        0 done   1 failed   2 usage   3 version mismatch   4 not found   5 no majority or timeout\n  \
        6 lock busy   7 history gone   73 data directory in use   74 storage failed   75 data damaged\n  \
        78 the node is not set up, or its setup is wrong (only from serve)\n\n\
        Start here:\n  keelfs cluster start\n  echo hello > mnt/greeting",
    max_term_width = 110
)]
pub struct CommandLine {
    #[command(subcommand)]
    pub subcommand: Subcommand,
    /// Print JSON instead of text, also for errors
    #[arg(long, global = true)]
    pub json: bool,
}

#[derive(Debug, clap::Subcommand)]
pub enum Subcommand {
    /// Make this machine the first node of a cluster, or let it join one: certificate, data, service and mount
    #[command(
        after_help = "Run it as root. Repeating it is harmless: it never replaces data, certificates or changed settings unasked.\n\n\
        Example:\n  ssh keel1 keelfs setup\n  ssh keel1 keelfs invite | ssh keel2 keelfs setup --invitation -\n\n\
        The second command also brings a reinstalled machine back. A new certificate for a machine:\n  \
        ssh keel1 keelfs invite | ssh keel2 keelfs setup --invitation - --new-keys"
    )]
    Setup(SetupArgs),
    /// Print an invitation for one more machine; list and revoke certificates
    #[command(
        after_help = "An invitation contains the addresses of the nodes and one machine's certificate and private key. Keep it secret.\n\n\
        Examples:\n  keelfs invite keel2 | ssh keel2 keelfs setup --invitation -\n  \
        keelfs invite pi --witness | ssh pi keelfs setup --invitation -\n  \
        keelfs invite web --client --path /www --read-only | ssh web keelfs setup --invitation -\n  keelfs invite --revoke web"
    )]
    Invite(InviteArgs),
    /// Run a whole cluster on this machine: start, watch, break, repair, stop
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Create a cluster with this machine as its first node
    #[command(
        after_help = "The other machines join it with `keelfs join`.\n\nExample:\n  keelfs init --address 10.0.0.1\n\n\
        To create a cluster of several nodes at once, give all of them the same --cluster and --member:\n  \
        keelfs init --cluster 6f1c… --node 1 --member 1=10.0.0.1 --member 2=10.0.0.2 --member 3=10.0.0.3"
    )]
    Init(InitArgs),
    /// Run one node in the foreground
    #[command(
        after_help = "Example:\n  keelfs serve --data /var/lib/keelfs --tls /etc/keelfs/node-1 --mount /srv/shared"
    )]
    Serve(ServeArgs),
    /// Add this machine to a running cluster, as a new node
    #[command(
        after_help = "The cluster assigns the new node its id. Once started, the node catches up and then becomes a voter.\n\n\
        Example:\n  keelfs join --data /var/lib/keelfs --address 10.0.0.6:7700 --node 10.0.0.1,10.0.0.2\n  \
        keelfs serve --data /var/lib/keelfs --tls /etc/keelfs/node-6"
    )]
    Join(JoinArgs),
    /// Remove this machine's node from its cluster; its process exits automatically
    #[command(
        after_help = "Refused if the remaining voters would not include a majority that responds and can store changes.\n\n\
        Example:\n  keelfs leave --data /var/lib/keelfs"
    )]
    Leave(LeaveArgs),
    /// Create a new cluster from the data of one node, when a majority of the old one is lost for good
    #[command(
        after_help = "Stop all remaining nodes first. Use the node with the highest term, and among those the one with the \
        highest entry.\nThat node has every change that any of them has.\nTo get only the files out of a disk, use `keelfs backup --data`.\n\n\
        Examples:\n  keelfs recover --data /var/lib/keelfs --dry-run\n  keelfs recover --data /var/lib/keelfs"
    )]
    Recover(RecoverArgs),
    /// Manage the nodes of a cluster: list, add, remove, promote, replace, move, lead; hold their format
    #[command(subcommand)]
    Member(MemberCommand),
    /// Mount the tree of a running cluster
    #[command(after_help = MOUNT_HELP)]
    Mount(MountArgs),
    /// Unmount, even if the process that served the mount has ended
    #[command(after_help = "Example:\n  keelfs umount /srv/shared")]
    Umount(UmountArgs),
    /// Give this machine's mount the installed release and the current options; restarts what uses the mount
    #[command(
        after_help = "Stops the containers and services that use the mount of the node or the mounts of /etc/fstab, \
        mounts again, and starts them again. Changes nothing if a job or another program uses a mount. A machine with a node \
        first waits for its turn, so all machines can run this at once.\n\n\
        Example:\n  keelfs remount"
    )]
    Remount {
        /// Do not wait for the turn. If the majority needs the node, its restart pauses all machines
        #[arg(long)]
        force: bool,
        /// How long to wait for this machine's turn to restart its node
        #[arg(long, default_value = "5m", value_parser = values::duration)]
        timeout: Duration,
    },
    /// Reboot this machine as soon as the cluster can do without its node
    #[command(
        after_help = "Waits for this machine's turn: no other machine has the turn, a majority is ready without this \
        machine's node, and the other machines have their mounts and services. So all machines can run this at once. If no \
        turn comes, nothing changes, and the exit code is 5.\n\nExample:\n  keelfs reboot"
    )]
    Reboot {
        /// How long to wait for the turn
        #[arg(long, default_value = "15m", value_parser = values::duration)]
        timeout: Duration,
    },
    /// Create TLS certificates, which authenticate nodes and clients and encrypt their connections
    #[command(subcommand)]
    Keys(KeysCommand),
    /// Show the state of each node; the exit code reports whether the cluster works (health probe)
    #[command(
        after_help = "This is the health probe. The exit code is 0 if a majority of the nodes responds, so that files can be \
        read and changed, and 5 if not.\nOther problems, such as a stopped node or a full disk, are printed, but change \
        the exit code only with --check.\n\nExamples:\n  keelfs status\n  keelfs status --check\n  keelfs status --wait\n  \
        keelfs status --node 10.0.0.1:7700 --json\n  \
        keelfs status --node localhost --timeout 5 >/dev/null || echo no majority"
    )]
    Status(StatusArgs),
    /// List the connected mounts and other clients, and what they hold
    #[command(
        after_help = "The cluster ends a session whose client has been silent for 30 s, and releases what it holds. A mount \
        has ten minutes while nobody needs what it holds. LAST SEEN counts from a session's last renewal to the newest log \
        entry. An idle mount that holds nothing renews only every two minutes.\n\n\
        Examples:\n  keelfs sessions\n  keelfs sessions --json | jq '.[] | select(.locked_files > 0)'"
    )]
    Sessions(RemoteArgs),
    /// List the locks: who holds them, and who waits for them
    #[command(
        after_help = "Lists the locks of flock(2) and fcntl(2) on all mounts, below a directory or on one file. Waiting requests \
        are listed in the order in which they get the lock.\n\nExamples:\n  keelfs locks\n  keelfs locks /projects/web --json"
    )]
    Locks(LocksArgs),
    /// Check this machine and its connections, and say what to change
    #[command(
        after_help = "Changes nothing, connects only to the nodes that are named or in the settings, and takes at most ten seconds. The most important \
        change comes first. The exit code is 0 if nothing needs a change, and 1 otherwise.\n\n\
        Examples:\n  keelfs doctor --node keel1,keel2,keel3 --tls /etc/keelfs/keys\n  \
        keelfs doctor --data /srv/keelfs --json"
    )]
    Doctor(DoctorArgs),
    /// Show the state of all nodes and mounts live: leader, lag, disks, rates, problems
    #[command(
        after_help = "In a terminal, q or Ctrl-C ends it. If the output is not a terminal, one report is printed.\n\nExamples:\n  \
        keelfs top\n  keelfs top --paths\n  keelfs top --json --interval 10s >> nodes.jsonl"
    )]
    Top(TopArgs),
    /// Compare all replicas and check their invariants: names, links, contents, locks
    #[command(
        after_help = "With --data every node also reads and verifies everything on its disk. This may take long; the node \
                      serves meanwhile. Exit code 75: damaged data was found and not repaired.\n\nExamples:\n  \
                      keelfs check && echo sound\n  keelfs check --repair"
    )]
    Check(CheckArgs),
    /// Print the metrics of a node, as Prometheus reads them
    #[command(after_help = "Example:\n  keelfs metrics --node 10.0.0.1:7700 | grep keelfs_raft_")]
    Metrics(RemoteArgs),
    /// Measure how fast a directory is, on any file system
    #[command(
        after_help = "Runs the operations that most programs wait for, in a new directory, which it removes afterwards.\n\n\
        Examples:\n  keelfs bench /srv/shared\n  keelfs bench /srv/shared --compare /var/tmp --chart speed.svg"
    )]
    Bench(BenchArgs),
    /// Print the Raft log of a stopped node; changes nothing
    #[command(after_help = "Prints one line for each entry in the node's log, or with --json one object per line.\n\n\
        Examples:\n  keelfs log /var/lib/keelfs --from 1000\n  keelfs log /var/lib/keelfs --json | \
        jq -c 'select(.session == 4096)'")]
    Log(LogArgs),
    /// Print a file
    #[command(visible_alias = "cat", after_help = "Example:\n  keelfs read /greeting")]
    Read(ReadArgs),
    /// Replace or create a whole file; prints its new version
    #[command(after_help = "The content is replaced in one step, \
        and the file keeps its owner, permissions, attributes, expiry and other names.\n\n\
        Examples:\n  echo hello | keelfs write /greeting\n  keelfs write /token secret.txt --ttl 30s")]
    Write(WriteArgs),
    /// Replace a whole file if its version is VERSION; prints the resulting version
    #[command(
        after_help = "With VERSION 0 the file must not exist. If the version differs, the exit code is 3 and the current version \
        is printed.\n\n\
        Example:\n  v=$(keelfs stat /greeting --version-only)\n  \
        echo goodbye | keelfs cas /greeting \"$v\" || echo someone was faster"
    )]
    Cas(CasArgs),
    /// Pass a file on a mount through a command, without losing a concurrent update
    #[command(
        after_help = "The command gets the content on its standard input. Its output replaces the content in one step, unless the \
        file has changed meanwhile. In that case the command runs again. The file keeps its owner, permissions, attributes and \
        expiry. Without --rename, it also keeps its inode, so a program that is reading continues in the new content.\
        \n\nThe update fails if the command does not read its input, unless --ignore-input is given.\
        \n\nThe exit code is 3 if others have changed the file until --timeout. After exit code 5, the update may \
        have been made. After any other failure, keelfs has changed nothing; an edit by the command itself stays.\n\n\
        Examples:\n  keelfs update /srv/shared/config.json --rename -- jq '.replicas += 1'\n  \
        keelfs update /srv/shared/app.py -- ruff format -\n  \
        keelfs update /srv/shared/counter --create -- awk '{ n = $1 } END { print n + 1 }'"
    )]
    Update(UpdateArgs),
    /// Wait until the changes on a mount are durable; fails if they are lost
    #[command(
        after_help = "Only a mount with write-behind has changes to wait for. A path outside keelfs is an error.\n\n\
        Example:\n  cp report.pdf /srv/shared/ && keelfs sync /srv/shared && rm report.pdf"
    )]
    Sync(SyncArgs),
    /// Remove a file, or an empty directory with --directory
    #[command(after_help = "Example:\n  keelfs rm /greeting")]
    Rm(RmArgs),
    /// List the names in a directory
    #[command(after_help = "Example:\n  keelfs ls /projects")]
    Ls(LsArgs),
    /// Create a directory
    #[command(after_help = "Example:\n  keelfs mkdir /projects/web")]
    Mkdir(MkdirArgs),
    /// Rename a file or directory, or move it into another directory; replaces a file of the same name
    #[command(after_help = "Example:\n  keelfs mv /draft /projects/final")]
    Mv(MvArgs),
    /// Copy files and directories between this machine and the cluster, or within the cluster
    #[command(
        after_help = "A path of the cluster begins with a colon, as in :/dir/name. All other paths are on this machine.\n\n\
        As with cp(1), an existing directory as the target gets the copies, and several files can be copied into it. A file appears \
        under its name when it is complete. Within the cluster, copies of large files share the data of the original.\n\n\
        Examples:\n  keelfs cp report.pdf :/projects/\n  keelfs cp -r :/projects/web ./web\n  \
        keelfs cp --preserve :/config :/config.old"
    )]
    Cp(CpArgs),
    /// Show a file's attributes and version
    #[command(after_help = "Examples:\n  keelfs stat /greeting\n  keelfs stat /greeting --version-only")]
    Stat(StatArgs),
    /// Show or set the time until a file expires
    #[command(
        after_help = "Examples:\n  keelfs ttl /token        # seconds left, or none\n  keelfs ttl /token 5m     \
        # five minutes from now\n  keelfs ttl /token 0      # does not expire\n  \
        keelfs ttl --recursive /uploads"
    )]
    Ttl(TtlArgs),
    /// Run a command while holding a lock that excludes all other machines; ends with the command's exit code
    #[command(
        after_help = "The lock is that of flock(1) on a mount. The command gets a fencing token in KEELFS_LOCK_TOKEN. If the lock \
        cannot be renewed, the command is stopped before anybody else can get the lock, and the exit code is 5.\n\n\
        Examples:\n  keelfs lock /backup.lock --wait 0 -- ./backup\n  \
        keelfs lock /leader.lock --ttl 10s --publish \"/leader=$(hostname)\" -- ./serve"
    )]
    Lock(LockArgs),
    /// Print each change at or below a path, or run a command after changes
    #[command(
        after_help = "Each line has the index, the event, the path, and for a rename the former path, separated by tabs. The events \
        are create, write, close, attributes, rename, remove and rescan.\n\n\
        Examples:\n  keelfs watch /services --initial --json\n  keelfs watch /tls --exec 'systemctl reload nginx'"
    )]
    Watch(WatchArgs),
    /// Check versions and locks, then change several files in one step; or read several files as of one moment
    #[command(
        after_help = "The changes are made in the given order: all of them, or none. If a check fails, the exit code is 3. \
        Write \\= for a = in a path before the =.\n\n\
        Examples:\n  keelfs txn --if /tls.pem=912 --write /tls.pem=new.pem --write /tls.key=new.key\n  \
        keelfs txn --read /tls.pem=/etc/ssl/tls.pem --read /tls.key=/etc/ssl/tls.key"
    )]
    Txn(TxnArgs),
    // `keelfs lock` starts `keelfs guard` as a second process, which kills the user's command if the lock is lost.
    /// Run the command of `keelfs lock`; only that starts this
    #[command(hide = true)]
    Guard {
        /// The program and its arguments
        #[arg(last = true, required = true)]
        command: Vec<std::ffi::OsString>,
    },
    // The process of a mount starts `keelfs replay` as a child. The child repeats the changes of other mounts as system
    // calls on this mount, so that the kernel raises inotify events for them.
    /// Raise the events of a mount with the option notify; only its own process starts this
    #[command(hide = true)]
    Replay {
        /// The mount point
        dir: PathBuf,
    },
    /// List the quotas in a part of the tree, and how much of them is used
    #[command(
        after_help = "Root sets a quota on a mount: setfattr -n keelfs.quota -v '10G files=100000' DIRECTORY\n\n\
        Examples:\n  keelfs quota\n  keelfs quota /team-a --json"
    )]
    Quota(QuotaArgs),
    /// Save a directory as of one moment, while it is used; prints the last log entry in it
    #[command(
        after_help = "The archive is an ordinary one, which tar extracts too. It ends with a checksum.\n\nExamples:\n  \
        keelfs backup --to full.tar\n  keelfs backup /projects --to projects.tar.zst\n  \
        keelfs backup --since full.tar --to changes.tar\n  keelfs backup --data /mnt/old-disk/var/lib/keelfs --to rescued.tar"
    )]
    Backup(BackupArgs),
    /// Load a backup or another tar archive into a new directory, or in place of an old one
    #[command(
        after_help = "PATH gets all of the archive, not the part with that path. The restored tree becomes visible in one step, at the \
        end. A damaged archive changes nothing.\n\n\
        Examples:\n  keelfs restore full.tar\n  keelfs restore full.tar /yesterday --then changes.tar\n  \
        keelfs restore projects.tar.zst /projects --replace\n  git archive main | keelfs restore - /src"
    )]
    Restore(RestoreArgs),
    /// Check that archives are intact; needs no cluster
    #[command(after_help = "Reads each archive to its end. The exit code is 75 if one cannot be restored.\n\n\
        Examples:\n  keelfs verify full.tar\n  keelfs verify /mnt/nas/keelfs")]
    Verify(VerifyArgs),
    /// Make a backup each night: on, off, run
    #[command(subcommand)]
    Nightly(NightlyCommand),
    /// Keep the tree as it is now, and get old files back: create, schedule, list, diff, restore, delete
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// List the versions that a file has in the snapshots
    #[command(
        after_help = "Example:\n  keelfs history /app/config.toml\n  keelfs read /app/config.toml --snapshot before-upgrade"
    )]
    History(PathArgs),
    /// Have this machine's node and mounts reload their certificates; fails if they cannot use them
    #[command(after_help = "Example:\n  keelfs reload")]
    Reload(ReloadArgs),
    // The steps that keelfs's own systemd units run, for example at boot and at shutdown.
    /// Boot, mount again and shut down; only the units of the package run this
    #[command(hide = true, subcommand)]
    Systemd(SystemdCommand),
    /// Write the man pages, the shell completions and the default settings, for packages
    #[command(hide = true)]
    Generate {
        /// Created if it is missing
        dir: PathBuf,
    },
}

#[derive(Debug, Args)]
pub struct LogArgs {
    /// The node's data directory
    pub data: PathBuf,
    /// The first entry to print
    #[arg(long, value_name = "INDEX", default_value_t = 0)]
    pub from: u64,
    /// The last entry to print [default: the last one of the log]
    #[arg(long, value_name = "INDEX")]
    pub to: Option<u64>,
    /// Also print this many bytes of each entry's body, in hexadecimal
    #[arg(long, value_name = "BYTES", default_value_t = 0, value_parser = crate::cli::args::values::size)]
    pub body: u64,
}

#[derive(Debug, Args)]
pub struct LocksArgs {
    /// A directory or a file [default: all locks]
    pub path: Option<GivenPath>,
    #[command(flatten)]
    pub remote: RemoteArgs,
}

#[derive(Debug, Args)]
pub struct DoctorArgs {
    #[command(flatten)]
    pub local: LocalArgs,
    #[command(flatten)]
    pub remote: RemoteArgs,
}

#[derive(Debug, Args)]
pub struct CheckArgs {
    /// Also read and verify everything that is stored: entries, bodies, snapshots
    #[arg(long)]
    pub data: bool,
    /// Repair damaged data from the copies of the other nodes; implies --data
    #[arg(long)]
    pub repair: bool,
    #[command(flatten)]
    pub remote: RemoteArgs,
}
