//! Files that have a descriptor only while they are in use. A terabyte has 16,000 segments.

use keelfs_base::limits::within_open_files;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::fs::{File, Metadata, OpenOptions};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

/// So many released files stay open, and they take at most one part in so many of the process's limit.
pub const POOL_FILES_MAX: usize = 256;
const POOL_PARTS: usize = 16;

/// The released files that were opened last.
#[derive(Clone, Default)]
pub struct Pool(Arc<Mutex<VecDeque<Arc<File>>>>);

impl Pool {
    fn add(&self, file: Arc<File>) {
        let mut files = self.0.lock();
        files.push_front(file);
        files.truncate(within_open_files(POOL_FILES_MAX, POOL_PARTS));
    }

    fn remove(&self, file: &Arc<File>) {
        self.0.lock().retain(|other| !Arc::ptr_eq(other, file));
    }
}

pub struct Descriptor {
    pool: Pool,
    handle: Mutex<Handle>,
}

enum Handle {
    Open(Arc<File>),
    Released { path: PathBuf, file: Weak<File> },
}

impl Descriptor {
    pub fn new(file: File, pool: &Pool) -> Descriptor {
        Descriptor { pool: pool.clone(), handle: Mutex::new(Handle::Open(Arc::new(file))) }
    }

    pub fn file(&self) -> io::Result<Arc<File>> {
        match &mut *self.handle.lock() {
            Handle::Open(file) => Ok(file.clone()),
            Handle::Released { path, file } => {
                if let Some(open) = file.upgrade() {
                    return Ok(open);
                }
                let opened = Arc::new(OpenOptions::new().read(true).write(true).open(path)?);
                *file = Arc::downgrade(&opened);
                self.pool.add(opened.clone());
                Ok(opened)
            }
        }
    }

    /// Opens nothing.
    pub fn metadata(&self) -> io::Result<Metadata> {
        match &*self.handle.lock() {
            Handle::Open(file) => file.metadata(),
            Handle::Released { path, .. } => path.metadata(),
        }
    }

    pub fn release(&self, path: PathBuf) {
        *self.handle.lock() = Handle::Released { path, file: Weak::new() };
    }

    /// The pool lets go of the file. Otherwise it would keep its space after a removal.
    pub fn keep_open(&self) -> io::Result<()> {
        let file = self.file()?;
        self.pool.remove(&file);
        *self.handle.lock() = Handle::Open(file);
        Ok(())
    }
}
