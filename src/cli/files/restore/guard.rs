//! Refuses a restore that would delete more than its user can mean.
//!
//! For example, `app.tar` is a backup of `/app`. The default target is the root, so `keelfs restore app.tar --replace`
//! would delete the whole tree. That is refused, with the command that the user probably means.
//!
//! Paths that are strings here have their bytes escaped as a backup has them, as in `\xff`.

use crate::cli::args::RestoreArgs;
use keelfs_archive::Start;
use keelfs_client::TreePath;
use keelfs_client::restore::bash_word;
use keelfs_fs::Name;
use keelfs_machine::console::{for_stderr, shell_word};
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_machine::remote::Remote;
use keelfs_net::lineage;

/// The target `path` contains `old_names`. `start` describes the first archive, if that is a backup.
pub async fn check(
    remote: &Remote,
    args: &RestoreArgs,
    path: &TreePath,
    old_names: &[Name],
    start: Option<&Start>,
) -> ExitResult {
    let Some(first_old_name) = old_names.first() else { return Ok(()) };
    let refused = |why: String| Err(ExitError::failed(format!("cannot restore {path}: {why}")));

    // `path` begins at the top of the certificate's scope, but the path in a backup at the root of the whole tree.
    let whole_target = remote.whole_path(path);
    let saved = start.map(|start| saved_path(start, args));
    // If a backup of `/srv/app` is restored into `/srv`, then `subpath` is `app`, and `own_path` is `/srv/app`.
    let subpath = saved.as_ref().and_then(|saved| relative_path(saved, &whole_target));
    let own_path = subpath.map(|subpath| format!("{}/{subpath}", escaped(path).trim_end_matches('/')));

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
            for_stderr(first_old_name.as_bytes())
        ));
    }

    // The saved directory would replace one of its former ancestors.
    if let (Some(start), Some(subpath), Some(own_path)) = (start, subpath, own_path) {
        let cluster = remote.cluster().await?;
        // A cluster supersedes the one from which `keelfs recover` has made it.
        let is_of_this_cluster = cluster == start.cluster || lineage::supersedes(cluster, start.cluster);
        // A backup of another cluster counts as from here if the target has the same layout: `/srv` contains `app`.
        let first_name_of_subpath = subpath.split('/').next();
        let leads_to_saved = |name: &Name| first_name_of_subpath == Some(&name.as_bytes().escape_ascii().to_string());
        let is_from_here = is_of_this_cluster || old_names.iter().any(leads_to_saved);
        if args.path.is_none() || (is_from_here && !args.force) {
            return refused(format!(
                "this restores only {own_path}, and everything else in {path} would be deleted. To put it back: `{}`. To \
                 replace all of {path} with it, stop the programs there, and run `{} --force`",
                replacement(args, &own_path),
                replacement(args, &escaped(path))
            ));
        }
    }

    // Only a backup of the root may replace the default target. `--only` need not be considered, because it requires a
    // named target.
    if args.path.is_none() && start.is_none_or(|start| start.path != whole_target) {
        let archive = args.archive.display();
        refused(format!(
            "{archive} is no backup of the whole tree, which would be deleted; name the directory that it replaces, as in `{}`",
            replacement(args, "/DIRECTORY")
        ))
    } else {
        Ok(())
    }
}

fn relative_path<'a>(path: &'a str, ancestor: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(ancestor.trim_end_matches('/'))?.strip_prefix('/')?;
    if rest.is_empty() { None } else { Some(rest) }
}

/// The path that the restored directory had when it was saved.
pub fn saved_path(start: &Start, args: &RestoreArgs) -> String {
    match args.only.as_ref().filter(|only| !only.is_root()) {
        Some(only) => format!("{}{}", start.path.trim_end_matches('/'), escaped(only)),
        None => start.path.clone(),
    }
}

/// The command line that restores the same files with `--replace` into another target. It keeps the user's other flags,
/// but not `--force`.
fn replacement(args: &RestoreArgs, escaped_target: &str) -> String {
    let mut words = vec![format!("keelfs restore {} {}", shell_word(&args.archive), bash_word(escaped_target))];
    words.extend(args.then.iter().map(|increment| format!("--then {}", shell_word(increment))));
    words.extend(args.only.iter().map(|only| format!("--only {}", bash_word(&escaped(only)))));
    words.extend(args.schedules.then(|| "--schedules".into()));
    words.extend(args.no_expiry.then(|| "--no-expiry".into()));
    words.extend(args.delete_expiring.then(|| "--delete-expiring".into()));
    words.extend(args.dry_run.then(|| "--dry-run".into()));
    words.push("--replace".into());
    // Without the flags that select the cluster, the command could replace the files of another cluster.
    words.extend(args.remote.node.iter().map(|nodes| format!("--node {}", shell_word(nodes.to_string().as_ref()))));
    words.extend(args.remote.dir.iter().map(|dir| format!("--dir {}", shell_word(dir))));
    words.extend(args.remote.tls.iter().map(|keys| format!("--tls {}", shell_word(keys))));
    words.join(" ")
}

fn escaped(path: &TreePath) -> String {
    path.as_bytes().escape_ascii().to_string()
}
