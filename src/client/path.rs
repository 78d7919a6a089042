//! Paths in the tree. They may contain any name that a mount can have, also names that are not UTF-8.

use super::error::{Error, ErrorKind, Result};
use keelfs_base::text::printable;
use keelfs_fs::Name;
use std::ffi::OsStr;
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// A path from the root of the tree: `/` or `/a/b`, without `.`, `..` and empty components.
///
/// Two paths are equal if their names are, however they were spelled.
#[derive(Clone, Debug, Eq)]
pub struct TreePath(Vec<u8>, Spelling);

/// How the user has typed a path. Subcommands treat `dir/` and `dir/.` differently from `dir`, as cp(1) and mv(1) do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Spelling {
    /// The path ends with a slash, `.` or `..`.
    pub is_directory: bool,
    /// Its last name is `.` or `..`.
    pub ends_with_dot: bool,
    /// A local path is *indirect* if its last name is a mount point, or a symbolic link with a slash after it. If
    /// `current` is a link to `v2`, then `/srv/shared/current/` leads to `/v2` in the tree. `keelfs rm` and `keelfs mv`
    /// refuse such a path, because the user has not named `v2`.
    pub is_indirect: bool,
    /// The path begins with a colon, so it is certainly no local path.
    pub has_colon: bool,
}

impl Spelling {
    pub fn of(path: &[u8]) -> Spelling {
        let last = path.rsplit(|byte| *byte == b'/').find(|part| !part.is_empty());
        let ends_with_dot = matches!(last, Some(b"." | b".."));
        let is_directory = ends_with_dot || path.ends_with(b"/");
        Spelling { is_directory, ends_with_dot, is_indirect: false, has_colon: path.starts_with(b":") }
    }
}

impl PartialEq for TreePath {
    fn eq(&self, other: &TreePath) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl TreePath {
    /// Normalize a path: `//a/./b/` becomes `/a/b`.
    pub fn new(path: &[u8]) -> Result<TreePath> {
        let parts: Vec<&[u8]> = path.split(|byte| *byte == b'/').filter(|part| !matches!(*part, b"" | b".")).collect();
        if parts.contains(&&b".."[..]) {
            return Err(invalid("a path in the tree cannot contain '..': give the full path from the tree's root"));
        }
        if !path.starts_with(b"/") {
            return Err(invalid("a path of the tree begins with a slash, and does not contain the mount point"));
        }
        Ok(TreePath([b"/", parts.join(&b'/').as_slice()].concat(), Spelling::of(path)))
    }

    /// `typed` is what the user has typed for this path, such as the local path `/srv/shared/app/` for `/app`.
    pub fn spelled_as(self, typed: &[u8], is_indirect: bool) -> TreePath {
        let TreePath(bytes, _) = self;
        TreePath(bytes, Spelling { is_indirect, ..Spelling::of(typed) })
    }

    pub fn spelling(&self) -> Spelling {
        let TreePath(_, spelling) = self;
        *spelling
    }

    /// Parse a path, and run an operation on it. Any error then begins with `cannot ACTION PATH`.
    pub async fn with<T, F>(path: &Path, action: &str, operation: impl FnOnce(TreePath) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let given = path.as_os_str().as_bytes();
        let result = match TreePath::new(given) {
            Ok(path) => operation(path).await,
            Err(error) => Err(error),
        };
        result.map_err(|error| error.during(action, &printable(given)))
    }

    pub fn root() -> TreePath {
        TreePath(b"/".into(), Spelling::default())
    }

    pub fn is_root(&self) -> bool {
        self.as_bytes() == b"/"
    }

    /// `name` may also be a relative path, or empty.
    pub fn join(&self, name: &[u8]) -> TreePath {
        let slash: &[u8] = if self.is_root() || name.is_empty() { b"" } else { b"/" };
        TreePath([self.as_bytes(), slash, name].concat(), Spelling::default())
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The directory and the name in it; `None` for the root.
    pub fn split(&self) -> Option<(TreePath, &[u8])> {
        if self.is_root() {
            return None;
        }
        let bytes = self.as_bytes();
        let slash = bytes.iter().rposition(|byte| *byte == b'/')?;
        // The directory of `/a` keeps its slash.
        let parent = TreePath(bytes[..slash.max(1)].into(), Spelling::default());
        Some((parent, &bytes[slash + 1..]))
    }

    pub fn parent_and_name(&self) -> Result<(TreePath, Name)> {
        let (parent, name) = self.split().ok_or_else(|| invalid("it is the root directory"))?;
        Ok((parent, Name::new(name).map_err(|why| invalid(why.to_string()))?))
    }
}

fn invalid(why: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidInput, why)
}

impl AsRef<Path> for TreePath {
    fn as_ref(&self) -> &Path {
        Path::new(OsStr::from_bytes(self.as_bytes()))
    }
}

/// For messages.
impl fmt::Display for TreePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&printable(self.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_begin_at_the_root_and_stay_in_the_tree() {
        let split = |bytes| TreePath::new(bytes).unwrap().split().map(|(parent, name)| (parent.0, name.to_vec()));
        assert_eq!(TreePath::new(b"//a/./b/").unwrap().as_bytes(), b"/a/b");
        assert_eq!(split(b"/a/b"), Some((b"/a".to_vec(), b"b".to_vec())));
        assert_eq!(split(b"/\xff"), Some((b"/".to_vec(), b"\xff".to_vec())));
        assert_eq!(split(b"/"), None);
        for (given, advice) in [(&b"a"[..], "with a slash"), (b"", "with a slash"), (b"/a/../b", "'..'")] {
            let refused = TreePath::new(given).unwrap_err().to_string();
            assert!(refused.contains(advice), "{refused}");
        }
        assert!(TreePath::root().parent_and_name().unwrap_err().to_string().contains("root directory"));
    }
}
