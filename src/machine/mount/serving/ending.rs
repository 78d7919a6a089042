//! Waits for the end of a mount that is being served, and then unmounts it, or leaves it dead.
//!
//! If the process of a FUSE mount ends without unmounting, the mount is *dead*: the kernel still lists it, and calls on
//! it fail with `ENOTCONN`. That is intended in one case, which [`abandon`] explains.

use crate::error::{Context, Exit, ExitError, ExitResult};
use crate::mount::incidents;
use crate::mount::restarts::Findings;
use keelfs_fuse::Mount;
use keelfs_node::signals::Signals;
use keelfs_proxy::Proxy;
use parking_lot::Mutex;

/// Serve until a signal arrives, the mount ends, or `keelfs recover` replaces the cluster.
///
/// Meanwhile, tell the cluster of the *fenced* programs, whose changes the mount refuses, and of the `findings`. The
/// findings say which containers and services on the mount were restarted, and which do not work. The thread that
/// restarts them writes the findings.
pub(super) async fn serve_until_end(
    mounted: Mount,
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

/// Unmounts, and closes the session. Also fails if changes that write-behind had queued were lost.
async fn unmount(mounted: Mount, proxy: &Proxy) -> ExitResult {
    let path = mounted.path().to_owned();
    let unmounted = tokio::task::spawn_blocking(move || mounted.unmount()).await;
    proxy.close().await;
    let what = || format!("cannot unmount {}", path.display());
    // The outer error is a panic or the cancellation of the blocking task, and the inner one is that of the unmount.
    unmounted.context(what)?.context(what)?;
    match proxy.write_behind_status().lost_changes {
        0 => Ok(()),
        lost => Err(ExitError::failed(format!("the mount at {} has lost up to {lost} changes", path.display()))),
    }
}
