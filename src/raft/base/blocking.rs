//! How async code waits for the disk, and for long computations.
//!
//! By default, all tasks of a node share one thread, which also sends the heartbeats. If that thread waited for the
//! disk, the followers could start an election.
//!
//! Simulations run on tokio's `CurrentThread` runtime, which real nodes never use. There, the work runs at once on the
//! calling thread, because only the seed may determine the order of events.

use super::errors::storage_error;
use keelfs_log::{Done, StorageError};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;

/// The niceness of background work. On a busy machine it gets about a tenth of a processor.
const BACKGROUND_NICE: i32 = 10;

/// Wrap an error in the type that openraft expects from our storage. The node ends if our storage returns such an error
/// to openraft.
pub fn io_error(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::other(error)
}

/// The error for data of a peer that does not fit on this node's disk.
pub fn disk_full(what: &str) -> io::Error {
    let source = io::Error::new(io::ErrorKind::StorageFull, "this node's disk is full: free space on it");
    io_error(StorageError::Io { operation: "import", file: what.into(), source })
}

pub fn is_full(error: &io::Error) -> bool {
    storage_error(error).is_some_and(StorageError::is_full)
}

/// Run a call that may wait for the disk.
pub async fn blocking<T: Send + 'static>(call: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::CurrentThread => call(),
        _ => tokio::task::spawn_blocking(call).await.unwrap_or_else(|e| Err(io::Error::other(e))),
    }
}

/// Like [`blocking`], but at low priority, for long work that no request waits for. The call gets a new thread with a
/// higher niceness, from which Linux also derives a lower IO priority.
pub async fn in_background<T: Send + 'static>(call: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return call();
    }
    let (done, result) = oneshot::channel();
    // The call is shared with the thread, so that it can be taken back if the thread cannot be started.
    let call = Arc::new(Mutex::new(Some(call)));
    let handed_over = call.clone();
    let thread = std::thread::Builder::new().name("background".into()).spawn(move || {
        let Some(call) = handed_over.lock().take() else { return };
        // On Linux this sets the priority of the calling thread only. If it fails, the work runs at normal priority.
        let _ = rustix::process::setpriority_process(None, BACKGROUND_NICE);
        let _ = done.send(call());
    });
    let taken_back = if thread.is_err() { call.lock().take() } else { None };
    match taken_back {
        Some(call) => blocking(call).await,
        None => result.await.unwrap_or_else(|_| Err(io::Error::other("background work has panicked"))),
    }
}

/// Run a computation that may take long, and may borrow the caller's data. All other tasks of the node move to another
/// thread. Only the caller's own task waits, including other branches of its `select!`.
pub fn compute<T>(call: impl FnOnce() -> T) -> T {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::CurrentThread => call(),
        _ => {
            // This thread gives the node's tasks away, so a debug build must not warn if it waits. The runtime sets the
            // flag again on each thread that wakes up to run tasks.
            keelfs_base::telemetry::stalls::set_runs_tasks(false);
            tokio::task::block_in_place(call)
        }
    }
}

/// Begin a change of the log now. The returned future resolves when the change is durable.
pub fn durable(change: impl FnOnce(Done)) -> impl Future<Output = io::Result<()>> {
    let (sender, durable) = oneshot::channel();
    change(Box::new(move |result| drop(sender.send(result))));
    async {
        match durable.await {
            Ok(result) => result.map_err(io_error),
            Err(_) => Err(io::Error::other("the log has stopped")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_during_a_computation() {
        let (beat, heard) = channel();
        let long = tokio::spawn(async move {
            tokio::spawn(async move { beat.send(()) });
            compute(|| heard.recv_timeout(Duration::from_secs(60)))
        });
        assert_eq!(long.await.unwrap(), Ok(()));
    }
}
