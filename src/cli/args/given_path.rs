//! The syntax of a path in the arguments of the subcommands on the tree. `cli::resolve` finds the file that it means.

use clap::builder::{OsStringValueParser, TypedValueParser, ValueParser, ValueParserFactory};
use keelfs_client::TreePath;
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
            let path = TreePath::new(without_colon).map_err(|why| why.to_string())?;
            let is_indirect = false;
            Ok(GivenPath::Tree(path.spelled_as(text, is_indirect)))
        } else {
            Ok(GivenPath::Local(OsStr::from_bytes(text).into()))
        }
    }
}

impl ValueParserFactory for GivenPath {
    type Parser = ValueParser;
    fn value_parser() -> ValueParser {
        ValueParser::new(OsStringValueParser::new().try_map(|path| GivenPath::new(path.as_bytes())))
    }
}
