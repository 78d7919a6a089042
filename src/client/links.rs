//! Follows symbolic links, for the subcommands that read.
//!
//! The nodes follow no links, because a link could lead out of the directory of a scoped certificate. So the client
//! reads each link itself. A link with an absolute target leads out of the tree, because its target is a path on a
//! machine that mounts the tree.

use super::calls::Client;
use super::error::{Error, ErrorKind, Result};
use super::path::TreePath;
use super::view::view_error;
use bytes::Bytes;
use keelfs_base::text::printable;
use keelfs_fs::{Attributes, FileKind, Refusal};
use keelfs_proxy::{Failure, ask};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

/// The most links that one path may lead through, as in Linux.
const LINKS_MAX: usize = 40;

enum Destination {
    /// To this path of the tree, which has no links.
    Inside(TreePath),
    /// Through a link with an absolute target.
    Outside {
        target: Vec<u8>,
        /// The names of the path after that link, the last one first.
        remaining: Vec<Vec<u8>>,
    },
}

impl Client {
    /// As [`Client::real_path`]. If the last name is a link that dangles or cannot be followed, the result is the path
    /// of that link instead.
    #[doc(hidden)]
    pub async fn target_or_link(&self, path: &TreePath) -> Result<TreePath> {
        match self.real_path(path).await {
            Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
            Err(_) => {}
            Ok(real) => {
                if self.find(&real).await?.is_some() {
                    return Ok(real);
                }
            }
        }
        self.real_directory(path).await
    }

    /// Follow the links in the directories of a path, but not a link at its end.
    #[doc(hidden)]
    pub async fn real_directory(&self, path: &TreePath) -> Result<TreePath> {
        match path.split() {
            Some((above, name)) if !above.is_root() => Ok(self.real_path(&above).await?.join(name)),
            _ => Ok(path.clone()),
        }
    }

    /// Follow all links in a path. The result has no links, and need not exist.
    #[doc(hidden)]
    pub async fn real_path(&self, path: &TreePath) -> Result<TreePath> {
        // Most paths have no links, and one query shows that.
        let may_have_links = match self.resolve(path).await {
            Ok(found) => found.kind == FileKind::Symlink,
            // A node also gives this refusal if a name before the last one is a link.
            Err(Failure::Refused(Refusal::NotDirectory)) => true,
            // The node has met no link before the name that it has refused, such as a missing one.
            Err(Failure::Refused(_)) => false,
            Err(failure) => return Err(failure.into()),
        };
        if !may_have_links {
            return Ok(path.clone());
        }
        self.follow_from(TreePath::root(), path.as_bytes()).await
    }

    /// As [`Client::real_path`], for a path that is relative to `directory`, and may contain `..`.
    #[doc(hidden)]
    pub async fn follow_from(&self, directory: TreePath, path: &[u8]) -> Result<TreePath> {
        match self.follow(directory, path).await? {
            Destination::Inside(real) => Ok(real),
            Destination::Outside { target, .. } => {
                Err(refused(&format!("out of the tree, to {}; make it relative", printable(&target))))
            }
        }
    }

    /// If this path leads through a link with an absolute target: the local path to which it then leads.
    #[doc(hidden)]
    pub async fn way_out(&self, path: &TreePath) -> Option<PathBuf> {
        let destination = self.follow(TreePath::root(), path.as_bytes()).await.ok()?;
        let Destination::Outside { target, remaining } = destination else { return None };
        let mut local = PathBuf::from(OsString::from_vec(target));
        local.extend(remaining.into_iter().rev().map(OsString::from_vec));
        Some(local)
    }

    async fn follow(&self, directory: TreePath, path: &[u8]) -> Result<Destination> {
        // `real` is the part that has been walked, without links.
        let mut real = directory;
        let mut remaining = names_in_reverse(path);
        let mut links = 0;
        while let Some(name) = remaining.pop() {
            let next = match &name[..] {
                b"" | b"." => continue,
                b".." => real.split().map(|(parent, _)| parent).ok_or_else(|| refused("out of the tree"))?,
                name => real.join(name),
            };
            match self.on_file(&next, |found| self.target_if_link(found)).await {
                Ok(None) => real = next,
                Ok(Some(target)) if target.starts_with(b"/") => {
                    return Ok(Destination::Outside { target: target.into(), remaining });
                }
                Ok(Some(_)) if links == LINKS_MAX => return Err(refused("in a circle")),
                Ok(Some(target)) => {
                    links += 1;
                    remaining.extend(names_in_reverse(&target));
                }
                // The path need not exist, but `..` cannot lead out of a missing directory.
                Err(Failure::Refused(Refusal::NoSuchName)) if remaining.iter().all(|name| name != b"..") => real = next,
                Err(failure) => return Err(view_error(failure)),
            }
        }
        Ok(Destination::Inside(real))
    }

    async fn target_if_link(&self, found: Attributes) -> Result<Option<Bytes>, Failure> {
        if found.kind != FileKind::Symlink {
            return Ok(None);
        }
        self.ask(ask::read_link(found.ino)).await.map(Some)
    }
}

fn names_in_reverse(path: &[u8]) -> Vec<Vec<u8>> {
    path.rsplit(|byte| *byte == b'/').map(<[u8]>::to_vec).collect()
}

fn refused(why: &str) -> Error {
    Error::new(ErrorKind::WrongKind, format!("a symbolic link leads {why}"))
}
