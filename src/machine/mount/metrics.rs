//! Serves the metrics of a mount over HTTP, if its options give an address for that.

use crate::error::{ExitError, ExitResult};
use keelfs_fuse::{Activity, MountOptions};
use keelfs_monitor::metrics::{mount_metrics, route};
use keelfs_monitor::{Options, Server};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

pub fn options(mount: &MountOptions) -> ExitResult<Option<Options>> {
    let Some(address) = mount.metrics else { return Ok(None) };
    let options = Options { address, password: mount.metrics_password.clone(), trusted: false };
    options.check().map_err(ExitError::usage)?;
    Ok(Some(options))
}

/// The port may still belong to an earlier mount: after a lazy unmount, its process lives until the last program has
/// closed its files. The new mount must not wait for the port, so it runs this function in a separate task.
pub async fn serve(options: Options, activity: Arc<Activity>) {
    let mut reported = String::new();
    loop {
        match Server::bind(&options).await {
            Ok(server) => {
                let metrics = route(move || mount_metrics(activity.clone()));
                let never_cancelled = CancellationToken::new();
                return server.serve(metrics, never_cancelled).await;
            }
            Err(why) if why != reported => {
                tracing::warn!("{why}; trying again");
                reported = why;
            }
            Err(_) => {}
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
