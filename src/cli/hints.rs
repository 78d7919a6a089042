//! An absolute path begins at the root of the tree. If it also leads into a mount, its user may have meant that file.

use crate::cli::args::copy_path::{CopyPath, Endpoint};
use crate::cli::args::{GivenPath, RemoteArgs, TxnItem};
use crate::cli::{find, resolve};
use crate::client::TreePath;
use crate::machine::console::shell_word;
use crate::machine::mounted_path::{HINT_TIME, MountedPath};
use crate::machine::process::runtime::block_on;
use crate::machine::remote::Remote;
use clap::{ArgMatches, FromArgMatches};
use std::ffi::OsString;

/// For any subcommand that has failed. Nobody should think that a file is gone, because its path was given through a
/// mount.
pub fn after_failure(matches: &ArgMatches) -> Option<String> {
    if let Some((_, inner)) = matches.subcommand() {
        return after_failure(inner);
    }
    let paths = absolute_paths(matches);
    // Each subcommand with such paths has the arguments of a cluster.
    let args = paths.first().and_then(|_| RemoteArgs::from_arg_matches(matches).ok())?;
    let args = RemoteArgs { timeout: args.timeout.min(HINT_TIME), ..args };
    let found: Vec<_> = paths.iter().map_while(|path| MountedPath::find(path.as_ref(), args.timeout).ok()).collect();
    let found: Vec<_> = paths.into_iter().zip(found).filter_map(|(path, found)| Some((path, found?))).collect();
    found.first()?;
    block_on(async { Ok(did_you_mean(&find::cluster(&args)?, &found).await) }).ok()?
}

pub async fn for_path(remote: &Remote, path: &TreePath) -> Option<String> {
    did_you_mean(remote, &[(path.clone(), MountedPath::if_known(path.as_ref())?)]).await
}

async fn did_you_mean(remote: &Remote, paths: &[(TreePath, MountedPath)]) -> Option<String> {
    let mut words = Vec::new();
    for (path, found) in paths {
        let meant = resolve::in_tree(remote, path.as_ref(), found).await.ok().filter(|meant| meant != path);
        words.extend(meant.map(|meant| shell_word(meant.to_string().as_ref())));
    }
    (!words.is_empty()).then(|| format!("did you mean {}?", words.join(" and ")))
}

fn absolute_paths(matches: &ArgMatches) -> Vec<TreePath> {
    let mut given: Vec<GivenPath> = values(matches).collect();
    given.extend(values::<(GivenPath, OsString)>(matches).map(|(path, _)| path));
    given.extend(values::<TxnItem<GivenPath>>(matches).flat_map(TxnItem::paths));
    for copied in values::<CopyPath>(matches) {
        if let Endpoint::Tree(path) = copied.endpoint {
            given.push(GivenPath::Tree(path));
        }
    }
    given.into_iter().filter_map(|path| if let GivenPath::Tree(path) = path { Some(path) } else { None }).collect()
}

/// The values of all arguments that have this type.
fn values<T: Clone + Send + Sync + 'static>(matches: &ArgMatches) -> impl Iterator<Item = T> {
    matches.ids().filter_map(|id| matches.try_get_many::<T>(id.as_str()).ok()?).flatten().cloned()
}
