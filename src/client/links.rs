//! Following symbolic links, for the subcommands that read. The nodes follow none, so no link can lead beyond the limit
//! of a key.

use super::calls::Client;
use super::error::{Error, ErrorKind, Result};
use super::path::TreePath;
use super::view::of_view;
use crate::fs::{FileKind, Refusal};
use crate::proxy::{Failure, ask};
use crate::text::printable;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

/// As in Linux.
const LINKS_MAX: usize = 40;

enum Destination {
    Inside(TreePath),
    /// The target of an absolute link, and the names after it, the last one first.
    Outside {
        target: Vec<u8>,
        left: Vec<Vec<u8>>,
    },
}

impl Client {
    /// As [`Client::real_path`]. But a link at the end that leads to no file of the tree stands for itself.
    pub(crate) async fn target_or_link(&self, path: &TreePath) -> Result<TreePath> {
        match self.real_path(path).await {
            Err(error) if error.kind() == ErrorKind::Unavailable => Err(error),
            Ok(real) if self.find(&real).await?.is_some() => Ok(real),
            _ => self.real_directory(path).await,
        }
    }

    /// Follow all links but one at the end.
    pub(crate) async fn real_directory(&self, path: &TreePath) -> Result<TreePath> {
        match path.split() {
            Some((above, name)) if !above.is_root() => Ok(self.real_path(&above).await?.join(name)),
            _ => Ok(path.clone()),
        }
    }

    /// The path without links that this one leads to. It need not exist.
    pub(crate) async fn real_path(&self, path: &TreePath) -> Result<TreePath> {
        match self.resolve(path).await {
            Ok(found) if found.kind == FileKind::Symlink => {}
            Err(Failure::Refused(Refusal::NotDirectory)) => {}
            Ok(_) | Err(Failure::Refused(_)) => return Ok(path.clone()),
            Err(failure) => return Err(failure.into()),
        }
        self.follow_from(TreePath::root(), path.as_bytes()).await
    }

    /// The same for a path that begins in this directory, and may contain `..`.
    pub(crate) async fn follow_from(&self, directory: TreePath, path: &[u8]) -> Result<TreePath> {
        match self.follow(directory, path).await? {
            Destination::Inside(real) => Ok(real),
            Destination::Outside { target, .. } => {
                Err(refused(&format!("out of the tree, to {}; make it relative", printable(&target))))
            }
        }
    }

    /// The local path with which this path goes on, if it meets an absolute link.
    pub(crate) async fn way_out(&self, path: &TreePath) -> Option<PathBuf> {
        let destination = self.follow(TreePath::root(), path.as_bytes()).await.ok()?;
        let Destination::Outside { target, left } = destination else { return None };
        Some([target].into_iter().chain(left.into_iter().rev()).map(OsString::from_vec).collect())
    }

    async fn follow(&self, directory: TreePath, path: &[u8]) -> Result<Destination> {
        let names = |path: &[u8]| path.rsplit(|byte| *byte == b'/').map(<[u8]>::to_vec).collect::<Vec<_>>();
        let (mut real, mut left, mut links) = (directory, names(path), 0..LINKS_MAX);
        while let Some(name) = left.pop() {
            let next = match &name[..] {
                b"" | b"." => continue,
                b".." => real.split().ok_or_else(|| refused("out of the tree"))?.0,
                name => real.join(name),
            };
            let target = self.on_file(&next, |found| async move {
                if found.kind == FileKind::Symlink {
                    self.ask(ask::read_link(found.ino)).await.map(Some)
                } else {
                    Ok(None)
                }
            });
            match target.await {
                Ok(Some(target)) if target.starts_with(b"/") => {
                    return Ok(Destination::Outside { target: target.into(), left });
                }
                Ok(Some(_)) if links.next().is_none() => return Err(refused("in a circle")),
                Ok(Some(target)) => left.extend(names(&target)),
                Ok(None) => real = next,
                Err(Failure::Refused(Refusal::NoSuchName)) if left.iter().all(|name| name != b"..") => real = next,
                Err(failure) => return Err(of_view(failure)),
            }
        }
        Ok(Destination::Inside(real))
    }
}

fn refused(why: &str) -> Error {
    Error::new(ErrorKind::WrongKind, format!("a symbolic link leads {why}"))
}
