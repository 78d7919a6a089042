//! The process that serves a mount: it waits for the cluster, mounts, and serves until it is unmounted.
//!
//! The cluster may be unreachable at first, as when all machines boot together. Whether the mount is visible during
//! that wait depends on who has started it:
//!
//! * A mount of a user or of `/etc/fstab` first waits for the cluster, and then appears in the kernel.
//! * A mount *beside a node*, which the node starts for `keelfs serve --mount`, appears [at
//!   once](MountRequest::at_once). Programs that use it wait in the kernel until the cluster responds, instead of
//!   finding a directory without a mount.
//!
//! So creating the mount in the kernel and serving it are separate steps; in between, the mount is [`Unserved`].
//!
//! [`Unserved`]: keelfs_fuse::Unserved

mod cluster;
mod ending;
mod kernel;
mod request;
mod retries;

pub use cluster::probe;
pub use request::MountRequest;

use super::guard::MountPoint;
use super::last_session;
use super::metrics;
use super::overlap::MountedDirectory;
use super::parent::Parent;
use super::restarts;
use super::siblings;
use crate::error::{Context, ExitError, ExitResult};
use crate::process::oom;
use cluster::{Cluster, wait_for_keys};
use ending::serve_until_end;
use keelfs_fuse::{MountOptions, Namespace};
use keelfs_net::Keys;
use keelfs_net::keys::reload_on_sighup;
use keelfs_node::signals::Signals;
use kernel::{mount, start_serving};
use retries::{Retries, WaitLimits};
use std::path::Path;

/// Mounts at `dir`, and serves until a signal arrives or a user unmounts. With `at_once`, the local directory `point`
/// is closed after the attempt to mount.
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

    let scope = keys.as_ref().and_then(Keys::limit);
    let forbids_writes = scope.as_ref().is_some_and(|scope| scope.read_only);
    let options = MountOptions { read_only: options.read_only || forbids_writes, ..options };
    let scope_path = scope.map(|scope| scope.path.clone()).unwrap_or_default();
    let chosen = options.clone();
    let directory_in =
        |cluster| MountedDirectory::new(cluster, &scope_path, &request.export.path, dir).with_options(&chosen);

    let cluster = Cluster { request, keys, dir, freshness: options.freshness };
    let metrics = metrics::options(&options)?;
    let restart = options.restart;
    let is_in_our_namespace = namespace.is_ours();
    let (unserved, claim, tree) = if request.at_once {
        let mount_result = mount(dir, directory_in(request.cluster.unwrap_or_default()), options, namespace).await;
        // Close the directory only now, because users can mount only on directories that they can write to.
        if let Some(point) = point {
            point.close();
        }
        let (mut unserved, claim) = mount_result?;
        parent.mounted()?;
        let tree = tokio::select! {
            tree = cluster.wait_until_ready(retries, &mut parent) => tree?,
            // The mount exists and has been reported, so a signal is now a normal end.
            () = signals.next() => return Ok(()),
            ended = unserved.ended() => return ended.context(what),
        };
        (unserved, claim, tree)
    } else {
        let tree = tokio::select! {
            tree = cluster.wait_until_ready(retries, &mut parent) => tree?,
            () = signals.next() => return Err(interrupted()),
        };
        let (unserved, claim) = mount(dir, directory_in(tree.cluster), options, namespace).await?;
        (unserved, claim, tree)
    };
    let siblings = if is_in_our_namespace { siblings::of(directory_in(tree.cluster), &scope_path) } else { None };
    siblings::until_noticed(siblings.as_deref()).await;
    let unserved = unserved.with_siblings(siblings);
    let device = unserved.device();
    let mounted = start_serving(unserved, &tree, &request.export.path, dir).await?;
    let announcement = device.and_then(|device| directory_in(tree.cluster).announce(device));
    drop(claim);
    // With `at_once`, the parent has got this report already, and the call does nothing.
    parent.mounted()?;

    tokio::spawn(last_session::keep_recording(tree.proxy.clone(), tree.cluster));
    if let Some(metrics) = metrics {
        tokio::spawn(metrics::serve(metrics, mounted.activity()));
    }
    let findings = restarts::spawn(mounted.path(), &tree.proxy, mounted.fences(), restart, is_in_our_namespace);
    serve_until_end(mounted, announcement, tree.proxy, &findings, signals).await
}
