//! The process that serves a mount: it waits for the cluster, mounts, and serves until it is unmounted.
//!
//! The cluster may be unreachable at first, as when all machines boot together. A mount then retries, within time
//! limits like those of NFS, and there are two orders:
//!
//! * A mount of a user or of `/etc/fstab` first waits for the cluster, and then appears in the kernel.
//! * A mount *beside a node*, which the node starts for `keelfs serve --mount`, appears
//!   [at once](MountRequest::at_once). Programs that use it wait in the kernel until the cluster responds, instead of
//!   finding a directory without a mount.
//!
//! So creating the mount in the kernel and serving it are separate steps; in between, the mount is [`Unserved`].
//!
//! The *parent* is the process that has started this one, such as the helper of mount(8), or a node. The parent may
//! wait for reports: why there is no mount yet, and finally that the mount exists. This process is in the *foreground*
//! while the parent waits, and in the *background* afterwards.

use super::dead_mounts::{self, RECORDS};
use super::guard::MountPoint;
use super::overlap::MountedDirectory;
use super::parent::Parent;
use super::restarts::{self, Findings};
use super::{incidents, metrics};
use crate::client;
use crate::fs::{FileKind, Ino};
use crate::fuse::{Mount, MountError, MountOptions, Namespace, Retry, Unserved};
use crate::machine::error::{Context, Exit, ExitError, ExitResult};
use crate::machine::host::export::Export;
use crate::machine::process::oom;
use crate::machine::remote::Remote;
use crate::net::keys::reload_on_sighup;
use crate::net::{DateError, Keys};
use crate::node::signals::Signals;
use crate::proxy::{Failure, Freshness, Proxy, ask};
use parking_lot::Mutex;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};
use uuid::Uuid;

/// The time limit of one attempt to reach the cluster. Each attempt resolves the host names of the nodes again.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before the next attempt: at first, and at most.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(500);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);
/// How long mounting is tried in the foreground and in the background. These are the values of nfs(5).
const FOREGROUND_TIMEOUT: Duration = Duration::from_secs(2 * 60);
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(10_000 * 60);
/// How long a mount may delay the boot. systemd allows 90 seconds.
const BOOT_TIMEOUT: Duration = Duration::from_secs(30);

/// What to mount, and for whom.
pub struct MountRequest<'a> {
    /// The addresses of the nodes, and the directory of the tree to mount.
    pub export: &'a Export,
    /// The certificate directory. `None`: the environment variable KEELFS_TLS decides.
    pub keys: Option<&'a Path>,
    /// The id of the cluster. `None`: any cluster that responds.
    pub cluster: Option<Uuid>,
    /// The mount namespace, as for `mount -N`.
    pub namespace: Option<&'a str>,
    /// Mount before the cluster has responded.
    pub at_once: bool,
    /// Whether the parent waits for reports.
    pub parent_waits: bool,
}

/// Mount at `dir`, and serve until a signal arrives or a user unmounts.
///
/// `point` is a handle to the local directory at `dir`, which the mount will hide. With `at_once`, that directory is
/// *closed* after the attempt to mount: it becomes inaccessible, so that programs cannot write to the local disk while
/// nothing is mounted.
pub async fn serve(
    request: &MountRequest<'_>,
    dir: &Path,
    options: MountOptions,
    point: Option<MountPoint>,
) -> ExitResult {
    oom::protect();
    let mut signals = Signals::listen()?;
    let mut parent = Parent::new(request.parent_waits);
    let namespace = Namespace::named(request.namespace).context(|| "cannot mount in another namespace".into())?;
    let what = || format!("cannot mount at {}", dir.display());
    let interrupted = || ExitError::failed(format!("{}: interrupted", what()));

    let limits = if request.at_once { WaitLimits::unlimited() } else { WaitLimits::of(&options.retry) };
    let mut retries = Retries::new(dir, limits);
    let keys = tokio::select! {
        keys = wait_for_keys(request, &mut retries, &mut parent) => keys?,
        () = signals.next() => return Err(interrupted()),
    };
    reload_on_sighup(keys.clone()).context(|| "cannot listen for SIGHUP".into())?;

    // A scoped certificate can make the mount read-only, and its paths begin at the certificate's directory.
    let scope = keys.as_ref().and_then(Keys::limit);
    let forbids_writes = scope.as_ref().is_some_and(|scope| scope.read_only);
    let options = MountOptions { read_only: options.read_only || forbids_writes, ..options };
    let scope_path = scope.map(|scope| scope.path.clone()).unwrap_or_default();
    let path_in_whole_tree = [&scope_path[..], request.export.path.as_bytes()].concat();

    // Mount and wait for the cluster, in either order.
    let cluster = Cluster { request, keys, dir, freshness: options.freshness };
    let metrics = metrics::options(&options)?;
    let restart = options.restart;
    let is_in_our_namespace = namespace.is_ours();
    let (unserved, tree) = if request.at_once {
        let mount_result = mount(dir, options, namespace).await;
        // Close the directory only now, because users can mount only on directories that they can write to.
        if let Some(point) = point {
            point.close();
        }
        let mut unserved = mount_result?;
        parent.mounted()?;
        let tree = tokio::select! {
            tree = cluster.wait_until_ready(retries, &mut parent) => tree?,
            // The mount exists and has been reported, so a signal is now a normal end, and interrupts no attempt.
            () = signals.next() => return Ok(()),
            ended = unserved.ended() => return ended.context(what),
        };
        (unserved, tree)
    } else {
        let tree = tokio::select! {
            tree = cluster.wait_until_ready(retries, &mut parent) => tree?,
            () = signals.next() => return Err(interrupted()),
        };
        (mount(dir, options, namespace).await?, tree)
    };
    let mounted = start_serving(unserved, &tree, &request.export.path, dir).await?;

    // Tell other processes what this mount shows, and warn if another mount shows the same files.
    let directory = MountedDirectory::new(tree.cluster, &path_in_whole_tree, mounted.path());
    let _announced = directory.announce();
    if let Some(overlap) = directory.warning() {
        parent.warn(overlap)?;
    }
    // With `at_once`, the parent has got this report already, and the call does nothing.
    parent.mounted()?;

    if let Some(metrics) = metrics {
        tokio::spawn(metrics::serve(metrics, mounted.activity()));
    }
    // A thread restarts the containers and services that a dead mount or a lost lock has broken.
    let findings = restarts::spawn(mounted.path(), &tree.proxy, mounted.fences(), restart, is_in_our_namespace);
    serve_until_end(mounted, tree.proxy, &findings, signals).await
}

/// Begin to answer the kernel's requests for the mount at `dir`, which shows the directory `path` of the tree.
async fn start_serving(unserved: Unserved, tree: &MountedTree, path: &str, dir: &Path) -> ExitResult<Mount> {
    let what = || format!("cannot mount at {}", dir.display());
    let proxy = tree.proxy.clone();
    let root = tree.root;
    let path = path.to_owned();
    let runtime = tokio::runtime::Handle::current();
    // This process serves no other mount, so the option `memory` may limit the whole process.
    let unserved = unserved.owning_process();
    let mounted = tokio::task::spawn_blocking(move || unserved.serve_path(proxy, (root, path.as_bytes()), runtime));
    mounted.await.context(what)?.context(what)
}

/// Create the mount in the kernel. Programs that use the mount wait until it is served.
async fn mount(dir: &Path, options: MountOptions, namespace: Namespace) -> ExitResult<Unserved> {
    let what = || format!("cannot mount at {}", dir.display());
    let at = dir.to_owned();
    let mounted = tokio::task::spawn_blocking(move || mount_and_record(&at, options, namespace));
    mounted.await.context(what)?.context(what)
}

/// Mount, and [record](dead_mounts) the mount's device in a file. If this process is killed, the next mount uses the
/// record to find the programs that still hold the dead mount.
fn mount_and_record(dir: &Path, options: MountOptions, namespace: Namespace) -> Result<Unserved, MountError> {
    // A missing record deserves a warning only if the next mount would restart these programs.
    let needs_record = options.restart && rustix::process::geteuid().is_root();
    let is_in_our_namespace = namespace.is_ours();
    let unserved = Unserved::mount(dir, options, namespace)?;
    // `record` looks the mount up in this thread's table of mounts, which lacks the mounts of other namespaces.
    let recorded = if is_in_our_namespace { dead_mounts::record(dir) } else { Ok(()) };
    if needs_record && let Err(why) = recorded {
        tracing::warn!("cannot write to {RECORDS}: {why}; if this mount is killed, its users may not be restarted");
    }
    Ok(unserved)
}

/// Serve until a signal arrives, the mount ends, or `keelfs recover` replaces the cluster. Meanwhile, tell the cluster
/// of fenced programs, and of the `findings` of the thread that restarts containers and services.
async fn serve_until_end(mounted: Mount, proxy: Proxy, findings: &Mutex<Findings>, mut signals: Signals) -> ExitResult {
    let ended = tokio::select! {
        () = signals.next() => Ok(()),
        never = incidents::follow(mounted.fences(), findings, proxy.clone()) => match never {},
        end = mounted.ended() => end.context(|| format!("the mount at {} ended", mounted.path().display())),
        () = proxy.nodes().superseded() => return Err(abandon(mounted)),
    };
    unmount(mounted, &proxy).await?;
    ended
}

/// Ends the mount after `keelfs recover` has replaced its cluster. The mount cannot move to the new cluster, which may
/// lack inodes that the kernel knows.
///
/// The mount is left dead, as if its process were killed: keelfs replaces a dead mount, and restarts its users. An
/// unmount would look like a user's decision, and nothing would mount the directory again.
fn abandon(mounted: Mount) -> ExitError {
    let message = format!(
        "the mount at {} has ended, because `keelfs recover` has replaced its cluster; a new mount uses the new cluster",
        mounted.path().display()
    );
    mounted.abandon();
    ExitError::new(Exit::Damaged, message)
}

/// Load the certificate, as soon as it is valid by this machine's clock.
async fn wait_for_keys(
    request: &MountRequest<'_>,
    retries: &mut Retries<'_>,
    parent: &mut Parent,
) -> ExitResult<Option<Keys>> {
    // `keelfs reload` sends SIGHUP, which ends a process that does not listen for it. The signal needs no further
    // handling here, because each attempt reads the files anyway.
    let _hangups = signal(SignalKind::hangup()).context(|| "cannot listen for SIGHUP".into())?;
    loop {
        match client::load_keys(request.keys) {
            Err(why) if why.date_error.is_some() => retries.report(why.into(), parent)?,
            loaded => return Ok(loaded?),
        }
        retries.pause(parent).await?;
    }
}

/// Unmounts, and closes the session. Also fails if changes that write-behind had queued were lost.
async fn unmount(mounted: Mount, proxy: &Proxy) -> ExitResult {
    let path = mounted.path().to_owned();
    let unmounted = tokio::task::spawn_blocking(move || mounted.unmount()).await;
    proxy.close().await;
    let what = || format!("cannot unmount {}", path.display());
    unmounted.context(what)?.context(what)?;
    match proxy.write_behind_status().lost_changes {
        0 => Ok(()),
        lost => Err(ExitError::failed(format!("the mount at {} has lost up to {lost} changes", path.display()))),
    }
}

/// Check that the cluster could be mounted, without mounting it.
pub async fn probe(request: &MountRequest<'_>, dir: &Path, options: &MountOptions) -> ExitResult {
    let keys = client::load_keys(request.keys)?;
    let cluster = Cluster { request, keys, dir, freshness: options.freshness };
    cluster.connect().await.map(drop).map_err(|failed| failed.why)
}

/// How long to wait for the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct WaitLimits {
    /// How long the process that started the mount waits for it.
    foreground: Duration,
    /// How long mounting is tried. `None`: for ever, and even after errors that are not temporary.
    total: Option<Duration>,
}

impl WaitLimits {
    fn unlimited() -> WaitLimits {
        WaitLimits { foreground: Duration::MAX, total: None }
    }

    /// The limits for the mount options `bg`, `fg`, `retry=` and `_netdev`.
    fn of(retry: &Retry) -> WaitLimits {
        let (foreground, total) = match retry.background {
            // `bg`: the parent does not wait for retries.
            Some(true) => (Duration::ZERO, retry.time.unwrap_or(BACKGROUND_TIMEOUT)),
            // `_netdev` alone: delay the boot briefly, and then continue in the background.
            None if retry.at_boot && retry.time.is_none() => (BOOT_TIMEOUT, BACKGROUND_TIMEOUT),
            // `fg`, or the default: the parent waits until the last attempt.
            _ => (Duration::MAX, retry.time.unwrap_or(FOREGROUND_TIMEOUT)),
        };
        WaitLimits { foreground, total: Some(total) }
    }
}

/// Why an attempt to load the certificate or to reach the cluster has failed.
struct FailedAttempt {
    why: ExitError,
    /// Set if a certificate is not valid by the clock.
    date_error: Option<DateError>,
}

impl From<client::Error> for FailedAttempt {
    fn from(error: client::Error) -> FailedAttempt {
        FailedAttempt { date_error: error.date_error, why: error.into() }
    }
}

impl From<ExitError> for FailedAttempt {
    fn from(why: ExitError) -> FailedAttempt {
        FailedAttempt { why, date_error: None }
    }
}

/// The attempts to mount so far. This decides whether another one follows, and when.
struct Retries<'a> {
    dir: &'a Path,
    limits: WaitLimits,
    started: Instant,
    /// The pause before the next attempt.
    delay: Duration,
    /// The message of the last reported failure. Empty before the first failure.
    reported: String,
}

impl Retries<'_> {
    fn new(dir: &Path, limits: WaitLimits) -> Retries<'_> {
        Retries { dir, limits, started: Instant::now(), delay: RETRY_DELAY_MIN, reported: String::new() }
    }

    /// Handles a failed attempt. Returns the error if no attempt may follow. Otherwise logs the reason and tells the
    /// parent, unless the last attempt has failed for the same reason.
    fn report(&mut self, FailedAttempt { why, date_error }: FailedAttempt, parent: &Parent) -> ExitResult {
        // A certificate may be refused for its dates only because a clock is wrong, as after a boot without a clock
        // battery. So such an error counts as temporary, with one exception. "Expired" usually means just that, unlike
        // "not valid yet", and a user at a terminal must learn of it at once. Such a user is assumed if the parent
        // waits until the last attempt, and the time limit is short.
        let is_about_clock = date_error.is_some();
        let has_expired = date_error == Some(DateError::Expired);
        let is_short_wait = self.limits.total.is_some_and(|total| total <= FOREGROUND_TIMEOUT);
        let is_user_waiting = self.limits.foreground == Duration::MAX && is_short_wait;
        let may_wait_for_clock = is_about_clock && !(is_user_waiting && has_expired);

        let is_temporary = may_wait_for_clock || why.exit == Exit::Unavailable;
        if let Some(total) = self.limits.total
            && (!is_temporary || self.started.elapsed() + self.delay > total)
        {
            return Err(why);
        }

        if self.reported != why.message {
            self.reported = why.message;
            let awaited = if is_about_clock { "the clock or a new certificate" } else { "its cluster" };
            tracing::warn!("{} waits for {awaited}: {}", self.dir.display(), self.reported);
            parent.waiting(&self.reported)?;
        }
        Ok(())
    }

    /// Wait until the next attempt is due. After the time for the foreground, the parent stops waiting.
    async fn pause(&mut self, parent: &mut Parent) -> ExitResult {
        if self.started.elapsed() >= self.limits.foreground {
            parent.stop_waiting(&self.reported)?;
        }
        tokio::time::sleep(self.delay).await;
        self.delay = (2 * self.delay).min(RETRY_DELAY_MAX);
        Ok(())
    }
}

/// The cluster to mount.
struct Cluster<'a> {
    request: &'a MountRequest<'a>,
    keys: Option<Keys>,
    dir: &'a Path,
    freshness: Freshness,
}

/// What a mount shows.
struct MountedTree {
    proxy: Proxy,
    cluster: Uuid,
    /// The mounted directory.
    root: Ino,
}

impl Cluster<'_> {
    /// Wait until the cluster responds, and return its tree and the directory to mount.
    async fn wait_until_ready(&self, mut retries: Retries<'_>, parent: &mut Parent) -> ExitResult<MountedTree> {
        loop {
            match self.connect().await {
                Ok(tree) => return Ok(tree),
                Err(why) => retries.report(why, parent)?,
            }
            // The cluster gets at least the time of one full attempt, before a mount is served without a majority.
            if retries.started.elapsed() >= ATTEMPT_TIMEOUT
                && let Some(tree) = self.without_majority().await
            {
                return Ok(tree);
            }
            retries.pause(parent).await?;
        }
    }

    /// The tree for a mount of the root beside a node, without any response of the cluster. `None` for other mounts.
    ///
    /// Such a mount is in the kernel already. While it is not served, programs wait in the kernel, where the option
    /// `timeout=` does not apply. So it should be served even without a majority. Serving needs the id of the cluster,
    /// which the node has passed as an argument, and the inode number of the mounted directory. Only for the root is
    /// that number known without a lookup.
    async fn without_majority(&self) -> Option<MountedTree> {
        if !self.request.at_once || self.request.export.path != "/" {
            return None;
        }
        let remote = self.look_up().await.ok()?;
        Some(MountedTree { proxy: self.proxy(&remote), cluster: self.request.cluster?, root: Ino::ROOT })
    }

    /// Resolves the names of the nodes.
    async fn look_up(&self) -> ExitResult<Remote> {
        let names = self.request.export.nodes.clone();
        let found = tokio::task::spawn_blocking(move || client::look_up(&names)).await;
        let found = found.context(|| format!("cannot look up {}", self.request.export.nodes))??;
        // The default id is nil, with which `Remote` accepts any cluster that responds.
        Remote::to(found, self.request.cluster.unwrap_or_default(), self.keys.clone(), ATTEMPT_TIMEOUT)
    }

    fn proxy(&self, remote: &Remote) -> Proxy {
        remote.proxy(&format!("mount {}", self.dir.display()))
    }

    /// One attempt to reach the cluster.
    async fn connect(&self) -> Result<MountedTree, FailedAttempt> {
        let remote = self.look_up().await?;
        // The addresses may lead to nodes of several clusters, of which `remote` must use only one.
        remote.choose_cluster().await?;
        // Keep to the cluster that responds now, even if another cluster responds at these addresses later.
        let remote = remote.pinned().await?;
        Ok(self.find_tree(remote).await?)
    }

    /// Finds the directory to mount. The root needs no lookup. But so far, only one node is known to respond, and the
    /// cluster may be unable to answer reads. So if another process waits to use the mount, the root is looked up too,
    /// as a test.
    async fn find_tree(&self, remote: Remote) -> ExitResult<MountedTree> {
        let Export { nodes, path } = self.request.export;
        let proxy = self.proxy(&remote);
        let cluster = remote.cluster().await?;
        // With `at_once`, the mount is in the kernel already, where programs may be waiting for it.
        let is_awaited = self.request.parent_waits || self.request.at_once;
        if path == "/" && !is_awaited {
            return Ok(MountedTree { proxy, cluster, root: Ino::ROOT });
        }

        let client = client::Client::new(proxy.clone(), ATTEMPT_TIMEOUT);
        let find = ask::resolve(path.as_bytes());
        let found = match self.freshness {
            Freshness::Linearizable | Freshness::Confirmed => client.ask(find).await,
            // The user has chosen stale reads, for which one node is enough.
            Freshness::Nearest => client.peek(find).await,
        };
        match found {
            Ok(found) if found.kind == FileKind::Directory => Ok(MountedTree { proxy, cluster, root: found.ino }),
            Ok(_) => Err(ExitError::failed(format!("{path} in the tree at {nodes} is not a directory"))),
            Err(why @ Failure::Refused(_)) => {
                Err(ExitError::call("mount", format!("{path} of the tree at {nodes}"), &why))
            }
            Err(why) => Err(ExitError::new(Exit::Unavailable, format!("the nodes at {nodes} respond, but {why}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_limits_are_those_of_nfs_and_a_boot_is_not_held_up() {
        let minutes = |minutes: u64| Duration::from_secs(60 * minutes);
        let of = |argv: &[&str]| {
            let mut options = MountOptions::default();
            options.take(argv).unwrap();
            let limits = WaitLimits::of(&options.retry);
            (limits.foreground, limits.total.unwrap())
        };
        assert_eq!(of(&[]), (Duration::MAX, minutes(2)));
        assert_eq!(of(&["retry=5"]), (Duration::MAX, minutes(5)));
        assert_eq!(of(&["bg"]), (Duration::ZERO, minutes(10_000)));
        assert_eq!(of(&["bg", "retry=1h"]), (Duration::ZERO, minutes(60)));
        assert_eq!(of(&["_netdev", "nofail"]), (BOOT_TIMEOUT, minutes(10_000)));
        assert_eq!(of(&["_netdev", "fg"]), (Duration::MAX, minutes(2)));
    }
}
