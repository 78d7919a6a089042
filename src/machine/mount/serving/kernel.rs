//! Creates a mount in the kernel, and begins to serve it.

use super::cluster::MountedTree;
use crate::error::{Context, ExitError, ExitResult};
use crate::mount::dead_mounts::{self, RECORDS};
use crate::mount::overlap::MountedDirectory;
use keelfs_fuse::{Mount, MountError, MountOptions, Namespace, Unserved};
use std::os::unix::net::UnixDatagram;
use std::path::Path;

/// Returns the mount with its [claim](MountedDirectory::claim).
pub(super) async fn mount(
    dir: &Path,
    directory: MountedDirectory,
    options: MountOptions,
    namespace: Namespace,
) -> ExitResult<(Unserved, Option<UnixDatagram>)> {
    let what = || format!("cannot mount at {}", dir.display());
    let at = dir.to_owned();
    let mounted = tokio::task::spawn_blocking(move || {
        let mount = |namespace| mount_and_record(&at, options, namespace);
        directory.claim(namespace, |namespace| mount(namespace).map_err(|why| ExitError::failed(why.to_string())))
    });
    mounted.await.context(what)?.context(what)
}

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

/// `path` is the directory of the tree that the mount shows.
pub(super) async fn start_serving(unserved: Unserved, tree: &MountedTree, path: &str, dir: &Path) -> ExitResult<Mount> {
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
