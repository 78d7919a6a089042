//! The ways to observe a file and its directory.
//!
//! The first observation after a change makes the kernel ask, and so hides a fault from all later ones. So each
//! observation makes as few calls as it can.

use rustix::fs::{self as calls, Access, AtFlags, MemfdFlags, Mode, OFlags, SeekFrom, Stat, StatxFlags};
use rustix::io::{Errno, Result};
use rustix::process::{Gid, Uid};
use std::ffi::CString;
use std::fmt;
use std::fs::File;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

pub const STRANGER: u32 = 65_534;
pub const ACCESS_LIST: &str = "system.posix_acl_access";
pub const ATTRIBUTE: &str = "user.note";
/// Times before this one were set by the test. Others differ between the mount and the oracle.
pub const SET_TIMES_END: i64 = 1_500_000_000;
/// More than any file of the test has.
const BYTES_MAX: usize = 256 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub enum Way {
    Stat,
    Statx,
    StatOfDirectory,
    Listing,
    ReadByPath,
    Attribute,
    AccessList,
    Link,
    // As another user.
    Access,
    OpenToRead,
    OpenToWrite,
    Execute,
    // Through an open directory, which the kernel treats like a working directory.
    StatInDirectory,
    OpenInDirectory,
    // Through an open file.
    Fstat,
    SeekEnd,
    Read,
    NewMapping,
    OldMapping,
    Sendfile,
    CopyRange,
    AttributeOfOpen,
    AccessListOfOpen,
    Reopen,
}

pub const WAYS: &[Way] = strum::VariantArray::VARIANTS;

#[derive(Clone, PartialEq, Eq)]
pub enum Seen {
    Bytes(Vec<u8>),
    /// A size, and what else was seen.
    Sized(u64, String),
    Text(String),
    Permitted,
    Failed(Errno),
}

/// What an observer has of a scene: the directory `d` with the file `d/f`.
pub struct View {
    pub scene: PathBuf,
    pub directory: Option<OwnedFd>,
    pub file: Option<File>,
    pub mapping: Option<Mapping>,
}

pub struct Mapping {
    start: usize,
    length: usize,
}

impl Way {
    /// Whether it leaves the tree as it is.
    pub fn is_passive(self) -> bool {
        !matches!(self, Way::Link | Way::CopyRange)
    }
}

impl View {
    pub fn new(scene: &Path) -> View {
        View { scene: scene.into(), directory: None, file: None, mapping: None }
    }

    /// With the file and the directory open, and the file mapped.
    pub fn holding(scene: &Path) -> View {
        let mut view = View::new(scene);
        view.hold_directory();
        view.hold_file();
        view.hold_mapping();
        view
    }

    pub fn hold_directory(&mut self) {
        self.directory =
            Some(calls::open(self.scene.join("d"), OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).expect("d"));
    }

    pub fn hold_file(&mut self) {
        self.file = Some(File::open(self.scene.join("d/f")).expect("d/f"));
    }

    pub fn hold_mapping(&mut self) {
        self.mapping = self.file.as_ref().map(|file| Mapping::to_read(file, BYTES_MAX));
    }

    /// `None`: this view does not hold what the way needs.
    pub fn observe(&self, way: Way) -> Option<Seen> {
        let (directory, path) = (self.scene.join("d"), self.scene.join("d/f"));
        let open = |flags| calls::open(&path, flags | OFlags::CLOEXEC, Mode::empty());
        let (held, file) = (self.directory.as_ref(), self.file.as_ref());
        let seen = match way {
            Way::Stat => calls::lstat(&path).map(attributes),
            Way::Statx => statx(&path),
            Way::StatOfDirectory => calls::stat(&directory).map(attributes),
            Way::Listing => listing(&directory),
            Way::ReadByPath => open(OFlags::RDONLY).and_then(|file| read(&file.into())),
            Way::Attribute => value(|buffer| calls::getxattr(&path, ATTRIBUTE, buffer)),
            Way::AccessList => value(|buffer| calls::getxattr(&path, ACCESS_LIST, buffer)),
            Way::Link => link(&path, &self.unique("link")),
            Way::Access => as_stranger(|| calls::access(&path, Access::READ_OK)),
            Way::OpenToRead => as_stranger(|| open(OFlags::RDONLY)),
            Way::OpenToWrite => as_stranger(|| open(OFlags::WRONLY).map(drop).or_else(past_permissions)),
            Way::Execute => as_stranger(|| past_permissions(execute(&path))),
            Way::StatInDirectory => calls::statat(held?, "f", AtFlags::SYMLINK_NOFOLLOW).map(attributes),
            Way::OpenInDirectory => {
                let held = held?;
                as_stranger(|| calls::openat(held, "f", OFlags::CLOEXEC, Mode::empty()))
            }
            Way::Fstat => calls::fstat(file?).map(attributes),
            Way::SeekEnd => calls::seek(file?, SeekFrom::End(0)).map(|end| Seen::Sized(end, String::new())),
            Way::Read => read(file?),
            // These four are current as of the last `fstat` (V7, V10).
            Way::NewMapping => after_fstat(file?, |file, size| Mapping::to_read(file, size.max(1)).bytes(size)),
            Way::OldMapping => {
                let mapping = self.mapping.as_ref()?;
                after_fstat(file?, |_, size| mapping.bytes(size))
            }
            Way::Sendfile => after_fstat(file?, |file, _| sendfile(file)),
            Way::CopyRange => after_fstat(file?, |file, _| copy(file, &self.unique("copy"))),
            Way::AttributeOfOpen => file.map(|file| value(|buffer| calls::fgetxattr(file, ATTRIBUTE, buffer)))?,
            // Current as of the last `fstat` too (N2).
            Way::AccessListOfOpen => after_fstat(file?, |file, _| value(|to| calls::fgetxattr(file, ACCESS_LIST, to))),
            Way::Reopen => {
                let path = format!("/proc/self/fd/{}", file?.as_raw_fd());
                as_stranger(|| calls::open(path, OFlags::CLOEXEC, Mode::empty()))
            }
        };
        Some(seen.unwrap_or_else(Seen::Failed))
    }

    /// A name that no other thread uses, in a directory of its own: changes in one directory wait for each other.
    fn unique(&self, purpose: &str) -> PathBuf {
        let directory = self.scene.join(format!("thread-{}", rustix::thread::gettid().as_raw_nonzero()));
        std::fs::create_dir_all(&directory).expect("a directory");
        directory.join(purpose)
    }
}

fn attributes(stat: Stat) -> Seen {
    described(stat.st_mode, [stat.st_uid, stat.st_gid, stat.st_nlink as u32], stat.st_size as u64, stat.st_mtime)
}

/// With the birth time, the kernel sends another request than for `stat`.
fn statx(path: &Path) -> Result<Seen> {
    let found = calls::statx(calls::CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::BASIC_STATS | StatxFlags::BTIME)?;
    let numbers = [found.stx_uid, found.stx_gid, found.stx_nlink];
    Ok(described(found.stx_mode.into(), numbers, found.stx_size, found.stx_mtime.tv_sec))
}

fn described(mode: u32, [uid, gid, links]: [u32; 3], size: u64, time: i64) -> Seen {
    let size = if mode & libc::S_IFMT == libc::S_IFREG { size } else { 0 };
    Seen::Sized(size, format!("mode {mode:o}, owner {uid}:{gid}, {links} links, time {}", time.min(SET_TIMES_END)))
}

fn listing(directory: &Path) -> Result<Seen> {
    let entries = calls::Dir::new(calls::open(directory, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?)?;
    let entries = entries.map(|entry| entry.map(|entry| format!("{:?} {:?}", entry.file_name(), entry.file_type())));
    let mut entries = entries.collect::<Result<Vec<_>>>()?;
    entries.sort();
    Ok(Seen::Text(entries.join(", ")))
}

fn value(get: impl FnOnce(&mut [u8]) -> Result<usize>) -> Result<Seen> {
    let mut buffer = [0; 256];
    get(&mut buffer).map(|length| Seen::Text(buffer[..length].escape_ascii().to_string()))
}

fn link(path: &Path, name: &Path) -> Result<Seen> {
    calls::link(path, name).and_then(|()| calls::unlink(name)).map(|()| Seen::Permitted)
}

fn read(file: &File) -> Result<Seen> {
    let mut bytes = vec![0; BYTES_MAX];
    let length = rustix::io::pread(file, &mut bytes[..], 0)?;
    bytes.truncate(length);
    Ok(Seen::Bytes(bytes))
}

fn after_fstat(file: &File, then: impl FnOnce(&File, usize) -> Result<Seen>) -> Result<Seen> {
    then(file, calls::fstat(file)?.st_size as usize)
}

fn memory_file() -> File {
    calls::memfd_create("seen", MemfdFlags::CLOEXEC).expect("a file in memory").into()
}

fn sendfile(file: &File) -> Result<Seen> {
    let (to, mut offset) = (memory_file(), 0);
    while calls::sendfile(&to, file, Some(&mut offset), BYTES_MAX)? > 0 {}
    read(&to)
}

fn copy(file: &File, name: &Path) -> Result<Seen> {
    let to = File::options().read(true).write(true).create(true).truncate(true).open(name).expect("a copy");
    // One call: the source may grow as fast as it is copied.
    calls::copy_file_range(file, Some(&mut 0), &to, None, BYTES_MAX)?;
    read(&to)
}

/// No file of the test is a program, so the call always returns.
fn execute(path: &Path) -> Errno {
    let path = CString::new(path.as_os_str().as_bytes()).expect("a path");
    let words = [path.as_ptr(), std::ptr::null()];
    // SAFETY: both lists end with a null pointer.
    unsafe { libc::execve(path.as_ptr(), words.as_ptr(), words[1..].as_ptr()) };
    Errno::from_io_error(&std::io::Error::last_os_error()).expect("an error")
}

/// These errors come after the check of the permissions.
fn past_permissions(errno: Errno) -> Result<()> {
    if [Errno::NOEXEC, Errno::TXTBSY].contains(&errno) { Ok(()) } else { Err(errno) }
}

/// Only this thread changes its ids.
fn as_stranger<T>(call: impl FnOnce() -> Result<T>) -> Result<Seen> {
    use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};
    let (uid, gid) = (Uid::from_raw(STRANGER), Gid::from_raw(STRANGER));
    set_thread_groups(&[]).and(set_thread_res_gid(gid, gid, Gid::ROOT)).expect("another group");
    set_thread_res_uid(uid, uid, Uid::ROOT).expect("another user");
    let outcome = call();
    set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT).expect("root");
    set_thread_res_gid(Gid::ROOT, Gid::ROOT, Gid::ROOT).expect("the group of root");
    outcome.map(|_| Seen::Permitted)
}

impl Mapping {
    /// Shared, if the kernel allows it.
    fn to_read(file: &File, length: usize) -> Mapping {
        let map = |flags| Mapping::new(file, length, libc::PROT_READ, flags);
        map(libc::MAP_SHARED).or_else(|| map(libc::MAP_PRIVATE)).expect("a mapping")
    }

    /// `None`: the kernel is older than Linux 6.6.
    pub fn to_write(file: &File, length: usize) -> Option<Mapping> {
        Mapping::new(file, length, libc::PROT_READ | libc::PROT_WRITE, libc::MAP_SHARED)
    }

    fn new(file: &File, length: usize, access: i32, flags: i32) -> Option<Mapping> {
        // SAFETY: a new mapping, at an address that the kernel chooses.
        let start = unsafe { libc::mmap(std::ptr::null_mut(), length, access, flags, file.as_raw_fd(), 0) };
        if start == libc::MAP_FAILED {
            assert_eq!(std::io::Error::last_os_error().raw_os_error(), Some(libc::ENODEV));
            return None;
        }
        Some(Mapping { start: start as usize, length })
    }

    pub fn fill(&self, byte: u8) {
        // SAFETY: the whole mapping is within the file, and nobody else changes the file meanwhile.
        unsafe { (self.start as *mut u8).write_bytes(byte, self.length) };
    }

    /// The kernel copies them, so that a page after the end of the file gives a short result instead of SIGBUS.
    fn bytes(&self, length: usize) -> Result<Seen> {
        let to = memory_file();
        // SAFETY: the kernel checks the addresses.
        unsafe { libc::write(to.as_raw_fd(), self.start as *const _, length.min(self.length)) };
        read(&to)
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: nothing refers to the mapping.
        unsafe { libc::munmap(self.start as *mut _, self.length) };
    }
}

impl fmt::Debug for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Seen::Bytes(bytes) => {
                let runs = bytes.chunk_by(|one, other| one == other);
                let runs: Vec<_> = runs.map(|run| format!("{}×{}", run.len(), run[0].escape_ascii())).collect();
                write!(f, "{} bytes, ending {}", bytes.len(), runs[runs.len().saturating_sub(6)..].join(" "))
            }
            Seen::Sized(size, rest) => write!(f, "size {size} {rest}"),
            Seen::Text(text) => write!(f, "{text}"),
            Seen::Permitted => write!(f, "permitted"),
            Seen::Failed(errno) => write!(f, "{errno}"),
        }
    }
}
