//! `keelfs ttl`, which shows or sets the time to live of a file. A time to live of 0 means that the file does not
//! expire.

use super::stat::kind;
use crate::cli::access::{self, Change};
use crate::cli::args::TtlArgs;
use crate::cli::args::values::Ttl;
use crate::cli::output::{self, Output, with_path};
use crate::cli::resolve;
use keelfs_client::{Client, Expiring, TreePath};
use keelfs_fs::FileKind;
use keelfs_machine::console::warn;
use keelfs_machine::error::ExitResult;
use serde_json::{Value, json};
use std::time::{Duration, UNIX_EPOCH};

pub async fn ttl(args: TtlArgs, output: Output) -> ExitResult {
    let (remote, path) = &resolve::path(&args.at.remote, &args.at.path).await?;
    if args.recursive {
        let target = &resolve::examined(remote, &args.at.path, path).await?;
        let all = remote.with_tree(async |client| expiring(client, path, target).await).await?;
        return output.show(&Vec::from_iter(all.iter().map(expiring_json)), || expiring_table(&all));
    }

    let set_and_read = async |client: &Client| {
        if let Some(ttl) = args.duration {
            access::check(remote, &args.at.path, path, Change::with_ttl(args.duration)).await?;
            client.set_ttl(path, Some(Duration::from_nanos(ttl.ns))).await?;
        }
        let seconds = client.ttl(path).await?.map(|left| left.as_secs());
        if let Some(warning) = Box::pin(warning_if_misleading(client, path, args.duration)).await {
            warn(&warning);
        }
        Box::pin(warn_of_snapshots(client, path, args.duration)).await;
        Ok(seconds)
    };
    let seconds = remote.with_tree(set_and_read).await?;
    let text = || seconds.map_or("none".into(), |seconds| seconds.to_string());
    output.show(&with_path(path, json!({ "ttl_seconds": seconds })), text)
}

/// The files that will expire at or below `target`. If `path` is a symbolic link to `target`, the link's own expiry is
/// included too.
async fn expiring(client: &Client, path: &TreePath, target: &TreePath) -> ExitResult<Vec<Expiring>> {
    let named_file = &client.real_directory(path).await?;
    let mut all = client.expiring_below(target).await?;
    // A link is covered only if it lies below its own target, such as `/a/up` that leads to `/a`.
    let is_covered = named_file.as_ref().starts_with(target);
    if !is_covered {
        all.extend(client.expiring_below(named_file).await?);
    }
    Ok(all)
}

/// The time to live of a directory may mislead: it says nothing about the directory's files.
async fn warning_if_misleading(client: &Client, path: &TreePath, set: Option<Ttl>) -> Option<String> {
    let is_to_expire = set.is_some_and(|ttl| ttl.ns > 0);
    match client.metadata(path).await.ok()?.kind() {
        FileKind::Directory if is_to_expire => Some(format!(
            "{path} expires only while it is empty; for the files that it gets, set its attribute keelfs.default-ttl, such \
             as '1h unchanged'"
        )),
        FileKind::Directory => {
            let Ok(Some(default)) = client.default_ttl(path).await else { return None };
            Some(format!("new files in {path} expire by its default-ttl, '{default}'; --recursive lists them"))
        }
        _ => None,
    }
}

/// Warns if the user has just given a file an expiry, `set`, but snapshots will keep the file beyond it.
pub async fn warn_of_snapshots(client: &Client, path: &TreePath, set: Option<Ttl>) {
    let is_to_expire = set.is_some_and(|ttl| ttl.ns > 0);
    let follows_links = false;
    if is_to_expire
        && let Ok(versions) = client.versions(path.as_ref(), follows_links).await
        && versions.iter().any(|version| !version.snapshots.is_empty())
    {
        warn(&format!("snapshots keep {path} after its expiry; `keelfs history` lists them"));
    }
}

fn expiring_json(file: &Expiring) -> Value {
    let object = json!({
        "kind": kind(file.kind), "ttl_seconds": file.seconds_left, "expires": time_of(file),
        "inside": file.is_inside, "waits_until_empty": file.waits_until_empty,
        "waits_until_unlocked": file.waits_until_unlocked,
    });
    with_path(&file.path, object)
}

fn expiring_table(all: &[Expiring]) -> String {
    if all.is_empty() {
        return "none".into();
    }
    output::columns(["EXPIRES", "SECONDS", "EXPIRY", "WAITS", "PATH"], all.iter().map(expiring_row).collect())
}

fn expiring_row(file: &Expiring) -> [String; 5] {
    [
        time_of(file),
        file.seconds_left.to_string(),
        if file.is_inside { "folder" } else { "own" }.into(),
        waits(file).into(),
        output::for_stdout(file.path.as_bytes()),
    ]
}

fn waits(file: &Expiring) -> &'static str {
    match file {
        Expiring { waits_until_empty: true, .. } => "until empty",
        Expiring { waits_until_unlocked: true, .. } => "until unlocked",
        _ => "-",
    }
}

/// `humantime` prints only years up to 9999, but a time to live has 64 bits of nanoseconds, and so ends within 584
/// years.
fn time_of(file: &Expiring) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(file.unix_seconds)).to_string()
}
