//! `keelfs lock`: runs a command while it holds a lock in the cluster, as flock(1) does on one machine.
//!
//! With `--publish FILE=VALUE`, the holder also creates a *published* file, which exists as long as it has the lock.

use crate::cli::access::{self, Change};
use crate::cli::args::values::duration;
use crate::cli::args::{DEFAULT_TIMEOUT, LockArgs};
use crate::cli::{paths, resolve};
use keelfs_client::{Client, Lock, LockOptions, TreePath};
use keelfs_machine::console::warn;
use keelfs_machine::error::ExitResult;
use keelfs_machine::lock::job;
use keelfs_machine::lock::supervisor::{PassedSignals, supervise};
use keelfs_machine::process::runtime::block_on;
use std::os::unix::ffi::OsStrExt;

pub fn lock(args: LockArgs) -> ExitResult {
    let code = block_on(async {
        let given = [&args.path].into_iter().chain(args.publish.iter().map(|(path, _)| path));
        let (remote, paths) = resolve::all(&args.remote, given).await?;
        let path = &paths[0];
        let published = &paths[1..];
        // Locking creates the file if it is missing, and changes nothing otherwise.
        access::check(&remote, &args.path, path, Change::Create).await?;
        // A published file is removed again with the lock.
        for ((given, _), file) in args.publish.iter().zip(published) {
            access::check(&remote, given, file, Change::Unlink).await?;
        }
        // The command may run for long, and the node that the user has named may fail.
        remote.with_all_nodes(async |tree| run(tree, &args, path, published).await).await
    })?;
    job::exit(code)
}

/// Returns the exit code of the command.
async fn run(tree: &Client, args: &LockArgs, path: &TreePath, published: &[TreePath]) -> ExitResult<i32> {
    let mut signals = PassedSignals::listen()?;
    let lock = tokio::select! {
        lock = acquire(tree, args, path, published) => lock?,
        never = warn_of_timeout(args, path) => match never {},
        // With this exit code, a shell reports the end by that signal.
        signal = signals.next() => return Ok(128 + signal.as_raw()),
    };
    supervise(&args.command, &lock, path, signals).await
}

/// In flock(1), `--timeout` limits the wait for the lock, but here `--wait` does.
async fn warn_of_timeout(args: &LockArgs, path: &TreePath) -> ! {
    // The parsed arguments do not say whether the flag was given.
    let has_timeout_flag = duration(DEFAULT_TIMEOUT) != Ok(args.remote.timeout);
    if has_timeout_flag && args.wait.is_none() {
        tokio::time::sleep(args.remote.timeout).await;
        warn(&format!(
            "still waiting for {path}: --timeout is for the cluster's answers; to limit this wait, use --wait"
        ));
    }
    std::future::pending().await
}

async fn acquire(tree: &Client, args: &LockArgs, path: &TreePath, published: &[TreePath]) -> ExitResult<Lock> {
    for file in published.iter().chain([path]) {
        paths::check_file(tree, file).await?;
    }

    let mut options = LockOptions::new().ttl(args.ttl);
    if args.shared {
        options = options.shared();
    }
    if let Some(wait) = args.wait {
        options = options.wait(wait);
    }
    let lock = tree.lock(path, options).await?;

    if !args.publish.is_empty() {
        let values = args.publish.iter().map(|(_, value)| value.as_bytes());
        lock.publish(&published.iter().zip(values).collect::<Vec<_>>()).await?;
    }
    Ok(lock)
}
