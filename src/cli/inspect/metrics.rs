//! `keelfs metrics`: prints the metrics of a node. It asks over the ordinary connection, so the node needs no HTTP
//! server.

use crate::cli::args::RemoteArgs;
use crate::cli::find;
use crate::cli::output::Output;
use keelfs_machine::error::{ExitError, ExitResult};

pub async fn metrics(args: RemoteArgs, output: Output) -> ExitResult {
    let remote = find::cluster(&args)?;
    let response = remote.metrics().await?;
    let metrics = response.map_err(|failure| ExitError::call("read", "the metrics of this node", &failure))?;
    output.show(&metrics, || metrics.trim_end().to_owned())
}
