//! The arguments of `cp`: a path in the tree begins with a colon, as in `:/projects`, and all others are on this
//! machine.
//!
//! The syntax is that of `scp HOST:PATH` and `keelfs mount NODES:/PATH`, but without the host: `--node` selects the
//! cluster, as in all subcommands. An argument that looks like `HOST:PATH` is refused instead of taken for a local
//! name.

use clap::builder::{OsStringValueParser, TypedValueParser, ValueParser, ValueParserFactory};
use keelfs_client::TreePath;
use keelfs_machine::console;
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;

/// A place that can be copied from or to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// On this machine.
    Local(PathBuf),
    /// In the cluster.
    Tree(TreePath),
}

impl Endpoint {
    /// The entry of this directory with this name.
    pub fn entry(&self, name: &[u8]) -> Endpoint {
        match self {
            Endpoint::Local(path) => Endpoint::Local(path.join(OsStr::from_bytes(name))),
            Endpoint::Tree(path) => Endpoint::Tree(path.join(name)),
        }
    }
}

/// Formats the endpoint for messages on standard error, in the syntax of the arguments.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Endpoint::Local(path) => f.write_str(&console::for_stderr(path.as_os_str().as_bytes())),
            Endpoint::Tree(path) => write!(f, ":{path}"),
        }
    }
}

/// An argument of `cp`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyPath {
    pub endpoint: Endpoint,
    /// The argument ends with a slash, or with the name `.` or `..`, so it can only be a directory.
    pub is_directory: bool,
    /// The name that the file gets if it is copied into a directory. `None` for `.`, `DIR/.`, `DIR/..` and the root:
    /// then only the entries are copied.
    pub name: Option<Vec<u8>>,
}

impl CopyPath {
    pub fn new(argument: &OsStr) -> Result<CopyPath, String> {
        let bytes = argument.as_bytes();
        let endpoint = match bytes.strip_prefix(b":") {
            Some(path) => Endpoint::Tree(TreePath::new(path).map_err(|_| {
                format!(
                    "a path in the tree begins with ':/' and contains no '..', as in :/dir/name; a local file is ./{}",
                    printable(bytes)
                )
            })?),
            None => Endpoint::Local(parse_local(bytes)?),
        };

        // The parsed paths ignore a final `/` or `/.`, so look at the end of the argument itself.
        let last_part = bytes.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        let is_directory = matches!(last_part, b"" | b"." | b"..");
        let name = match &endpoint {
            // `DIR/.` gets no name, although its parsed path ends with the name `DIR`.
            _ if last_part == b"." => None,
            // `file_name` gives `None` for the root and for `DIR/..`.
            Endpoint::Local(path) => path.file_name().map(|name| name.as_bytes().to_vec()),
            // `TreePath::split` gives `None` for the root. A path in the tree contains no `..`.
            Endpoint::Tree(path) => path.split().map(|(_parent, name)| name.to_vec()),
        };
        Ok(CopyPath { endpoint, is_directory, name })
    }
}

/// Parses a local path. A colon before the first slash is refused, because that looks like `HOST:PATH`.
fn parse_local(bytes: &[u8]) -> Result<PathBuf, String> {
    if bytes.is_empty() {
        return Err("a path cannot be empty".into());
    }
    let before_slash = bytes.split(|byte| *byte == b'/').next().unwrap_or_default();
    match before_slash.iter().position(|byte| *byte == b':') {
        Some(colon) => Err(format!(
            "for the cluster, use --node {} and the path :{}; for a local file, use ./{}",
            printable(&bytes[..colon]),
            printable(&bytes[colon + 1..]),
            printable(bytes)
        )),
        None => Ok(OsString::from_vec(bytes.to_vec()).into()),
    }
}

fn printable(bytes: &[u8]) -> String {
    console::for_stderr(bytes)
}

impl ValueParserFactory for CopyPath {
    type Parser = ValueParser;
    fn value_parser() -> ValueParser {
        ValueParser::new(OsStringValueParser::new().try_map(|path| CopyPath::new(&path)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_colon_in_front_means_the_cluster() {
        let parsed =
            |text: &str| CopyPath::new(OsStr::new(text)).map(|path| (path.endpoint.to_string(), path.is_directory));
        let name =
            |text: &str| CopyPath::new(OsStr::new(text)).unwrap().name.map(|name| String::from_utf8(name).unwrap());
        assert_eq!(parsed(":/a//b"), Ok((":/a/b".into(), false)));
        assert_eq!(parsed(":/a/"), Ok((":/a".into(), true)));
        assert_eq!(parsed("./:/a"), Ok(("./:/a".into(), false)));
        assert_eq!(parsed("/tmp/12:30"), Ok(("/tmp/12:30".into(), false)));
        for (refused, advice) in [("keel1:/a", "--node keel1 and the path :/a"), ("12:30", "./12:30"), (":a", "':/'")] {
            let why = parsed(refused).unwrap_err();
            assert!(why.contains(advice), "{why}");
        }
        assert_eq!([":/a/b", "b/", "a/../b"].map(name), [Some("b".into()), Some("b".into()), Some("b".into())]);
        assert_eq!([":/", ":/a/.", ".", "a/.", "a/..", "/"].map(name), [const { None }; 6]);
    }

    #[test]
    fn a_colon_at_the_end_of_a_name_is_part_of_that_name() {
        for (argument, name) in [("/tmp/a:", "a:"), (":/a:", "a:"), ("./d:.", "d:."), (":/d:..", "d:..")] {
            let path = CopyPath::new(OsStr::new(argument)).unwrap();
            assert!(!path.is_directory, "{argument}");
            assert_eq!(path.name.as_deref(), Some(name.as_bytes()));
        }
        assert!(CopyPath::new(OsStr::new(":")).is_err(), "the root is written :/");
    }
}
