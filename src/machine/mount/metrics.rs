//! Serves the metrics of a mount over HTTP, if its options give an address for that.

use crate::fuse::{Activity, MountOptions};
use crate::machine::error::{ExitError, ExitResult};
use crate::monitor::metrics::{mount_metrics, route};
use crate::monitor::{Options, Server};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Where to serve the metrics of a mount with these options. `None`: nowhere.
pub fn options(mount: &MountOptions) -> ExitResult<Option<Options>> {
    let Some(address) = mount.metrics else { return Ok(None) };
    let options = Options { address, password: mount.metrics_password.clone(), trusted: false };
    options.check().map_err(ExitError::usage)?;
    Ok(Some(options))
}

/// Serve the metrics as long as the process runs. The port may be in use: an earlier mount that was replaced lives
/// until the last program has closed its files. The files matter more than the metrics, so the mount does not wait for
/// the port, and this retries in the background.
pub async fn serve(options: Options, activity: Arc<Activity>) {
    let mut reported = String::new();
    loop {
        match Server::bind(&options).await {
            Ok(server) => {
                let metrics = route(move || mount_metrics(activity.clone()));
                return server.serve(metrics, CancellationToken::new()).await;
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
