//! The tokio runtime in which a subcommand runs.

use crate::machine::error::{Context, ExitResult};
use crate::telemetry::stalls;
use std::pin::{Pin, pin};
use std::time::Duration;
use tokio::runtime::Builder;

/// How long an idle thread for blocking calls is kept.
const THREAD_KEEP_ALIVE: Duration = Duration::from_secs(1);
/// tokio's own setting for the number of threads that run tasks.
const THREADS_VARIABLE: &str = "TOKIO_WORKER_THREADS";

/// Run a subcommand's future to completion.
pub fn block_on<T>(future: impl Future<Output = ExitResult<T>>) -> ExitResult<T> {
    complete(&mut Builder::new_multi_thread(), future)
}

/// Like [`block_on`], for a node or a mount, whose tasks share one thread. A change passes a dozen tasks, and with more
/// threads they spend longer on waking each other than on their work. Disks and long computations have other threads.
pub fn block_on_one_thread<T>(future: impl Future<Output = ExitResult<T>>) -> ExitResult<T> {
    let mut builder = Builder::new_multi_thread();
    if std::env::var_os(THREADS_VARIABLE).is_none() {
        builder.worker_threads(1);
    }
    complete(builder.on_thread_unpark(|| stalls::set_runs_tasks(true)), async {
        tokio::spawn(stalls::measure());
        future.await
    })
}

fn complete<T>(builder: &mut Builder, future: impl Future<Output = ExitResult<T>>) -> ExitResult<T> {
    let mut result = None;
    run(builder, pin!(async { result = Some(future.await) }))?;
    result.expect("the future has completed")
}

/// Not generic, so that the runtime's loop is compiled once and not for each subcommand.
fn run(builder: &mut Builder, future: Pin<&mut dyn Future<Output = ()>>) -> ExitResult {
    // A burst of reads starts many threads. With tokio's default of 10 s, a few calls a second would keep all of them
    // alive.
    let runtime = builder.enable_all().thread_keep_alive(THREAD_KEEP_ALIVE).build();
    let runtime = runtime.context(|| "cannot start the runtime".into())?;
    runtime.block_on(future);
    // Do not wait for a thread that is still reading from a terminal.
    runtime.shutdown_background();
    Ok(())
}
