//! `keelfs member hold-format` and `release-format`: set and remove the hold, which is an extended attribute of the
//! root directory.

use crate::cli::args::RemoteArgs;
use crate::cli::find;
use crate::cli::output::Output;
use bytes::Bytes;
use keelfs_fs::syntax::FORMAT_HOLD_ATTRIBUTE;
use keelfs_fs::{Command, Ino, Refusal, XattrMode};
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_machine::remote::Remote;
use keelfs_monitor::health;
use keelfs_net::Keys;
use keelfs_proxy::Failure;
use serde_json::json;

pub(super) async fn hold(args: RemoteArgs, output: Output) -> ExitResult {
    let remote = whole_cluster(&args)?;
    let name = FORMAT_HOLD_ATTRIBUTE.into();
    let set = Command::SetXattr { ino: Ino::ROOT, name, value: Bytes::new(), mode: XattrMode::Any };
    let held = remote.with_tree(async |tree| Ok(tree.run(set).await)).await?;
    held.map_err(|why| ExitError::call("hold", "the format", &why))?;

    // Read the format only now, because it may have risen just before the hold.
    let reports = remote.reports(&remote.roster().await?).await;
    let unknown = || ExitError::failed("the hold is set, but no node has told its format: see `keelfs status`");
    let format = health::format(&reports).ok_or_else(unknown)?;
    output.show(&json!({ "format": format, "held": true }), || {
        // The format may have risen already, and then the hold has come too late for the release that the owner means.
        let releases = format!("nodes can return only to a release that knows format {format}: see docs/upgrades.md");
        format!("the format is held at {format}, until `keelfs member release-format`\n{releases}")
    })
}

pub(super) async fn release(args: RemoteArgs, output: Output) -> ExitResult {
    let remote = whole_cluster(&args)?;
    let remove = Command::RemoveXattr { ino: Ino::ROOT, name: FORMAT_HOLD_ATTRIBUTE.into() };
    let text = match remote.with_tree(async |tree| Ok(tree.run(remove).await)).await? {
        Ok(()) => "the format is no longer held: it rises as soon as all nodes support a newer one",
        Err(Failure::Refused(Refusal::NoSuchXattr)) => "the format was not held",
        Err(why) => return Err(ExitError::call("release", "the format", &why)),
    };
    output.show(&json!({ "held": false }), || text.into())
}

/// Refuses a scoped certificate. Its client may see another directory as the root, where the attribute has no effect.
fn whole_cluster(args: &RemoteArgs) -> ExitResult<Remote> {
    let remote = find::cluster(args)?;
    if remote.keys().and_then(Keys::limit).is_some() {
        return Err(ExitError::failed("a scoped certificate cannot hold or release the format: run this on a node"));
    }
    Ok(remote)
}
