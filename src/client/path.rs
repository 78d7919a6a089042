//! Arguments that are paths in the tree. They may contain any name that a mount can have, also names that are not UTF-8.

use crate::cli::output;
use clap::builder::{OsStringValueParser, TypedValueParser, ValueParser, ValueParserFactory};
use serde_json::Value;
use std::ffi::OsStr;
use std::fmt;
use std::os::unix::ffi::OsStrExt;

/// A path from the root of the tree: `/` or `/a/b`, without `.`, `..` and empty components.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TreePath(Vec<u8>);

impl TreePath {
    pub fn new(path: &OsStr) -> Result<TreePath, String> {
        let path = path.as_bytes();
        let parts: Vec<&[u8]> = path.split(|byte| *byte == b'/').filter(|part| !matches!(*part, b"" | b".")).collect();
        if parts.contains(&&b".."[..]) {
            return Err("a path in the tree cannot contain '..': give the full path from the tree's root".into());
        }
        let whole = TreePath([b"/", parts.join(&b'/').as_slice()].concat());
        match path.starts_with(b"/") {
            true => Ok(whole),
            false => Err(format!("paths begin at the root of the tree, not at the mount point: use {whole}")),
        }
    }

    pub fn root() -> TreePath {
        TreePath(b"/".into())
    }

    /// The path of an entry in this directory.
    pub fn of_entry(directory: &TreePath, name: &[u8]) -> TreePath {
        let slash: &[u8] = if directory.0.ends_with(b"/") { b"" } else { b"/" };
        TreePath([&directory.0, slash, name].concat())
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The directory and the name in it; `None` for the root.
    pub fn split(&self) -> Option<(&[u8], &[u8])> {
        let slash = self.0.iter().rposition(|byte| *byte == b'/')?;
        let (parent, name) = (&self.0[..slash], &self.0[slash + 1..]);
        let parent = if parent.is_empty() { b"/" } else { parent };
        (!name.is_empty()).then_some((parent, name))
    }

    /// Add the path to a JSON object: as `path`, or in hexadecimal as `path_hex` if it is not UTF-8, which JSON requires.
    pub fn with(&self, mut object: Value) -> Value {
        match std::str::from_utf8(&self.0) {
            Ok(text) => object["path"] = text.into(),
            Err(_) => object["path_hex"] = output::hex(&self.0).into(),
        }
        object
    }
}

/// For messages on standard error.
impl fmt::Display for TreePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&output::for_stderr(&self.0))
    }
}

impl ValueParserFactory for TreePath {
    type Parser = ValueParser;
    fn value_parser() -> ValueParser {
        ValueParser::new(OsStringValueParser::new().try_map(|path| TreePath::new(&path)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn path(bytes: &[u8]) -> Result<TreePath, String> {
        TreePath::new(OsStr::from_bytes(bytes))
    }

    #[test]
    fn paths_begin_at_the_root_and_stay_in_the_tree() {
        let split = |bytes| path(bytes).unwrap().split().map(|(parent, name)| (parent.to_vec(), name.to_vec()));
        assert_eq!(path(b"//a/./b/").unwrap().as_bytes(), b"/a/b");
        assert_eq!(split(b"/a/b"), Some((b"/a".to_vec(), b"b".to_vec())));
        assert_eq!(split(b"/\xff"), Some((b"/".to_vec(), b"\xff".to_vec())));
        assert_eq!(split(b"/"), None);
        for (given, advice) in [(&b"a"[..], "use /a"), (b"./a/b", "use /a/b"), (b"", "use /"), (b"/a/../b", "'..'")] {
            let refused = path(given).unwrap_err();
            assert!(refused.contains(advice), "{refused}");
        }
    }

    #[test]
    fn every_name_can_be_printed_as_json() {
        let printed = |bytes| path(bytes).unwrap().with(json!({ "version": 7 }));
        assert_eq!(printed("/é\n".as_bytes()), json!({ "path": "/é\n", "version": 7 }));
        assert_eq!(printed(b"/a\xff"), json!({ "path_hex": "2f61ff", "version": 7 }));
    }
}
