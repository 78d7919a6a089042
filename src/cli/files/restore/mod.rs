//! `keelfs restore`: load a backup, or any other tar archive, into the tree.
//!
//! [`crate::backup::restore`] does the work. [`sources`] opens and reads the archives, and [`guard`] refuses calls that
//! would delete more than their user can mean.

mod guard;
mod sources;

use crate::archive::Item;
use crate::backup::restore::{Failed, Observer, Plan, Staging, Top, Upload};
use crate::cli::args::RestoreArgs;
use crate::cli::error::CliResult;
use crate::cli::output::{self, Output, Progress};
use crate::cli::remote::Remote;
use crate::client::TreePath;
use crate::client::{Client, Error, Existing};
use crate::node::signals::Signals;
use serde_json::json;
use sources::Source;

pub const RESTART: &str = "restart the programs that have replaced files open: they still use the old ones, and what they write there is lost";

pub async fn restore(args: RestoreArgs, output: Output) -> CliResult {
    let remote = Remote::new(&args.remote)?;
    let sources = sources::open_all(&args)?;
    let path = args.path.clone().unwrap_or_else(TreePath::root);
    let entry = sources.last().and_then(|last| Some(last.start.as_ref()?.entry));
    let members = remote.with_tree(async |tree| run(&remote, tree, (&args, &path), sources).await).await?;
    output.show(&output::with_path(&path, json!({ "entry": entry, "members": members })), || {
        let as_of = entry.map(|entry| format!(" as of entry {entry}")).unwrap_or_default();
        format!("{} is restored{as_of}: {members} names", output::for_stdout(path.as_bytes()))
    })
}

/// Returns the number of members.
async fn run(
    remote: &Remote,
    tree: &Client,
    (args, path): (&RestoreArgs, &TreePath),
    sources: Vec<Source>,
) -> CliResult<u64> {
    let start = sources.first().and_then(|first| first.start.clone());
    let plan = Plan::new(tree, path, start.is_some()).await?;
    guard::check(remote, args, (path, &plan.old_names), start.as_ref()).await?;
    let mut signals = Signals::listen()?;
    let replaces = !plan.old_names.is_empty();
    let staging = Staging::create(tree, plan, Existing::of(args.replace, false), output::warn).await?;
    let members = Box::pin(staging.complete(load(staging.upload(sources.len() == 1), sources), &mut signals)).await?;
    if replaces {
        output::warn(RESTART);
    }
    Ok(members)
}

impl Observer for Signals {
    async fn interrupted(&mut self) {
        self.next().await;
    }

    fn warn(text: &str) {
        output::warn(text);
    }
}

/// Create everything in the hidden directory, and verify the archives.
async fn load(mut upload: Upload, sources: Vec<Source>) -> Result<(u64, Top), Error> {
    let (mut members, mut bytes, mut last) = (0, 0, String::new());
    let mut progress = Progress::new();
    for source in sources {
        last.clone_from(&source.name);
        let failed = |failed: Failed| failed.in_archive(&last);
        let mut items = source.read();
        while let Some(item) = items.next().await? {
            match &item {
                Item::Member(_, data) => {
                    (members, bytes) = (members + 1, bytes + data.as_ref().map_or(0, |data| data.len()))
                }
                Item::Data { bytes: data, .. } => bytes += data.len(),
            }
            upload.add(item).await.map_err(failed)?;
            progress.count("restoring", members, bytes as u64);
        }
        upload.end_archive().await.map_err(failed)?;
    }
    Ok((members, upload.finish().await.map_err(|failed| failed.in_archive(&last))?))
}
