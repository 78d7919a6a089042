//! The arguments of `snapshot`.

use super::given_path::GivenPath;
use super::remote::RemoteArgs;
use super::values;
use clap::{ArgGroup, Args};
use std::time::Duration;

#[derive(Debug, clap::Subcommand)]
pub enum SnapshotCommand {
    /// Take a snapshot of the whole tree; prints its log entry
    #[command(after_help = "`keelfs ls` and `keelfs read` show the old content with --snapshot NAME. With the mount \
        option snapshots=root, each directory also has it in .snapshots/NAME.\n\n\
        Example:\n  keelfs snapshot create before-upgrade")]
    Create(SnapshotArgs),
    /// List the snapshots, and what each keeps on disk and in memory
    #[command(
        after_help = "What several snapshots keep counts for the newest of them.\n\nExample:\n  keelfs snapshot list"
    )]
    List(RemoteArgs),
    /// Delete a snapshot
    #[command(after_help = "Example:\n  keelfs snapshot delete before-upgrade")]
    Delete(SnapshotArgs),
    /// List what has changed since a snapshot
    #[command(
        after_help = "Each line has the change, the path, and for a rename the former path, separated by tabs. The changes are \
        created, removed, modified and renamed.\n\nExample:\n  keelfs snapshot diff before-upgrade"
    )]
    Diff(DiffArgs),
    /// Put a file or a directory back as it is in a snapshot: in one step, and without copying data
    #[command(after_help = "Examples:\n  keelfs snapshot restore before-upgrade /app/photos --missing --dry-run\n  \
        keelfs snapshot restore before-upgrade /app --replace\n  \
        keelfs snapshot restore before-upgrade /app/config.toml --to /app/config.old")]
    Restore(SnapshotRestoreArgs),
    /// Have the cluster take snapshots regularly; prints all schedules
    #[command(after_help = "Examples:\n  keelfs snapshot schedule hourly --every 1h --keep 24\n  \
        keelfs snapshot schedule hourly --off\n  keelfs snapshot schedule")]
    Schedule(ScheduleArgs),
    /// Show or set how much memory the snapshots may take in each node
    #[command(after_help = "Example:\n  keelfs snapshot limit 4G")]
    Limit(LimitArgs),
}

#[derive(Debug, Args)]
pub struct SnapshotArgs {
    /// The name of the snapshot
    pub name: String,
    #[command(flatten)]
    pub remote: RemoteArgs,
}

#[derive(Debug, Args)]
pub struct DiffArgs {
    #[command(flatten)]
    pub snapshot: SnapshotArgs,
    /// The snapshot to compare it with [default: the live tree]
    pub other: Option<String>,
}

#[derive(Debug, Args)]
pub struct SnapshotRestoreArgs {
    #[command(flatten)]
    pub snapshot: SnapshotArgs,
    /// The path as it was then: from the root of the tree, or a relative path into a mount
    pub path: GivenPath,
    /// Restore it to this path instead
    #[arg(long, value_name = "PATH")]
    pub to: Option<GivenPath>,
    /// Delete or replace what has changed since
    #[arg(long)]
    pub replace: bool,
    /// Do so even if programs use files there, and ask nothing
    #[arg(long, requires = "replace")]
    pub force: bool,
    /// Delete the files too that the snapshot has omitted, or whose expiry in the snapshot has passed
    #[arg(long, requires = "replace")]
    pub delete_expiring: bool,
    /// Restore files without their expiries, so that expired files stay too
    #[arg(long)]
    pub no_expiry: bool,
    /// Put back only what is missing, and change nothing that exists. Journals of existing databases are left out
    #[arg(long, conflicts_with = "replace")]
    pub missing: bool,
    /// Only list what would appear, change and disappear
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").args(["every", "off"]).requires("name")))]
pub struct ScheduleArgs {
    /// The schedule to add, change or remove. Its snapshots are named NAME-DATE-TIME, in UTC
    #[arg(requires = "change")]
    pub name: Option<String>,
    /// The time between two snapshots: 15m, 1h, 1d, 1w
    #[arg(long, value_name = "DURATION", value_parser = values::duration, requires = "keep")]
    pub every: Option<Duration>,
    /// How many of its snapshots stay
    #[arg(long, value_name = "COUNT", requires = "every", conflicts_with = "off")]
    pub keep: Option<u32>,
    /// Remove the schedule; its snapshots stay
    #[arg(long)]
    pub off: bool,
    #[command(flatten)]
    pub remote: RemoteArgs,
}

#[derive(Debug, Args)]
pub struct LimitArgs {
    /// The new limit: 512M, 4G
    #[arg(value_parser = values::size)]
    pub size: Option<u64>,
    #[command(flatten)]
    pub remote: RemoteArgs,
}
