//! The syntax of a path in the arguments of the subcommands on the tree. `cli::resolve` finds the file that it means.

use crate::client::TreePath;
use clap::builder::{OsStringValueParser, TypedValueParser, ValueParser, ValueParserFactory};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

/// A path as the user has given it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GivenPath {
    /// A path in the tree: `/dir/name` or `:/dir/name`.
    Tree(TreePath),
    /// A relative path, which must lead into a mount.
    Local(PathBuf),
    /// A relative path in an argument whose first slash is optional. `dir/name` may mean `/dir/name` in the tree, which
    /// is the first field, or the local path as it was typed, which is the second.
    Either(TreePath, PathBuf),
}

impl GivenPath {
    /// Parses an absolute path as a path in the tree, and any other as a local path. A colon may precede an absolute
    /// path, because that is how `keelfs cp` marks paths in the tree.
    pub fn new(text: &[u8]) -> Result<GivenPath, String> {
        if text.is_empty() {
            return Err("the path is empty".into());
        }
        let without_colon = text.strip_prefix(b":").unwrap_or(text);
        if without_colon.starts_with(b"/") {
            TreePath::new(without_colon).map(GivenPath::Tree).map_err(|why| why.to_string())
        } else {
            Ok(GivenPath::Local(OsStr::from_bytes(text).into()))
        }
    }

    /// Parses a path of `txn` or `lock --publish`, where a path in the tree may lack its first slash.
    pub fn with_optional_slash(text: &[u8]) -> Result<GivenPath, String> {
        let given = GivenPath::new(text)?;
        let with_slash = TreePath::new(&[b"/", text].concat());
        Ok(match (given, with_slash) {
            (GivenPath::Local(typed), Ok(from_root)) => GivenPath::Either(from_root, typed),
            // The path is absolute, or contains `..`, which only a local path may. Either way it has one meaning.
            (given, _) => given,
        })
    }
}

impl ValueParserFactory for GivenPath {
    type Parser = ValueParser;
    fn value_parser() -> ValueParser {
        ValueParser::new(OsStringValueParser::new().try_map(|path| GivenPath::new(path.as_bytes())))
    }
}
