//! The one grammar of the paths that subcommands on the tree take.

use crate::client::TreePath;
use clap::builder::{OsStringValueParser, TypedValueParser, ValueParser, ValueParserFactory};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GivenPath {
    /// `/dir/name` or `:/dir/name`
    Tree(TreePath),
    /// A relative path, which must lead into a mount.
    Local(PathBuf),
    /// A relative path where the first slash is optional: as a path of the tree, and as it was typed.
    Either(TreePath, PathBuf),
}

impl GivenPath {
    pub fn new(text: &[u8]) -> Result<GivenPath, String> {
        match text.strip_prefix(b":").unwrap_or(text) {
            path @ [b'/', ..] => TreePath::new(path).map(GivenPath::Tree).map_err(|why| why.to_string()),
            _ if text.is_empty() => Err("the path is empty".into()),
            _ => Ok(GivenPath::Local(OsStr::from_bytes(text).into())),
        }
    }

    /// For `txn` and `lock --publish`.
    pub fn with_optional_slash(text: &[u8]) -> Result<GivenPath, String> {
        Ok(match (GivenPath::new(text)?, TreePath::new(&[b"/", text].concat())) {
            (GivenPath::Local(typed), Ok(from_root)) => GivenPath::Either(from_root, typed),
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
