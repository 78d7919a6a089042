//! Where a backup is written: to standard output, into a pipe or a tape, or to a file that appears when it is complete.
//!
//! For example, `--to all.tar` writes `all.tar.part`, and renames it at the end. A failed backup leaves an earlier
//! `all.tar` as it was. A lock on `all.tar.part` keeps a second backup from writing to the same name.

use crate::console::make_private;
use crate::error::{Context, ExitError, ExitResult};
use rustix::fs::{FlockOperation, flock, fstat};
use std::fs::{self, File, Metadata};
use std::io::{ErrorKind, IsTerminal, Write, stdout};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Only its owner may read an archive, because it contains the files of all users.
const PRIVATE: u32 = 0o600;

pub enum ArchiveTarget {
    StandardOutput,
    /// A pipe, or a device such as a tape.
    Stream(File),
    File(UnfinishedFile),
}

/// A file under a temporary name. It is deleted unless it is kept.
pub struct UnfinishedFile {
    file: File,
    temporary: PathBuf,
    /// The name that the complete file gets.
    path: PathBuf,
    /// `temporary` must not be deleted: the archive has its final name, or another backup has taken this one.
    is_released: bool,
}

impl ArchiveTarget {
    pub fn open(path: Option<&Path>) -> ExitResult<ArchiveTarget> {
        let destination = match path {
            Some(path) if path != "-" => ArchiveTarget::at(path)?,
            _ => ArchiveTarget::StandardOutput,
        };
        let is_terminal = match &destination {
            ArchiveTarget::StandardOutput => stdout().is_terminal(),
            ArchiveTarget::Stream(file) => file.is_terminal(),
            ArchiveTarget::File(_) => false,
        };
        if is_terminal {
            return Err(ExitError::usage("the archive is not text: redirect the output, or name a file with --to"));
        }
        if matches!(destination, ArchiveTarget::StandardOutput) {
            make_private()?;
        }
        Ok(destination)
    }

    fn at(path: &Path) -> ExitResult<ArchiveTarget> {
        let what = || format!("cannot write the archive to {}", path.display());
        let refused = |why: &str| Err(ExitError::failed(format!("{}: {why}", what())));
        match fs::metadata(path) {
            Ok(found) if is_standard_output(&found) => Ok(ArchiveTarget::StandardOutput),
            Ok(found) if found.is_dir() => refused("it is a directory; name a file in it"),
            Ok(found) if found.file_type().is_block_device() => {
                refused("it is a disk, whose content would be lost; to overwrite it, redirect the output there")
            }
            // If the path is a symbolic link, the archive replaces the link's target, and the link stays.
            Ok(found) if found.is_file() => UnfinishedFile::create(path.canonicalize().context(what)?),
            Ok(_) => File::options().write(true).open(path).map(ArchiveTarget::Stream).context(what),
            Err(_) if path.is_symlink() => refused("it is a symbolic link that leads nowhere"),
            Err(why) if why.kind() == ErrorKind::NotFound => UnfinishedFile::create(path.into()),
            Err(why) => Err(why).context(what),
        }
    }

    /// The final path of the archive, where an older file may exist. `None`: the archive goes to no regular file.
    pub fn file(&self) -> Option<&Path> {
        match self {
            ArchiveTarget::File(unfinished) => Some(&unfinished.path),
            _ => None,
        }
    }

    pub fn writer(&self) -> Box<dyn Write + Send + '_> {
        match self {
            ArchiveTarget::StandardOutput => Box::new(stdout()),
            ArchiveTarget::Stream(file) | ArchiveTarget::File(UnfinishedFile { file, .. }) => Box::new(file),
        }
    }

    /// Declares the archive complete: a file gets its final name.
    pub fn keep(self) -> ExitResult {
        self.keep_if(|_| Ok(()))
    }

    /// Like [`Self::keep`], but a file gets its name only if it passes `check`, which is called with its temporary
    /// path.
    pub(crate) fn keep_if(self, check: impl FnOnce(&Path) -> ExitResult) -> ExitResult {
        let ArchiveTarget::File(mut unfinished) = self else { return Ok(()) };
        unfinished.reopen_for_reading()?;
        check(&unfinished.temporary)?;

        let what = || format!("cannot create {}", unfinished.path.display());
        fs::rename(&unfinished.temporary, &unfinished.path).context(what)?;
        unfinished.is_released = true;

        // A user may have the right to write to the directory, but not to read it. Then the sync is skipped.
        let directory = std::path::absolute(&unfinished.path).ok().and_then(|path| File::open(path.parent()?).ok());
        if let Some(directory) = directory {
            directory.sync_all().context(what)?;
        }
        Ok(())
    }
}

/// Whether standard output is this file or pipe, as with `--to /dev/stdout`.
///
/// If the archive goes to standard output, the backup prints its report on standard error instead. That would be wrong
/// for `--to /dev/null >/dev/null`, which discards both. So a character device never counts as standard output.
fn is_standard_output(file: &Metadata) -> bool {
    let is_same_inode = fstat(stdout()).is_ok_and(|out| (out.st_dev, out.st_ino) == (file.dev(), file.ino()));
    is_same_inode && !file.file_type().is_char_device()
}

impl UnfinishedFile {
    fn create(path: PathBuf) -> ExitResult<ArchiveTarget> {
        let mut name = path.as_os_str().to_owned();
        name.push(".part");
        let temporary = PathBuf::from(name);
        let what = || format!("cannot create {}", temporary.display());
        let lock = |file: &File| {
            let locked = flock(file, FlockOperation::NonBlockingLockExclusive);
            locked.map_err(|_| ExitError::failed(format!("{}: another backup writes it", what())))
        };

        // An interrupted backup may have left a file of this name. It is replaced instead of reused: another user may
        // have it open, and could then read the new archive despite the mode `PRIVATE`.
        let leftover = File::options().write(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(&temporary);
        if let Ok(old) = leftover {
            lock(&old)?;
            fs::remove_file(&temporary).context(what)?;
        }
        let file = File::options().write(true).create_new(true).mode(PRIVATE).open(&temporary).context(what)?;
        lock(&file)?;
        Ok(ArchiveTarget::File(UnfinishedFile { file, temporary, path, is_released: false }))
    }

    /// The directory may be on a mount of an object store, which stores a file only when it is closed, and cannot read
    /// the file before.
    fn reopen_for_reading(&mut self) -> ExitResult {
        let what = || format!("cannot create {}", self.path.display());
        self.file.sync_all().context(what)?;
        let length = self.file.metadata().context(what)?.len();

        // The file must be closed before it is opened again, so `/dev/null` takes its place in between.
        self.file = File::open("/dev/null").context(what)?;
        self.file = File::open(&self.temporary).context(what)?;

        // Two things may have gone wrong in between:
        // * The close has released the lock, so another backup may have replaced the file by its own. That backup holds
        //   an exclusive lock, so the shared lock below fails. Once taken, the shared lock keeps other backups out.
        // * The close may have failed to store the file, which a different length shows.
        let is_locked = flock(&self.file, FlockOperation::NonBlockingLockShared).is_ok();
        self.is_released = !is_locked;
        if !is_locked || self.file.metadata().context(what)?.len() != length {
            return Err(ExitError::failed(format!("{}: it was not stored, or another backup writes it", what())));
        }
        Ok(())
    }
}

impl Drop for UnfinishedFile {
    fn drop(&mut self) {
        // After somebody has deleted this file, another backup may have taken the name.
        let identity = |file: Metadata| (file.dev(), file.ino());
        let is_own = fs::metadata(&self.temporary).map(identity).ok() == self.file.metadata().map(identity).ok();
        if is_own && !self.is_released {
            let _ = fs::remove_file(&self.temporary);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_that_has_lost_its_name_leaves_the_file_of_the_other() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("archive");
        let endings: [fn(ArchiveTarget); 2] = [drop, |complete| assert!(complete.keep().is_err())];
        for end in endings {
            let first = ArchiveTarget::open(Some(&path)).unwrap();
            fs::remove_file(path.with_extension("part")).unwrap();
            let second = ArchiveTarget::open(Some(&path)).unwrap();
            end(first);
            second.keep().unwrap();
        }
    }

    #[test]
    fn an_archive_is_checked_after_its_close_and_under_its_lock() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().canonicalize().unwrap().join("archive");
        let check = |written: &Path| {
            let descriptors = fs::read_dir("/proc/self/fd").unwrap().flatten();
            for link in descriptors.filter(|link| link.path().read_link().is_ok_and(|file| file == written)) {
                // The mode of such a link shows how the file is open.
                assert!(link.metadata().unwrap().permissions().readonly());
            }
            assert!(ArchiveTarget::open(Some(&path)).is_err());
            Ok(())
        };
        ArchiveTarget::open(Some(&path)).unwrap().keep_if(check).unwrap();
    }
}
