//! A read-only view of a directory of the host: writes stay in memory.
//!
//! Recovery writes to a log, but a tool that only inspects the log of a stopped node must change nothing. On a
//! [`ReadOnlyDisk`], the tool sees what the node would see.
//!
//! Cost: each file that recovery writes to, usually only the last segment, is kept in memory.

use super::{Disk, DiskFile};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub struct ReadOnlyDisk {
    directory: PathBuf,
    names: Mutex<BTreeMap<String, Arc<ReadOnlyFile>>>,
}

impl ReadOnlyDisk {
    pub fn open(directory: &Path) -> io::Result<ReadOnlyDisk> {
        let mut names = BTreeMap::new();
        for entry in std::fs::read_dir(directory)? {
            let entry = entry?;
            // The log uses only names that are valid UTF-8.
            if let Ok(name) = entry.file_name().into_string() {
                names.insert(name, ReadOnlyFile::new(Content::OnDisk(entry.path())));
            }
        }
        Ok(ReadOnlyDisk { directory: directory.into(), names: Mutex::new(names) })
    }

    fn missing(&self, name: &str) -> io::Error {
        io::Error::new(io::ErrorKind::NotFound, format!("{} is missing", self.path_of(name)))
    }
}

impl Disk for ReadOnlyDisk {
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.names.lock().get(name).cloned().ok_or_else(|| self.missing(name))?;
        Ok(file)
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let file = ReadOnlyFile::new(Content::InMemory(Vec::new()));
        self.names.lock().insert(name.into(), file.clone());
        Ok(file)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut names = self.names.lock();
        let file = names.remove(from).ok_or_else(|| self.missing(from))?;
        names.insert(to.into(), file);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.names.lock().remove(name).map(drop).ok_or_else(|| self.missing(name))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.names.lock().keys().cloned().collect())
    }

    fn sync_dir(&self) -> io::Result<()> {
        Ok(())
    }

    /// Reports no free space, so that the log creates no reserve, which would be kept in memory.
    fn free_bytes(&self) -> io::Result<u64> {
        Ok(0)
    }

    fn path_of(&self, name: &str) -> String {
        self.directory.join(name).display().to_string()
    }
}

/// The first change copies the whole file into memory.
struct ReadOnlyFile {
    content: Mutex<Content>,
}

enum Content {
    /// Each use opens the file, because there may be more segments than descriptors.
    OnDisk(PathBuf),
    InMemory(Vec<u8>),
}

impl ReadOnlyFile {
    fn new(content: Content) -> Arc<ReadOnlyFile> {
        Arc::new(ReadOnlyFile { content: Mutex::new(content) })
    }
}

impl Content {
    fn bytes_mut(&mut self, length_min: usize) -> io::Result<&mut Vec<u8>> {
        if let Content::OnDisk(path) = self {
            let file = File::open(path)?;
            let mut bytes = vec![0; file.metadata()?.len() as usize];
            file.read_exact_at(&mut bytes, 0)?;
            *self = Content::InMemory(bytes);
        }
        match self {
            Content::InMemory(bytes) => {
                bytes.resize(bytes.len().max(length_min), 0);
                Ok(bytes)
            }
            // Not reached: the content was loaded above.
            Content::OnDisk(_) => Err(io::Error::other("the file was not read")),
        }
    }
}

impl DiskFile for ReadOnlyFile {
    fn preallocate(&self, bytes: u64) -> io::Result<()> {
        self.content.lock().bytes_mut(bytes as usize)?;
        Ok(())
    }

    fn write_at(&self, offset: u64, slices: &mut [IoSlice<'_>]) -> io::Result<()> {
        let mut content = self.content.lock();
        let mut at = offset as usize;
        for slice in slices.iter() {
            let end = at + slice.len();
            content.bytes_mut(end)?[at..end].copy_from_slice(slice);
            at = end;
        }
        Ok(())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        match &*self.content.lock() {
            Content::OnDisk(path) => File::open(path)?.read_exact_at(buffer, offset),
            Content::InMemory(bytes) => {
                let found = bytes.get(offset as usize..offset as usize + buffer.len());
                buffer.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
                Ok(())
            }
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn punch_hole(&self, offset: u64, bytes: u64) -> io::Result<()> {
        let mut content = self.content.lock();
        // A hole does not extend the file.
        let length_min = 0;
        let all = content.bytes_mut(length_min)?;
        let end = all.len().min((offset + bytes) as usize);
        if let Some(range) = all.get_mut(offset as usize..end) {
            range.fill(0);
        }
        Ok(())
    }

    fn length(&self) -> io::Result<u64> {
        match &*self.content.lock() {
            Content::OnDisk(path) => Ok(File::open(path)?.metadata()?.len()),
            Content::InMemory(bytes) => Ok(bytes.len() as u64),
        }
    }

    fn allocated(&self) -> io::Result<u64> {
        match &*self.content.lock() {
            Content::OnDisk(path) => Ok(File::open(path)?.metadata()?.blocks() * 512),
            Content::InMemory(bytes) => Ok(bytes.len() as u64),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::RealDisk;
    use crate::{Body, Entry, EntryId, Log, Options, Threading};
    use bytes::Bytes;
    use std::collections::BTreeMap;

    fn entry(index: u64) -> Entry {
        let body = Body::Bytes(Bytes::from(vec![index as u8; 100]));
        Entry { id: EntryId { term: 1, node: 1, index }, command: Bytes::from_static(b"command"), body }
    }

    fn content(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
        let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
        paths.map(|path| (path.clone(), std::fs::read(&path).unwrap())).collect()
    }

    fn pumped() -> Options {
        Options { segment_bytes: 64 << 10, threading: Threading::Pumped, ..Options::default() }
    }

    /// Opening this log on a normal disk would remove the torn tail, keep a copy of it, and rewrite the rest.
    #[test]
    fn a_torn_log_is_readable_and_does_not_change() {
        let directory = tempfile::tempdir().unwrap();
        let log = Log::open_on(Arc::new(RealDisk::open(directory.path()).unwrap()), pumped()).unwrap();
        log.append((0..10).map(entry).collect(), Box::new(|_| ()));
        // Written, but not proven durable by a later record. The log stays open, because closing it would write that
        // record.
        assert!(log.pump());
        let is_segment = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "seg");
        let segment = content(directory.path()).into_keys().find(is_segment).expect("a segment");
        let mut bytes = std::fs::read(&segment).unwrap();
        // Damage the body of the last entry. Each byte of that body is the entry's index, 9.
        let last = bytes.windows(100).rposition(|window| window == [9; 100]).expect("the last body");
        bytes[last + 50] ^= 1;
        std::fs::write(&segment, bytes).unwrap();

        let before = content(directory.path());
        let view = Log::open_on(Arc::new(ReadOnlyDisk::open(directory.path()).unwrap()), pumped()).unwrap();
        let found: Vec<u64> = view.entries(0, 100, 1 << 20, true).unwrap().iter().map(|entry| entry.id.index).collect();
        assert_eq!(found, (0..9).collect::<Vec<_>>());
        drop(view);
        assert_eq!(content(directory.path()), before);
    }
}
