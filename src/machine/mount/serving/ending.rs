//! Waits for the end of a mount that is being served, and then unmounts it, or leaves it dead.

use crate::error::{Context, Exit, ExitError, ExitResult};
use crate::mount::incidents;
use crate::mount::restarts::Findings;
use keelfs_fuse::Mount;
use keelfs_node::signals::Signals;
use keelfs_proxy::Proxy;
use parking_lot::Mutex;
use std::os::unix::net::UnixDatagram;

pub(super) async fn serve_until_end(
    mounted: Mount,
    announcement: Option<UnixDatagram>,
    proxy: Proxy,
    findings: &Mutex<Findings>,
    mut signals: Signals,
) -> ExitResult {
    let ended = tokio::select! {
        () = signals.next() => Ok(()),
        never = incidents::follow(mounted.fences(), findings, proxy.clone()) => match never {},
        end = mounted.ended() => end.context(|| format!("the mount at {} ended", mounted.path().display())),
        () = proxy.nodes().superseded() => return Err(abandon(mounted)),
    };
    unmount(mounted, announcement, &proxy).await?;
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

/// Also fails if changes that write-behind had queued were lost.
async fn unmount(mounted: Mount, announcement: Option<UnixDatagram>, proxy: &Proxy) -> ExitResult {
    let path = mounted.path().to_owned();
    let unmounted = tokio::task::spawn_blocking(move || mounted.unmount()).await;
    // The kernel gives the device number to the next mount, and closing may take long.
    drop(announcement);
    proxy.close().await;
    let what = || format!("cannot unmount {}", path.display());
    unmounted.context(what)?.context(what)?;
    match proxy.write_behind_status().lost_changes {
        0 => Ok(()),
        lost => Err(ExitError::failed(format!("the mount at {} has lost up to {lost} changes", path.display()))),
    }
}
