//! The tokio runtime in which a subcommand runs.

use crate::cli::error::{CliResult, Context};
use std::pin::{Pin, pin};
use std::time::Duration;

/// How long an idle thread for blocking calls is kept.
const THREAD_KEEP_ALIVE: Duration = Duration::from_secs(1);

/// Run a subcommand's future to completion.
pub fn block_on<T>(future: impl Future<Output = CliResult<T>>) -> CliResult<T> {
    let mut result = None;
    run(pin!(async { result = Some(future.await) }))?;
    result.expect("the future has completed")
}

/// Not generic, so that the runtime's loop is compiled once and not for each subcommand.
fn run(future: Pin<&mut dyn Future<Output = ()>>) -> CliResult {
    // A burst of reads starts many threads. With tokio's default of 10 s, a few calls a second would keep all of them
    // alive.
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().thread_keep_alive(THREAD_KEEP_ALIVE).build();
    let runtime = runtime.context(|| "cannot start the runtime".into())?;
    runtime.block_on(future);
    // Do not wait for a thread that is still reading from a terminal.
    runtime.shutdown_background();
    Ok(())
}
