//! Mounting in the mount namespace of another process, as `mount -N` asks. The mount's own process stays in its
//! namespace: only a short-lived thread enters the other one, and mounts there.

use rustix::fs::{Mode, OFlags, openat};
use std::cell::RefCell;
use std::fs::File;
use std::io::{Error, Read, Result};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

const PROC: &str = "/proc";

thread_local! {
    /// Set in a thread that has entered another namespace. A container's `/proc` does not show that thread.
    static OWN_PROC: RefCell<Option<File>> = const { RefCell::new(None) };
}

/// Drop this as soon as the mount is made: its open file keeps the namespace, with all its mounts, alive.
#[derive(Debug, Default)]
pub struct Namespace {
    /// `None`: use the namespace of this process.
    other: Option<File>,
}

impl Namespace {
    /// `name` is the argument of `-N` of mount(8): the path of a namespace file, or the id of a process in the
    /// namespace.
    pub fn named(name: Option<&str>) -> Result<Namespace> {
        let Some(name) = name else { return Ok(Namespace::default()) };
        let path = match name.parse::<u32>() {
            Ok(pid) => format!("/proc/{pid}/ns/mnt").into(),
            Err(_) => PathBuf::from(name),
        };
        let other = File::open(&path).map_err(|why| Error::new(why.kind(), format!("{}: {why}", path.display())))?;
        Ok(Namespace { other: Some(other) })
    }

    pub fn is_ours(&self) -> bool {
        self.other.is_none()
    }

    pub fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> Result<T> {
        let Some(other) = &self.other else { return Ok(work()) };
        let enter_and_work = || {
            enter(other)?;
            Ok(work())
        };
        let ended = std::thread::scope(|scope| scope.spawn(enter_and_work).join());
        ended.unwrap_or_else(|_| Err(Error::other("its thread has panicked")))
    }

    /// Reads a file such as `thread-self/mountinfo` in the `/proc` of this process, also within [`Namespace::run`].
    #[doc(hidden)]
    pub fn read_proc(path: &str) -> Result<Vec<u8>> {
        let mut file = OWN_PROC.with_borrow(|own| match own {
            Some(proc) => Ok(openat(proc, path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?.into()),
            None => File::open(Path::new(PROC).join(path)),
        })?;
        let mut content = Vec::new();
        file.read_to_end(&mut content)?;
        Ok(content)
    }
}

fn enter(namespace: &File) -> Result<()> {
    OWN_PROC.set(Some(File::open(PROC)?));
    // A thread may enter another mount namespace only if it does not share its working directory with other threads.
    // SAFETY: this affects only the current thread, which ends after its work in the namespace.
    let result = unsafe { libc::unshare(libc::CLONE_FS) };
    if result != 0 {
        return Err(Error::last_os_error());
    }
    let kind = rustix::thread::LinkNameSpaceType::Mount;
    rustix::thread::move_into_link_name_space(namespace.as_fd(), Some(kind))?;
    Ok(())
}
