//! Limits the number of open file descriptors of the log.
//!
//! A terabyte has 16,000 segments, which may be more files than a process can open. So the log *releases* each sealed
//! segment: it closes the file and remembers the path. A later read opens the file again, and puts the descriptor into
//! a [`Pool`] for further reads. Before the log renames or removes such a file, it calls [`Descriptor::keep_open`].

use keelfs_base::limits::within_open_files;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::fs::{File, Metadata, OpenOptions};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

/// The most released files that stay open.
pub const POOL_FILES_MAX: usize = 256;
/// The pool also takes at most a 16th of the process's limit on open files.
const POOL_LIMIT_DIVISOR: usize = 16;

/// The descriptors of the released files that were opened again most recently. Clones share the pool.
#[derive(Clone, Default)]
pub struct Pool {
    /// Newest first.
    files: Arc<Mutex<VecDeque<Arc<File>>>>,
}

impl Pool {
    fn add(&self, file: Arc<File>) {
        let mut files = self.files.lock();
        files.push_front(file);
        files.truncate(within_open_files(POOL_FILES_MAX, POOL_LIMIT_DIVISOR));
    }

    fn remove(&self, file: &Arc<File>) {
        self.files.lock().retain(|other| !Arc::ptr_eq(other, file));
    }
}

pub struct Descriptor {
    pool: Pool,
    handle: Mutex<Handle>,
}

enum Handle {
    Open(Arc<File>),
    /// `file` is the descriptor that was opened last. It closes as soon as neither the pool nor a running read holds
    /// it.
    Released {
        path: PathBuf,
        file: Weak<File>,
    },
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

    /// A released file is not opened for this.
    pub fn metadata(&self) -> io::Result<Metadata> {
        match &*self.handle.lock() {
            Handle::Open(file) => file.metadata(),
            Handle::Released { path, .. } => path.metadata(),
        }
    }

    pub fn release(&self, path: PathBuf) {
        *self.handle.lock() = Handle::Released { path, file: Weak::new() };
    }

    /// The descriptor leaves the pool: there it would outlive this value, and so keep the space of a removed file
    /// allocated.
    pub fn keep_open(&self) -> io::Result<()> {
        let file = self.file()?;
        self.pool.remove(&file);
        *self.handle.lock() = Handle::Open(file);
        Ok(())
    }
}
