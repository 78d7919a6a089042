//! The mounts that `keelfs remount` replaces: it checks them, unmounts them, and has them made again.
//!
//! An *original* is a mount with a process of its own. Each bind mount of its directories, whether of fstab or made by
//! hand, keeps that process alive. So all are unmounted, and all are made again.
//!
//! This command asks the node and systemd to make the new mounts, as at boot. If the command started their processes
//! itself, they would belong to the administrator's login.

use crate::console::warn;
use crate::error::{Context, Exit, ExitError, ExitResult};
use crate::host::export::TLS_OPTION;
use crate::host::fstab::{FSTAB, FstabLine};
use crate::host::manager::{self, NODE_UNIT};
use crate::host::mount_table::MountTable;
use crate::host::{self, units};
use crate::mount::metrics;
use crate::mount::next_boot;
use crate::mount::options::mount_options;
use crate::mount::points::{self, Found, Unmount};
use crate::process::children::{Daemon, Service};
use crate::process::programs;
use crate::remote::Remote;
use crate::settings::SETTINGS;
use crate::settings::local::Local;
use keelfs_base::timing::{MAJORITY_TIMEOUT_LONG, MOUNT_END_TIMEOUT};
use keelfs_fuse::table::MountInfo;
use keelfs_net::Keys;
use keelfs_node::check_keys;
use keelfs_proxy::{Failure, ask};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// A call that passes through a mount, such as one of `df`, makes it busy for a moment.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// A node reads its data before it is ready.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// How long a running node may take to mount. The node first waits for the end of the old mount's process, which is
/// usually quick. But if this command has overlooked a program that uses the old mount, that process stays alive.
const RUNNING_NODE_TIMEOUT: Duration = Duration::from_secs(30);

/// The mounts that the node's settings and fstab ask for, whether they are mounted now or not.
pub struct Mounts {
    of_node: Option<PathBuf>,
    /// The lines of fstab, with the bind mounts last.
    lines: Vec<FstabLine>,
}

/// A bind mount that has no line in fstab.
struct Bind {
    source: PathBuf,
    target: PathBuf,
    /// Such as `ro`. `None`: the flags of the source.
    flags: Option<String>,
}

impl Mounts {
    pub fn wanted() -> ExitResult<Mounts> {
        let resolved = |path: PathBuf| points::absolute(&path).unwrap_or(path);
        let lines = host::mounts::of_fstab().into_iter().map(|mut line| {
            line.target = resolved(line.target);
            line
        });
        let mounts = Mounts { of_node: host::mounts::of_node().map(resolved), lines: lines.collect() };
        if mounts.originals().next().is_none() {
            return Err(ExitError::failed(format!(
                "neither a node nor {FSTAB} mounts keelfs on this machine: repeat a mount that was made by hand with \
                 `keelfs umount` and `keelfs mount`"
            )));
        }
        Ok(mounts)
    }

    pub fn has_node(&self) -> bool {
        self.of_node.is_some()
    }

    pub fn points(&self) -> Vec<&Path> {
        self.of_node.as_deref().into_iter().chain(self.lines.iter().map(|line| line.target.as_path())).collect()
    }

    fn originals(&self) -> impl Iterator<Item = &Path> {
        let of_fstab = self.lines.iter().filter(|line| !line.is_bind()).map(|line| line.target.as_path());
        self.of_node.as_deref().into_iter().chain(of_fstab)
    }

    fn is_original(&self, entry: &MountInfo) -> bool {
        self.originals().any(|point| point == entry.path)
    }

    /// The entries of the kernel's table for these mount points, and for all other places that show the same mounts.
    /// The entry that was mounted last comes last.
    pub fn entries(&self) -> Vec<MountInfo> {
        let MountTable(mut entries) = MountTable::own();
        entries.retain(MountInfo::is_ours);
        let points = self.points();
        let at_points = entries.iter().filter(|entry| points.contains(&entry.path.as_path()));
        let devices: Vec<_> = at_points.map(|entry| entry.device).collect();
        entries.retain(|entry| devices.contains(&entry.device));
        entries
    }

    /// Fails if the unmount or a new mount would fail.
    pub async fn check(&self, local: &Local) -> ExitResult {
        self.check_nothing_is_on_top()?;
        if self.has_node() {
            check_node(local).await?;
        }
        for line in self.lines.iter().filter(|line| !line.is_bind()) {
            check_options(&keelfs_fuse::split(&line.options), FSTAB)?;
            let remote = host::mounts::cluster_of(line, |nodes| local.keys_for(nodes), MAJORITY_TIMEOUT_LONG)?;
            check_cluster(&remote, &line.export().map_err(ExitError::failed)?.path).await?;
        }
        match next_boot::overlaps(local).await.pop() {
            Some(failure) => Err(ExitError::failed(failure)),
            None => Ok(()),
        }
    }

    fn check_nothing_is_on_top(&self) -> ExitResult {
        let table = MountTable::own();
        let entries = self.entries();
        let will_be_unmounted = |entry: &MountInfo| entries.iter().any(|ours| ours.device == entry.device);
        let is_on_top =
            |entry: &&MountInfo| !will_be_unmounted(entry) && table.parent_of(entry).is_some_and(will_be_unmounted);
        let Some(other) = table.0.iter().find(is_on_top) else { return Ok(()) };
        Err(ExitError::failed(format!("another file system is mounted at {}: unmount it first", other.path.display())))
    }

    pub fn sync(&self) -> ExitResult {
        for point in self.originals() {
            let shown = point.display();
            match points::sync(point) {
                Ok(()) => {}
                // The changes are lost already, and keeping the old mount would not save them.
                Err(why) if why.raw_os_error() == Some(libc::EIO) => {
                    warn(&format!("the mount at {shown} has lost changes; its log says why"));
                }
                Err(why) => {
                    let why = format!("the mount at {shown} cannot send its last changes ({why}): see its log");
                    return Err(ExitError::new(Exit::Unavailable, why));
                }
            }
        }
        Ok(())
    }

    /// Whether the node can restart while its mount, and the programs that use the mount, keep running. That needs two
    /// things:
    ///
    /// * The mount works now. A restart waits until the node tells systemd that it is ready, which the node does only
    ///   when its mount is usable.
    /// * No running unit requires the node's unit. systemd would stop such a unit together with the node.
    pub fn can_outlast_node(&self) -> ExitResult<bool> {
        let affected = units::running_with_dependents(vec![NODE_UNIT.into()])?;
        let affects_only_node = affected.iter().all(|unit| unit.name == NODE_UNIT);
        Ok(affects_only_node && self.of_node.as_deref().is_some_and(points::is_usable))
    }

    /// Returns the failures. If an unmount fails, the remaining mounts stay, and those that are unmounted already are
    /// mounted again.
    pub fn replace(&self, has_node_restarted: bool) -> Vec<ExitError> {
        if let Err(why) = self.sync() {
            return vec![why];
        }
        let entries = self.entries();
        let binds = self.binds_by_hand(&entries);
        let mut old_processes = Daemon::all(&Service::AnyMount);
        old_processes.retain(|process| entries.iter().any(|entry| process.mount_point().as_ref() == Some(&entry.path)));

        let mut failures = Vec::new();
        failures.extend(self.unmount(&entries).err());
        wait_for_ends(&old_processes);

        failures.extend(self.mount(has_node_restarted));
        for bind in &binds {
            if is_missing(&bind.target) {
                failures.extend(bind.make().err());
            }
        }
        failures
    }

    fn binds_by_hand(&self, entries: &[MountInfo]) -> Vec<Bind> {
        let points = self.points();
        let by_hand = entries.iter().filter(|entry| !points.contains(&entry.path.as_path()));
        by_hand.filter_map(|entry| self.as_bind(entry, entries)).collect()
    }

    fn as_bind(&self, entry: &MountInfo, entries: &[MountInfo]) -> Option<Bind> {
        let original = entries.iter().find(|other| self.is_original(other) && other.device == entry.device)?;
        // `components` drops a trailing slash.
        let source = original.path.join(entry.root.strip_prefix("/").ok()?).components().collect();
        let flags = (entry.flags != original.flags).then(|| entry.flags.clone());
        Some(Bind { source, target: entry.path.clone(), flags })
    }

    /// Unmounts the bind mounts, and then the originals, each from the latest to the earliest. This does not go through
    /// systemd, which would also stop Docker, or any other container engine whose unit requires a mount.
    fn unmount(&self, entries: &[MountInfo]) -> ExitResult {
        let (originals, binds): (Vec<_>, Vec<_>) = entries.iter().rev().partition(|entry| self.is_original(entry));
        for MountInfo { path, .. } in binds.into_iter().chain(originals) {
            // A program that starts before the new mount must not write to the local disk.
            if self.lines.iter().any(|line| line.is_bind() && line.target == *path)
                && let Ok(point) = points::underneath(path)
            {
                point.close();
            }
            unmount(path)?;
        }
        Ok(())
    }

    fn mount(&self, has_node_restarted: bool) -> Vec<ExitError> {
        let mut failures = Vec::new();
        if let Some(point) = self.of_node.as_deref().filter(|point| is_missing(point)) {
            // Restart the node before anything else. Otherwise the node could mount again by itself, with its old
            // options. It soon does so if the process of the old mount has ended with an error.
            let mounted = if has_node_restarted { mount_by_running_node(point) } else { restart_node() };
            failures.extend(mounted.err());
        }
        if manager::has_systemd() {
            // systemd reads fstab, and notices the unmounts.
            failures.extend(manager::reload().err());
        }
        for line in self.lines.iter().filter(|line| is_missing(&line.target)) {
            failures.extend(mount_line(line).err());
        }
        failures
    }
}

impl Bind {
    fn make(&self) -> ExitResult {
        check_source(&self.source, &self.target)?;
        let mut command = Command::new("mount");
        command.arg("--bind").args(self.flags.iter().flat_map(|flags| ["-o", flags]));
        programs::run(command.arg(&self.source).arg(&self.target), programs::ANSWER_TIMEOUT).map(drop)
    }
}

fn is_missing(point: &Path) -> bool {
    points::found(point) != Found::Ours
}

async fn check_node(local: &Local) -> ExitResult {
    if !manager::has_node_unit() {
        let why = "systemd does not run the node: stop the programs, run `keelfs umount`, and restart the node";
        return Err(ExitError::failed(why));
    }
    let settings = local.settings_of_service().ok_or_else(|| ExitError::setup(format!("cannot read {SETTINGS}")))?;
    check_options(&keelfs_fuse::split(&settings.options.join(",")), SETTINGS)?;
    let keys = settings.tls.as_deref().map(Keys::load).transpose()?;
    check_keys(keys.as_ref())?;
    check_cluster(&host::mounts::cluster_of_node(MAJORITY_TIMEOUT_LONG)?, "/").await
}

/// `tls=` belongs to the connection, and is skipped.
fn check_options(options: &[String], file: &str) -> ExitResult {
    let of_mount: Vec<String> = options.iter().filter(|option| !option.starts_with(TLS_OPTION)).cloned().collect();
    let parsed = mount_options(&of_mount).and_then(|options| metrics::options(&options));
    parsed.map(drop).context(|| format!("cannot use the options in {file}"))
}

async fn check_cluster(remote: &Remote, directory: &str) -> ExitResult {
    let found = remote.tree().await?.ask(ask::resolve(directory.as_bytes())).await;
    found.map(drop).map_err(|why: Failure| ExitError::call("mount", format!("{directory} of the tree"), &why))
}

fn unmount(point: &Path) -> ExitResult {
    let deadline = Instant::now() + BUSY_TIMEOUT;
    // The mount may be gone already, because the kernel can propagate an earlier unmount to other mount points.
    while !is_missing(point) {
        let is_unmounted = keelfs_fuse::try_unmount(point, Unmount::Clean)
            .context(|| format!("cannot unmount {}", point.display()))?;
        if is_unmounted {
            break;
        }
        if Instant::now() >= deadline {
            return Err(ExitError::failed(format!(
                "cannot unmount {0}: it is in use, perhaps by a loop device or an export; see `fuser -vm {0}`",
                point.display()
            )));
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
    Ok(())
}

/// Waits until the processes of the unmounted mounts have ended, so that their locks are free. No process is killed,
/// because it may have changes to send.
fn wait_for_ends(processes: &[Daemon]) {
    let deadline = Instant::now() + MOUNT_END_TIMEOUT;
    // If an unmount has failed, the mount's process will not end.
    for process in processes.iter().filter(|process| process.mount_point().is_some_and(|point| is_missing(&point))) {
        let has_ended = process.wait_ended(deadline);
        if !has_ended {
            warn(&format!("process {} still serves a former mount, until its last user ends", process.pid));
        }
    }
}

pub fn restart_node() -> ExitResult {
    units::order("restart", &[NODE_UNIT.into()], MOUNT_TIMEOUT)
}

fn mount_by_running_node(point: &Path) -> ExitResult {
    let deadline = Instant::now() + RUNNING_NODE_TIMEOUT;
    let asked = manager::begin_mount_of_node();
    while !points::is_usable(point) {
        if asked.is_err() || Instant::now() >= deadline {
            return restart_node();
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
    Ok(())
}

fn mount_line(line: &FstabLine) -> ExitResult {
    if line.is_bind() {
        check_source(&line.source, &line.target)?;
    }
    if manager::has_systemd() {
        // Use `start`, because `restart` would also restart the units that require the mount.
        units::order("start", &[line.target.to_string_lossy().into()], MOUNT_TIMEOUT)?;
    } else {
        programs::run(Command::new("mount").arg(&line.target), MOUNT_TIMEOUT)?;
    }
    if is_missing(&line.target) {
        return Err(ExitError::failed(format!("{} is not mounted: see `keelfs doctor`", line.target.display())));
    }
    Ok(())
}

/// Without its source, the bind mount would show a local directory.
fn check_source(source: &Path, target: &Path) -> ExitResult {
    if source.ancestors().all(is_missing) {
        return Err(ExitError::failed(format!("cannot mount {}: its source is not mounted", target.display())));
    }
    Ok(())
}
