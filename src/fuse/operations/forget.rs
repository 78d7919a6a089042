//! Asks the kernel to forget unused inodes that have lost their names, or if it knows too many.
//!
//! The cluster keeps an inode without a name as long as a kernel knows it ([`handles`](crate::files::handles)),
//! and the kernel keeps cached inodes until it needs the memory. So whenever the cluster asks about such inodes, the
//! mount asks the kernel to drop them (`FUSE_NOTIFY_PRUNE`, since Linux 6.18). The kernel keeps those in use and sends
//! `forget` for the others.
//!
//! A prune does not block, but it does not drop a directory in which the kernel still has a cached name, even of a file
//! that does not exist. So these names are dropped first, with `FUSE_NOTIFY_INVAL_ENTRY`. That notification waits for
//! the lock of the directory, whose holder may be waiting for a reply of this process. If this process is killed then,
//! both hang permanently. So the notification is sent only for removed directories, which hardly any process uses, and
//! is no replacement for `FUSE_NOTIFY_PRUNE` on older kernels.
//!
//! Each inode that the kernel knows takes memory of this process too. Above a limit, all unused ones are pruned.

use crate::mounted::Mounted;
use keelfs_fs::Ino;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::time::Duration;

/// The pause after all inodes were pruned. Those that are left may be in use.
const PRUNE_PAUSE: Duration = Duration::from_secs(1);

/// Which inodes the kernel is asked to forget.
enum Prune {
    /// Those without a name about which the cluster has asked.
    Nameless(Vec<Ino>),
    /// All, because the kernel knows too many.
    All,
}

/// Start the thread that prunes inodes until the mount has `ended`. It is a thread of its own, because it may block
/// until a request has been served.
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
