//! `keelfs restore`: load a backup, or any other tar archive, into the tree.
//!
//! Everything is first created below a hidden directory ([`target`]). One log entry makes it visible, after the archive has proved to be
//! complete and intact. Whatever fails before, nothing has changed.
//!
//! | file | contents |
//! |---|---|
//! | `sources` | the archives, and a thread that reads each |
//! | `steps` | the commands that create one inode |
//! | `tasks`, `upload` | many of them at a time, and their order |
//! | `guard` | calls that would delete more than their user can mean |
//! | `target` | the hidden directory, and how it becomes visible |

mod guard;
mod sources;

use crate::backup::archive::Item;
use crate::backup::restore::target::{Plan, Target};
use crate::backup::restore::tasks::Failed;
use crate::backup::restore::upload::Upload;
use crate::cli::args::RestoreArgs;
use crate::cli::error::{CliResult, ExitError};
use crate::cli::output::{self, Output, Progress};
use crate::cli::remote::Remote;
use crate::client::calls::Tree;
use crate::client::path::TreePath;
use crate::node::signals::Signals;
use serde_json::json;
use sources::Source;
use std::sync::Arc;
use std::time::{Duration, Instant};

const PROGRESS_EVERY: Duration = Duration::from_millis(200);

pub async fn restore(args: RestoreArgs, output: Output) -> CliResult {
    let remote = Remote::new(&args.remote)?;
    let sources = sources::open_all(&args)?;
    let path = args.path.clone().unwrap_or_else(TreePath::root);
    let entry = sources.last().and_then(|last| Some(last.start.as_ref()?.entry));
    let tree = Arc::new(Tree::connect(&remote).await?);
    let restored = run(&remote, &tree, (&args, &path), sources).await;
    tree.close().await;
    let members = restored?;
    output.show(&path.with(json!({ "entry": entry, "members": members })), || {
        let as_of = entry.map(|entry| format!(" as of entry {entry}")).unwrap_or_default();
        format!("{} is restored{as_of}: {members} names", output::for_stdout(path.as_bytes()))
    })
}

/// Returns the number of members. The first signal ends the upload, and a second one the deletion of what was uploaded.
async fn run(
    remote: &Remote,
    tree: &Arc<Tree>,
    (args, path): (&RestoreArgs, &TreePath),
    sources: Vec<Source>,
) -> CliResult<u64> {
    let start = sources.first().and_then(|first| first.start.clone());
    let plan = Plan::new(tree, path, start.is_some(), remote.is_limited()).await?;
    guard::check(remote, args, (path, &plan.old_names), start.as_ref()).await?;
    let mut signals = Signals::listen()?;
    let target = Target::create(tree, plan, args.replace).await?;
    // An increment may delete what exceeds a limit.
    let budget = (sources.len() == 1).then(|| target.budget());
    let upload = Upload::new(target.steps(), target.ino(), target.top(), budget);
    let loaded = tokio::select! {
        loaded = load(upload, sources) => loaded,
        () = signals.next() => Err(ExitError::failed(format!("cannot restore {path}: interrupted"))),
    };
    let published = match loaded {
        Ok((members, top)) => target.publish(&top).await.map(|()| (members, top)),
        Err(error) => Err(target.refused(error)),
    };
    match published {
        Ok((members, top)) => {
            target.finish(&top, signals.next()).await;
            Ok(members)
        }
        Err(unpublished) => Err(target.abandon(unpublished, signals.next()).await),
    }
}

/// Create everything in the hidden directory, and verify the archives.
async fn load(mut upload: Upload, sources: Vec<Source>) -> CliResult<(u64, crate::backup::restore::upload::Top)> {
    let (mut members, mut bytes, mut last) = (0, 0, String::new());
    let (mut progress, mut shown) = (Progress::new(), Instant::now());
    for source in sources {
        last.clone_from(&source.name);
        let failed = |failed: Failed| failed.into_exit_error(&last);
        let mut items = source.read();
        while let Some(item) = items.next().await? {
            match &item {
                Item::Member(_, data) => {
                    (members, bytes) = (members + 1, bytes + data.as_ref().map_or(0, |data| data.len()))
                }
                Item::Data { bytes: data, .. } => bytes += data.len(),
            }
            upload.add(item).await.map_err(failed)?;
            if shown.elapsed() >= PROGRESS_EVERY {
                shown = Instant::now();
                progress.show(&format!("restoring: {members} names, {} MiB", bytes >> 20));
            }
        }
        upload.end_archive().await.map_err(failed)?;
    }
    Ok((members, upload.finish().await.map_err(|failed| failed.into_exit_error(&last))?))
}
