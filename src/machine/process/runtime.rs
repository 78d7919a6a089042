//! The tokio runtime in which a subcommand runs.

use crate::error::{Context, ExitResult};
use keelfs_base::telemetry::stalls;
use std::pin::{Pin, pin};
use std::time::Duration;
use tokio::runtime::Builder;

const THREAD_KEEP_ALIVE: Duration = Duration::from_secs(1);
const THREADS_VARIABLE: &str = "TOKIO_WORKER_THREADS";

pub fn block_on<T>(future: impl Future<Output = ExitResult<T>>) -> ExitResult<T> {
    complete(&mut Builder::new_multi_thread(), future)
}

/// For a node or a mount. A change passes through a dozen tasks, which on several threads would spend longer on waking
/// each other than on their work. Disk I/O and long computations still run on other threads.
pub fn block_on_one_thread<T>(future: impl Future<Output = ExitResult<T>>) -> ExitResult<T> {
    // Nodes and mounts return free pages to the system, and the kernel would fill these gaps again to make huge pages.
    // If the call is forbidden, the process only needs more memory.
    let _ = rustix::thread::disable_transparent_huge_pages(true);

    // Even one thread needs the multi-threaded runtime, because the other kind does not support `block_in_place`.
    let mut builder = Builder::new_multi_thread();
    if std::env::var_os(THREADS_VARIABLE).is_none() {
        builder.worker_threads(1);
    }

    // `stalls` recognises the shared thread by a thread-local flag. It is not always the same thread, because
    // `block_in_place` hands the tasks to another one. So each thread sets its flag when it wakes up to run tasks.
    builder.on_thread_unpark(|| stalls::set_runs_tasks(true));
    complete(&mut builder, async {
        tokio::spawn(stalls::measure());
        future.await
    })
}

fn complete<T>(builder: &mut Builder, future: impl Future<Output = ExitResult<T>>) -> ExitResult<T> {
    let mut result = None;
    run(builder, pin!(async { result = Some(future.await) }))?;
    result.expect("the future has completed")
}

/// This is not generic, so that the runtime's loop is compiled once and not for each subcommand.
fn run(builder: &mut Builder, future: Pin<&mut dyn Future<Output = ()>>) -> ExitResult {
    // A burst of disk reads starts many threads for blocking calls, which then take later calls in turn. With tokio's
    // default keep-alive time of 10 s, five calls a second would keep 50 threads alive.
    let runtime = builder.enable_all().thread_keep_alive(THREAD_KEEP_ALIVE).build();
    let runtime = runtime.context(|| "cannot start the runtime".into())?;
    runtime.block_on(future);
    // Do not wait for a thread that is still reading from a terminal.
    runtime.shutdown_background();
    Ok(())
}
