//! Conversion between the types of the kernel and those of keelfs.

use fuser::{Errno, FileAttr, FileType, Generation, INodeNo, LockType, Mode, RenameFlags, StatxAttr, TimeOrNow};
use keelfs_fs::{
    AllocateMode, Attributes, FileKind, Ino, Location, LockMode, LockRange, Name, NewNode, RenameMode, TimeChange,
    Timestamp, XattrMode,
};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// keelfs never reuses an inode number, so one generation is enough.
pub const GENERATION: Generation = Generation(0);
/// The block size that `stat(2)` recommends for IO, in bytes. A large one saves requests to the cluster. But GDBM keeps
/// the value as the size of a new database's buckets, and `cp --sparse=always` finds no smaller holes.
const BLOCK_BYTES: u32 = 64 << 10;
const STAT_BLOCK_BYTES: u64 = 512;
const NANOS_PER_SECOND: u32 = 1_000_000_000;
/// The last byte of a lock range that extends to the end of the file (`OFFSET_MAX` in the kernel).
const KERNEL_RANGE_END: u64 = i64::MAX as u64;

/// The flag of `open` and `release` requests that says that `execve(2)` has opened the file (`__FMODE_EXEC` in
/// linux/fs.h).
pub const OPENS_TO_EXECUTE: i32 = 0x20;

#[derive(Clone, Copy, Debug)]
pub struct CreateMode {
    pub mode: u32,
    pub umask: u32,
}

impl CreateMode {
    pub fn new(mode: Mode, umask: Mode) -> CreateMode {
        CreateMode { mode: mode.bits().into(), umask: umask.bits().into() }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RenameOptions {
    pub mode: RenameMode,
    /// `mode` alone cannot say this for a rename that leaves a whiteout.
    pub no_replace: bool,
}

pub fn name(name: &OsStr) -> Result<Name, Errno> {
    Name::new(name.as_bytes()).map_err(super::errno::of_bad_name)
}

pub fn location(parent: Ino, name: &OsStr) -> Result<Location, Errno> {
    Ok(Location { parent, name: self::name(name)? })
}

pub fn file_attr(attributes: &Attributes) -> FileAttr {
    FileAttr {
        ino: INodeNo(attributes.ino.0),
        size: attributes.size,
        blocks: attributes.allocated.div_ceil(STAT_BLOCK_BYTES),
        atime: system_time(attributes.atime),
        mtime: system_time(attributes.mtime),
        ctime: system_time(attributes.ctime),
        crtime: system_time(attributes.btime),
        kind: file_type(attributes.kind),
        perm: (attributes.mode & 0o7777) as u16,
        nlink: attributes.nlink,
        uid: attributes.uid,
        gid: attributes.gid,
        rdev: attributes.rdev,
        blksize: BLOCK_BYTES,
        flags: 0,
    }
}

/// In a reply to a lookup, the inode number 0 says that the name does not exist. The kernel ignores the other fields.
pub const NO_INODE: FileAttr = FileAttr {
    ino: INodeNo(0),
    size: 0,
    blocks: 0,
    atime: UNIX_EPOCH,
    mtime: UNIX_EPOCH,
    ctime: UNIX_EPOCH,
    crtime: UNIX_EPOCH,
    kind: FileType::RegularFile,
    perm: 0,
    nlink: 0,
    uid: 0,
    gid: 0,
    rdev: 0,
    blksize: 0,
    flags: 0,
};

pub fn statx_attr(attributes: &Attributes) -> StatxAttr {
    StatxAttr { btime: Some(system_time(attributes.btime)), ..file_attr(attributes).into() }
}

pub fn file_type(kind: FileKind) -> FileType {
    match kind {
        FileKind::File => FileType::RegularFile,
        FileKind::Directory => FileType::Directory,
        FileKind::Symlink => FileType::Symlink,
        FileKind::Fifo => FileType::NamedPipe,
        FileKind::Socket => FileType::Socket,
        FileKind::CharDevice => FileType::CharDevice,
        FileKind::BlockDevice => FileType::BlockDevice,
    }
}

pub fn new_node(kind: FileType, rdev: u32) -> Result<NewNode, Errno> {
    match kind {
        FileType::RegularFile => Ok(NewNode::File),
        FileType::NamedPipe => Ok(NewNode::Fifo),
        FileType::Socket => Ok(NewNode::Socket),
        FileType::CharDevice => Ok(NewNode::CharDevice { rdev }),
        FileType::BlockDevice => Ok(NewNode::BlockDevice { rdev }),
        FileType::Directory | FileType::Symlink => Err(Errno::EINVAL),
    }
}

fn system_time(time: Timestamp) -> SystemTime {
    let seconds = Duration::from_secs(time.seconds.unsigned_abs());
    let nanos = Duration::from_nanos(time.nanos.into());
    let whole_second = if time.seconds < 0 { UNIX_EPOCH.checked_sub(seconds) } else { UNIX_EPOCH.checked_add(seconds) };
    whole_second.and_then(|second| second.checked_add(nanos)).unwrap_or(UNIX_EPOCH)
}

/// The nanoseconds of a [`Timestamp`] count forward even before 1970: 0.2 s before the epoch is the second -1, plus 0.8
/// s.
fn timestamp(time: SystemTime) -> Timestamp {
    match time.duration_since(UNIX_EPOCH) {
        Ok(after) => {
            let seconds = i64::try_from(after.as_secs()).unwrap_or(i64::MAX);
            Timestamp { seconds, nanos: after.subsec_nanos() }
        }
        Err(before) => {
            let before = before.duration();
            let (nanos, borrowed_second) = match before.subsec_nanos() {
                0 => (0, 0),
                nanos => (NANOS_PER_SECOND - nanos, 1),
            };
            let seconds = 0i64.saturating_sub_unsigned(before.as_secs()).saturating_sub(borrowed_second);
            Timestamp { seconds, nanos }
        }
    }
}

pub fn time_change(time: TimeOrNow) -> TimeChange {
    match time {
        TimeOrNow::Now => TimeChange::Now,
        TimeOrNow::SpecificTime(time) => TimeChange::To(timestamp(time)),
    }
}

pub fn rename_options(flags: RenameFlags) -> Result<RenameOptions, Errno> {
    const NOREPLACE_WHITEOUT: u32 = libc::RENAME_NOREPLACE | libc::RENAME_WHITEOUT;
    let (mode, no_replace) = match flags.bits() {
        0 => (RenameMode::Replace, false),
        libc::RENAME_NOREPLACE => (RenameMode::NoReplace, true),
        libc::RENAME_EXCHANGE => (RenameMode::Exchange, false),
        libc::RENAME_WHITEOUT => (RenameMode::Whiteout, false),
        NOREPLACE_WHITEOUT => (RenameMode::Whiteout, true),
        _ => return Err(Errno::EINVAL),
    };
    Ok(RenameOptions { mode, no_replace })
}

pub fn allocate_mode(mode: i32) -> Result<AllocateMode, Errno> {
    const PUNCH: i32 = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;
    const ZERO_KEEP: i32 = libc::FALLOC_FL_ZERO_RANGE | libc::FALLOC_FL_KEEP_SIZE;
    match mode {
        0 => Ok(AllocateMode::Extend),
        libc::FALLOC_FL_KEEP_SIZE => Ok(AllocateMode::KeepSize),
        PUNCH => Ok(AllocateMode::PunchHole),
        libc::FALLOC_FL_ZERO_RANGE => Ok(AllocateMode::ZeroRange { keep_size: false }),
        ZERO_KEEP => Ok(AllocateMode::ZeroRange { keep_size: true }),
        libc::FALLOC_FL_COLLAPSE_RANGE => Ok(AllocateMode::Collapse),
        libc::FALLOC_FL_INSERT_RANGE => Ok(AllocateMode::Insert),
        _ => Err(Errno::EOPNOTSUPP),
    }
}

pub fn xattr_mode(flags: i32) -> Result<XattrMode, Errno> {
    match flags {
        0 => Ok(XattrMode::Any),
        libc::XATTR_CREATE => Ok(XattrMode::Create),
        libc::XATTR_REPLACE => Ok(XattrMode::Replace),
        _ => Err(Errno::EINVAL),
    }
}

pub fn lock_mode(kind: LockType) -> LockMode {
    match kind {
        LockType::Read => LockMode::Shared,
        LockType::Write => LockMode::Exclusive,
        LockType::Unlock => LockMode::Unlock,
    }
}

pub fn kernel_lock_kind(mode: LockMode) -> LockType {
    match mode {
        LockMode::Shared => LockType::Read,
        LockMode::Exclusive => LockType::Write,
        LockMode::Unlock => LockType::Unlock,
    }
}

/// In keelfs, a range that extends to the end of the file ends at `u64::MAX`.
pub fn lock_range(start: u64, end: u64) -> LockRange {
    LockRange { start, end: if end >= KERNEL_RANGE_END { u64::MAX } else { end } }
}

pub fn kernel_lock_range(range: LockRange) -> (u64, u64) {
    (range.start.min(KERNEL_RANGE_END), range.end.min(KERNEL_RANGE_END))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How fuser 0.23 converts a `timespec` of a request (its `time.rs`).
    fn as_fuser_receives(seconds: i64, nanos: u32) -> SystemTime {
        match seconds >= 0 {
            true => UNIX_EPOCH + Duration::new(seconds as u64, nanos),
            false if nanos == 0 => UNIX_EPOCH - Duration::new(seconds.unsigned_abs(), 0),
            false => UNIX_EPOCH - Duration::new(seconds.unsigned_abs() - 1, 1_000_000_000 - nanos),
        }
    }

    /// How fuser 0.23 converts a `SystemTime` in a reply.
    fn as_fuser_sends(time: SystemTime) -> (i64, u32) {
        match time.duration_since(UNIX_EPOCH) {
            Ok(d) => (d.as_secs() as i64, d.subsec_nanos()),
            Err(e) if e.duration().subsec_nanos() == 0 => (0i64.saturating_sub_unsigned(e.duration().as_secs()), 0),
            Err(e) => (-(e.duration().as_secs() as i64) - 1, 1_000_000_000 - e.duration().subsec_nanos()),
        }
    }

    #[test]
    fn a_time_survives_the_conversion_both_ways() {
        let times = [(0, 0), (1, 5), (-1, 0), (-1, 999_999_999), (-2, 800_000_000), (i64::MAX, 7), (i64::MIN, 0)];
        for (seconds, nanos) in times {
            let kept = timestamp(as_fuser_receives(seconds, nanos));
            assert_eq!(kept, Timestamp { seconds, nanos });
            assert_eq!(as_fuser_sends(system_time(kept)), (seconds, nanos));
        }
    }

    #[test]
    fn a_lock_to_the_end_of_the_file_has_no_end() {
        assert_eq!(lock_range(10, i64::MAX as u64), LockRange { start: 10, end: u64::MAX });
        assert_eq!(kernel_lock_range(LockRange { start: 10, end: u64::MAX }), (10, i64::MAX as u64));
        assert_eq!(kernel_lock_range(lock_range(3, 9)), (3, 9));
    }

    #[test]
    fn unknown_flags_are_refused() {
        assert_eq!(rename_options(RenameFlags::RENAME_WHITEOUT | RenameFlags::RENAME_EXCHANGE), Err(Errno::EINVAL));
        assert_eq!(rename_options(RenameFlags::RENAME_NOREPLACE | RenameFlags::RENAME_EXCHANGE), Err(Errno::EINVAL));
        assert_eq!(allocate_mode(libc::FALLOC_FL_PUNCH_HOLE), Err(Errno::EOPNOTSUPP));
        assert_eq!(xattr_mode(libc::XATTR_CREATE | libc::XATTR_REPLACE), Err(Errno::EINVAL));
    }
}
