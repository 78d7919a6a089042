//! Asks the kernel to forget the inodes that it has cached, but that no process uses.
//!
//! The cluster keeps an orphan, an inode without a name, as long as the kernel of any mount knows it
//! ([`handles`](crate::files::handles)). But the kernel keeps cached inodes until it needs the memory. So whenever the
//! cluster asks whether this mount still uses some orphans, the mount *prunes* them: it sends `FUSE_NOTIFY_PRUNE`
//! (since Linux 6.18). The kernel keeps the inodes that are in use, and sends `forget` for the others.
//!
//! Each inode that the kernel knows also takes memory of this process. So above a limit, all inodes are pruned.
//!
//! A prune does not drop a directory in which the kernel still has a cached name, even of a file that does not exist.
//! So the names in a removed directory are dropped first, with `FUSE_NOTIFY_INVAL_ENTRY`. Unlike a prune, that
//! notification can block: it waits for the lock of the directory, whose holder may be waiting for a reply of this
//! process. If this process is killed then, both hang permanently. That risk is small for a removed directory, which
//! hardly any process uses. It is too large for using the notification in place of a prune on older kernels.

use crate::mounted::Mounted;
use keelfs_fs::Ino;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::time::Duration;

/// The pause after all inodes were pruned. If too many inodes are really in use, the prune does not help, and each new
/// inode asks for another one. Without the pause, the mount would then prune all the time.
const PRUNE_PAUSE: Duration = Duration::from_secs(1);

/// Which inodes the kernel is asked to forget.
enum Prune {
    /// The orphans, or *nameless* inodes, about which the cluster has asked.
    Nameless(Vec<Ino>),
    /// All, because the kernel knows too many.
    All,
}

/// Start the thread that prunes inodes until the mount has `ended`. This needs a thread of its own, because
/// `FUSE_NOTIFY_INVAL_ENTRY` may block until the mount has served another request.
///
/// `notifier` is fuser's, and sends only that notification. Prunes are sent by the mount's own notifier.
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
                nameless = mounted.proxy.nameless() => Some(Prune::Nameless(nameless)),
                () = mounted.files.handles().wait_for_excess() => Some(Prune::All),
                _ = &mut ended => None,
            }
        });
        match task {
            Some(Prune::Nameless(inodes)) => prune_nameless(mounted, notifier, inodes),
            Some(Prune::All) => {
                mounted.kernel.notifier().prune(&mounted.files.handles().known());
                std::thread::sleep(PRUNE_PAUSE);
            }
            None => return,
        }
    }
}

fn prune_nameless(mounted: &Mounted, notifier: &fuser::Notifier, nameless: Vec<Ino>) {
    let unopened = mounted.files.handles().not_open(nameless);
    // Only the directories among these inodes have recorded names. The kernel may know a directory by several node ids.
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
