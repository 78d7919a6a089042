//! Asks the kernel to forget the inodes that it has cached, but that no process uses.
//!
//! The cluster keeps an orphan as long as the kernel of any mount knows it ([`handles`](crate::files::handles)). So
//! whenever the cluster asks whether this mount still uses some orphans, the mount *prunes* them: it sends
//! `FUSE_NOTIFY_PRUNE` (since Linux 6.18).
//!
//! Each inode that the kernel knows also takes memory of this process. So above a limit, all inodes are pruned.

use crate::mounted::Mounted;
use keelfs_fs::Ino;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::time::Duration;

/// The pause after all inodes were pruned. If too many inodes are really in use, the mount would otherwise prune all
/// the time.
const PRUNE_PAUSE: Duration = Duration::from_secs(1);

enum Prune {
    Orphans(Vec<Ino>),
    All,
}

/// Pruning needs a thread of its own, because `FUSE_NOTIFY_INVAL_ENTRY` may block until the mount has served another
/// request. fuser's `notifier` sends only that notification.
pub fn start(
    mounted: Arc<Mounted>,
    notifier: fuser::Notifier,
    ended: impl Future<Output = Result<(), String>> + Send + 'static,
) -> std::io::Result<()> {
    let run = move || run(&mounted, &notifier, ended);
    std::thread::Builder::new().name("fuse-forget".into()).spawn(run).map(drop)
}

fn run(mounted: &Mounted, notifier: &fuser::Notifier, ended: impl Future<Output = Result<(), String>>) {
    let mut ended = std::pin::pin!(ended);
    loop {
        let task = mounted.runtime.block_on(async {
            tokio::select! {
                orphans = mounted.proxy.nameless() => Some(Prune::Orphans(orphans)),
                () = mounted.files.handles().wait_for_excess() => Some(Prune::All),
                _ = &mut ended => None,
            }
        });
        match task {
            Some(Prune::Orphans(orphans)) => prune_orphans(mounted, notifier, orphans),
            Some(Prune::All) => {
                mounted.kernel.notifier().prune(&mounted.files.handles().known());
                std::thread::sleep(PRUNE_PAUSE);
            }
            None => return,
        }
    }
}

/// A prune does not drop a directory in which the kernel still has a cached name, even of a file that does not exist.
/// So this first drops those names, with `FUSE_NOTIFY_INVAL_ENTRY`. Unlike a prune, that notification can cause a
/// deadlock:
///
/// 1. A program holds the kernel's lock of the directory, and waits for a reply of the mount.
/// 2. The thread that sends the notification waits in the kernel for that lock, where no signal can interrupt it.
/// 3. The mount is killed before it has replied. Now only the close of the FUSE device can end the program's request,
///    but the waiting thread keeps the device open.
///
/// Hardly any program uses a removed directory, so the mount accepts the risk there, and only there. That is why the
/// notification does not replace prunes on kernels before 6.18.
fn prune_orphans(mounted: &Mounted, notifier: &fuser::Notifier, orphans: Vec<Ino>) {
    let unopened = mounted.files.handles().not_open(orphans);
    // The kernel caches names under each node id of a directory.
    for directory in &unopened {
        for name in mounted.files.handles().take_names(*directory) {
            for node in mounted.kernel.directory_nodes().ids(*directory) {
                // An error means that the kernel has already forgotten the name.
                let _ = notifier.inval_entry(node, OsStr::from_bytes(&name));
            }
        }
    }
    mounted.kernel.notifier().prune(&unopened);
}
