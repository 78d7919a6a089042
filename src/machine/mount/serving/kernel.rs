//! Creates a mount in the kernel, and begins to serve it.
//!
//! These are separate steps because of `keelfs serve --mount`. That mount appears in the kernel before its cluster has
//! responded, so that programs wait for it, instead of finding a directory without a mount. Between the two steps, the
//! mount is [`Unserved`]: it exists, but nothing answers the kernel's requests.

use super::cluster::MountedTree;
use crate::error::{Context, ExitError, ExitResult};
use crate::mount::dead_mounts::{self, RECORDS};
use crate::mount::overlap::MountedDirectory;
use keelfs_fuse::{Mount, MountError, MountOptions, Namespace, Unserved};
use std::os::unix::net::UnixDatagram;
use std::path::Path;

/// Create the mount in the kernel, and return it with its [claim](MountedDirectory::claim). Programs that use the mount
/// wait until it is served.
pub(super) async fn mount(
    dir: &Path,
    directory: MountedDirectory,
    options: MountOptions,
    namespace: Namespace,
) -> ExitResult<(Unserved, Option<UnixDatagram>)> {
    let what = || format!("cannot mount at {}", dir.display());
    let at = dir.to_owned();
    // The mounts of this namespace are no danger to programs in another one.
    let directory = if namespace.is_ours() { directory } else { directory.allowing_overlaps() };
    let mount = move || mount_and_record(&at, options, namespace).map_err(|why| ExitError::failed(why.to_string()));
    let mounted = tokio::task::spawn_blocking(move || directory.claim(mount));
    // The outer error is that of the task, and the inner one is that of mounting.
    mounted.await.context(what)?.context(what)
}

/// Mount, and [record](dead_mounts) the mount's device in a file. If this process is killed, the mount is *dead*, and
/// programs that still hold it get errors. The next mount uses the record to find these programs.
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

/// Begin to answer the kernel's requests for the mount at `dir`, which shows the directory `path` of the tree.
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
