//! `keelfs lock`

use crate::cli::access::{self, Change};
use crate::cli::args::values::duration;
use crate::cli::args::{DEFAULT_TIMEOUT, LockArgs};
use crate::cli::{paths, resolve};
use crate::client::{Client, Lock, LockOptions, TreePath};
use crate::machine::console::warn;
use crate::machine::error::ExitResult;
use crate::machine::lock::job;
use crate::machine::lock::supervisor::{PassedSignals, supervise};
use crate::machine::process::runtime::block_on;
use std::convert::Infallible;
use std::os::unix::ffi::OsStrExt;

pub fn lock(args: LockArgs) -> ExitResult {
    let code = block_on(async {
        let given = [&args.path].into_iter().chain(args.publish.iter().map(|(path, _)| path));
        let (remote, paths) = resolve::all(&args.remote, given).await?;
        access::check(&remote, &args.path, &paths[0], Change::Create).await?;
        for ((given, _), path) in args.publish.iter().zip(&paths[1..]) {
            access::check(&remote, given, path, Change::Unlink).await?;
        }
        remote.with_all_nodes(async |tree| run(tree, &args, &paths[0], &paths[1..]).await).await
    })?;
    job::exit(code)
}

/// Returns the exit code. Dropping the lock releases it.
async fn run(tree: &Client, args: &LockArgs, path: &TreePath, published: &[TreePath]) -> ExitResult<i32> {
    let mut signals = PassedSignals::listen()?;
    let lock = tokio::select! {
        lock = acquire(tree, args, path, published) => lock?,
        never = warn_of_timeout(args, path) => match never {},
        signal = signals.next() => return Ok(128 + signal.as_raw()),
    };
    supervise(&args.command, &lock, path, signals).await
}

/// In flock(1), `--timeout` limits the wait for the lock.
async fn warn_of_timeout(args: &LockArgs, path: &TreePath) -> Infallible {
    if args.wait.is_none() && duration(DEFAULT_TIMEOUT) != Ok(args.remote.timeout) {
        tokio::time::sleep(args.remote.timeout).await;
        warn(&format!(
            "still waiting for {path}: --timeout is for the cluster's answers; to limit this wait, use --wait"
        ));
    }
    std::future::pending().await
}

async fn acquire(tree: &Client, args: &LockArgs, path: &TreePath, published: &[TreePath]) -> ExitResult<Lock> {
    for path in published.iter().chain([path]) {
        paths::check_file(tree, path).await?;
    }
    let options = LockOptions::new().ttl(args.ttl);
    let options = if args.shared { options.shared() } else { options };
    let lock = tree.lock(path, args.wait.map_or(options, |wait| options.wait(wait))).await?;
    if !args.publish.is_empty() {
        let values = args.publish.iter().map(|(_, value)| value.as_bytes());
        lock.publish(&published.iter().zip(values).collect::<Vec<_>>()).await?;
    }
    Ok(lock)
}
