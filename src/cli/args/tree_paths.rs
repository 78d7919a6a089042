//! Finds the paths of the tree in the arguments of any subcommand, so that none needs a hint of its own.

use super::coordinate::TxnItem;
use super::copy_path::{CopyPath, Endpoint};
use crate::client::TreePath;
use crate::machine::host::export::Export;
use clap::ArgMatches;
use std::ffi::OsString;

pub fn tree_paths(matches: &ArgMatches) -> Vec<TreePath> {
    let mut paths = matches.subcommand().map(|(_, inner)| tree_paths(inner)).unwrap_or_default();
    paths.extend(values::<TreePath>(matches));
    paths.extend(values::<(TreePath, OsString)>(matches).map(|(path, _)| path));
    paths.extend(values::<Export>(matches).filter_map(|export| TreePath::new(export.path.as_bytes()).ok()));
    for copied in values::<CopyPath>(matches) {
        if let Endpoint::Tree(path) = copied.endpoint {
            paths.push(path);
        }
    }
    for item in values::<TxnItem>(matches) {
        match item {
            TxnItem::Rename(from, to) => paths.extend([from, to]),
            TxnItem::IfVersion(path, _)
            | TxnItem::IfToken(path, _)
            | TxnItem::Write(path, _)
            | TxnItem::Remove(path)
            | TxnItem::Read(path, _) => paths.push(path),
        }
    }
    paths
}

/// The values of all arguments that have this type.
fn values<T: Clone + Send + Sync + 'static>(matches: &ArgMatches) -> impl Iterator<Item = T> {
    matches.ids().filter_map(|id| matches.try_get_many::<T>(id.as_str()).ok()?).flatten().cloned()
}
