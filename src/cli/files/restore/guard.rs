//! Refuses a restore that would delete more than its user can mean.

use crate::archive::Start;
use crate::backup::restore::bash_word;
use crate::cli::args::RestoreArgs;
use crate::client::TreePath;
use crate::fs::Name;
use crate::machine::console::{for_stderr, shell_word};
use crate::machine::error::{ExitError, ExitResult};
use crate::machine::remote::Remote;
use crate::net::lineage;

/// `old_names`: what the target contains now. `start`: of the first archive, if it is a backup.
pub async fn check(
    remote: &Remote,
    args: &RestoreArgs,
    (path, old_names): (&TreePath, &[Name]),
    start: Option<&Start>,
) -> ExitResult {
    let Some(first) = old_names.first() else { return Ok(()) };
    let (archive, target) = (args.archive.display(), remote.whole_path(path));
    let refused = |why: String| Err(ExitError::failed(format!("cannot restore {path}: {why}")));
    let saved = start.map(|start| saved_path(start, args));
    // From the target to the directory that was saved.
    let below = saved.as_ref().and_then(|saved| saved.strip_prefix(target.trim_end_matches('/'))?.strip_prefix('/'));
    let below = below.filter(|below| !below.is_empty());
    let own_path = below.map(|below| format!("{}/{below}", escaped(path).trim_end_matches('/')));
    if !args.replace {
        let how = match &own_path {
            Some(own_path) => format!(
                "put the backup in its own place with `{}`, which deletes what is there now",
                replacement(args, own_path)
            ),
            None => "delete the old content with --replace".into(),
        };
        return refused(format!(
            "it is not empty, it contains {}; name a new directory, or {how}",
            for_stderr(first.as_bytes())
        ));
    }
    if let (Some(start), Some(below), Some(own_path)) = (start, below, own_path) {
        let is_there = |name: &Name| below.split('/').next() == Some(&name.as_bytes().escape_ascii().to_string());
        let cluster = remote.cluster().await?;
        let is_from_here =
            cluster == start.cluster || lineage::supersedes(cluster, start.cluster) || old_names.iter().any(is_there);
        if args.path.is_none() || (is_from_here && !args.force) {
            return refused(format!(
                "this restores only {own_path}, and everything else in {path} would be deleted. To put it back: `{}`. To \
                 replace all of {path} with it, stop the programs there, and run `{} --force`",
                replacement(args, &own_path),
                replacement(args, &escaped(path))
            ));
        }
    }
    if args.path.is_none() && start.is_none_or(|start| start.path != target) {
        refused(format!(
            "{archive} is no backup of the whole tree, which would be deleted; name the directory that it replaces, as in `{}`",
            replacement(args, "/DIRECTORY")
        ))
    } else {
        Ok(())
    }
}

/// Where the restored directory was when it was saved, as in [`Start::path`].
pub fn saved_path(start: &Start, args: &RestoreArgs) -> String {
    match args.only.as_ref().filter(|only| !only.is_root()) {
        Some(only) => format!("{}{}", start.path.trim_end_matches('/'), escaped(only)),
        None => start.path.clone(),
    }
}

/// The command that restores the same files in place of another target. A dry run stays one.
fn replacement(args: &RestoreArgs, escaped_target: &str) -> String {
    let mut words = vec![format!("keelfs restore {} {}", shell_word(&args.archive), bash_word(escaped_target))];
    words.extend(args.then.iter().map(|increment| format!("--then {}", shell_word(increment))));
    words.extend(args.only.iter().map(|only| format!("--only {}", bash_word(&escaped(only)))));
    words.extend(args.schedules.then(|| "--schedules".into()));
    words.extend(args.no_expiry.then(|| "--no-expiry".into()));
    words.extend(args.dry_run.then(|| "--dry-run".into()));
    words.push("--replace".into());
    // Without these, the command could replace the files of another cluster.
    words.extend(args.remote.node.iter().map(|nodes| format!("--node {}", shell_word(nodes.to_string().as_ref()))));
    words.extend(args.remote.dir.iter().map(|dir| format!("--dir {}", shell_word(dir))));
    words.extend(args.remote.tls.iter().map(|keys| format!("--tls {}", shell_word(keys))));
    words.join(" ")
}

fn escaped(path: &TreePath) -> String {
    path.as_bytes().escape_ascii().to_string()
}
