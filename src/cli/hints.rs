//! Suggests a path in the tree to a user who has given an absolute local path.
//!
//! If the tree is mounted at `/srv/shared`, then `keelfs read /srv/shared/note` fails. The user must not conclude that
//! the file is gone, so the error ends with "did you mean /note?".

use crate::cli::args::copy_path::{CopyPath, Endpoint};
use crate::cli::args::{GivenPath, RemoteArgs, TxnItem};
use crate::cli::{find, resolve};
use clap::{ArgMatches, FromArgMatches};
use keelfs_client::TreePath;
use keelfs_machine::console::shell_word;
use keelfs_machine::mounted_path::{HINT_TIME, MountedPath};
use keelfs_machine::process::runtime::block_on;
use keelfs_machine::remote::Remote;
use std::ffi::OsString;

/// `None`: no absolute path in the arguments leads into a mount of the subcommand's cluster.
pub fn after_failure(matches: &ArgMatches) -> Option<String> {
    if let Some((_, inner)) = matches.subcommand() {
        return after_failure(inner);
    }
    let paths = absolute_paths(matches);
    if paths.is_empty() {
        return None;
    }
    // Each subcommand that takes paths in the tree also takes `RemoteArgs`.
    let mut args = RemoteArgs::from_arg_matches(matches).ok()?;
    args.timeout = args.timeout.min(HINT_TIME);

    let mut in_mounts = Vec::new();
    for path in paths {
        match MountedPath::find(path.as_ref(), args.timeout) {
            Ok(Some(mounted)) => in_mounts.push((path, mounted)),
            Ok(None) => {}
            // A mount may not answer, and each further path could wait for the whole time limit again.
            Err(_) => break,
        }
    }
    if in_mounts.is_empty() {
        return None;
    }

    let hint = block_on(async {
        let remote = find::cluster(&args)?;
        Ok(did_you_mean(&remote, &in_mounts).await)
    });
    hint.unwrap_or(None)
}

/// Each pair in `paths` is a path that the user gave, and where that path leads if it is read as a local one.
async fn did_you_mean(remote: &Remote, paths: &[(TreePath, MountedPath)]) -> Option<String> {
    let mut words = Vec::new();
    for (path, mounted) in paths {
        if let Ok(meant) = resolve::in_tree(remote, path.as_ref(), mounted).await
            && meant != *path
        {
            words.push(shell_word(meant.to_string().as_ref()));
        }
    }
    (!words.is_empty()).then(|| format!("did you mean {}?", words.join(" and ")))
}

/// The paths are found by the types of the parsed values, so that this function need not know the subcommands.
fn absolute_paths(matches: &ArgMatches) -> Vec<TreePath> {
    let mut given: Vec<GivenPath> = values(matches).collect();
    // These pairs are the values of `lock --publish FILE=VALUE`.
    given.extend(values::<(GivenPath, OsString)>(matches).map(|(path, _)| path));
    given.extend(values::<TxnItem<GivenPath>>(matches).flat_map(TxnItem::paths));
    for copied in values::<CopyPath>(matches) {
        if let Endpoint::Tree(path) = copied.endpoint {
            given.push(GivenPath::Tree(path));
        }
    }
    given.into_iter().filter_map(|path| if let GivenPath::Tree(path) = path { Some(path) } else { None }).collect()
}

fn values<T: Clone + Send + Sync + 'static>(matches: &ArgMatches) -> impl Iterator<Item = T> {
    matches.ids().filter_map(|id| matches.try_get_many::<T>(id.as_str()).ok()?).flatten().cloned()
}
