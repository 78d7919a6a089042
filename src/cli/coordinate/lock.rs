//! `keelfs lock`

use crate::cli::args::LockArgs;
use crate::cli::{find, paths};
use crate::client::{Client, Lock, LockOptions};
use crate::machine::error::ExitResult;
use crate::machine::lock::job;
use crate::machine::lock::supervisor::{PassedSignals, supervise};
use crate::machine::process::runtime::block_on;
use std::os::unix::ffi::OsStrExt;

pub fn lock(args: LockArgs) -> ExitResult {
    let code =
        block_on(async { find::cluster(&args.remote)?.with_all_nodes(async |tree| run(tree, &args).await).await })?;
    job::exit(code)
}

/// Returns the exit code. Dropping the lock releases it.
async fn run(tree: &Client, args: &LockArgs) -> ExitResult<i32> {
    let mut signals = PassedSignals::listen()?;
    let lock = tokio::select! {
        lock = acquire(tree, args) => lock?,
        signal = signals.next() => return Ok(128 + signal.as_raw()),
    };
    supervise(&args.command, &lock, &args.path, signals).await
}

async fn acquire(tree: &Client, args: &LockArgs) -> ExitResult<Lock> {
    for path in args.publish.iter().map(|(path, _)| path).chain([&args.path]) {
        paths::check_file(tree, path).await?;
    }
    let options = LockOptions::new().ttl(args.ttl);
    let options = if args.shared { options.shared() } else { options };
    let lock = tree.lock(&args.path, args.wait.map_or(options, |wait| options.wait(wait))).await?;
    if !args.publish.is_empty() {
        lock.publish(&args.publish.iter().map(|(path, value)| (path, value.as_bytes())).collect::<Vec<_>>()).await?;
    }
    Ok(lock)
}
