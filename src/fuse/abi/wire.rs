//! Reads fields of the kernel's protocol that fuser 0.19 does not provide: the type and node of any request, and whether a
//! lock request is `flock` or `fcntl`.
//!
//! Both locks arrive as SETLK; the flag `FUSE_LK_FLOCK` in `fuse_lk_in.lk_flags` (linux/fuse.h) distinguishes them.
//! They must be kept apart: otherwise a program that takes both on one file would wait for itself. No other field
//! distinguishes them: a flock has the range of an fcntl lock on the whole file, and the owner number of an open file
//! description lock.
//!
//! fuser's `Request` is the header at the start of the buffer that the kernel filled, so the arguments follow it. They
//! are used only if the length in the header covers them and they match the values that fuser provides. Otherwise the
//! lock is refused. For this, fuser is pinned to an exact version.

use fuser::{INodeNo, Request};

/// `struct fuse_in_header`, the part before `uid`.
#[repr(C)]
#[derive(Clone, Copy)]
struct Header {
    length: u32,
    opcode: u32,
    unique: u64,
    nodeid: u64,
}

/// `struct fuse_lk_in`.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LockArguments {
    fh: u64,
    owner: u64,
    start: u64,
    end: u64,
    kind: i32,
    pid: u32,
    flags: u32,
    padding: u32,
}

const HEADER_BYTES: usize = 40;
const READ: u32 = 15;
const WRITE: u32 = 16;
const RELEASE: u32 = 18;
const RELEASEDIR: u32 = 29;
const SETLK: u32 = 32;
const SETLKW: u32 = 33;
const FUSE_LK_FLOCK: u32 = 1 << 0;

const _: () = assert!(size_of::<Request>() == HEADER_BYTES);
const _: () = assert!(size_of::<LockArguments>() == 48);

/// The arguments of a lock request that fuser provides.
#[derive(Clone, Copy, Debug)]
pub struct ParsedLock {
    pub fh: u64,
    pub owner: u64,
    pub start: u64,
    pub end: u64,
    pub kind: i32,
    pub pid: u32,
}

/// The type of a request, as a number of linux/fuse.h.
pub fn opcode(request: &Request) -> u32 {
    header(request).opcode
}

/// Whether the thread of a request may have gone on without its reply. A later request can then overtake this one.
pub fn may_be_asynchronous(request: &Request) -> bool {
    matches!(opcode(request), READ | WRITE | RELEASE | RELEASEDIR)
}

/// The node that a request is about.
pub fn node(request: &Request) -> INodeNo {
    INodeNo(header(request).nodeid)
}

/// `Some(true)`: `flock(2)`; `Some(false)`: `fcntl(2)`; `None`: the request has an unknown layout.
pub fn is_flock(request: &Request, parsed: ParsedLock) -> Option<bool> {
    let arguments = lock_arguments(request)?;
    let expected = LockArguments { flags: arguments.flags, padding: arguments.padding, ..parsed.into() };
    (arguments == expected).then_some(arguments.flags & FUSE_LK_FLOCK != 0)
}

impl From<ParsedLock> for LockArguments {
    fn from(parsed: ParsedLock) -> LockArguments {
        let ParsedLock { fh, owner, start, end, kind, pid } = parsed;
        LockArguments { fh, owner, start, end, kind, pid, flags: 0, padding: 0 }
    }
}

fn header(request: &Request) -> Header {
    // SAFETY: `Request` is a transparent `fuse_in_header` of 40 bytes (asserted above), which begins with these fields.
    unsafe { std::ptr::from_ref(request).cast::<Header>().read_unaligned() }
}

fn lock_arguments(request: &Request) -> Option<LockArguments> {
    let (start, header) = (std::ptr::from_ref(request).cast::<u8>(), header(request));
    let known = header.unique == request.unique().0
        && matches!(header.opcode, SETLK | SETLKW)
        && header.length as usize == HEADER_BYTES + size_of::<LockArguments>();
    if !known {
        return None;
    }
    // SAFETY: fuser parses a request in place, in the buffer that it read from /dev/fuse, and rejects it unless the
    // buffer holds `length` bytes from the header on. The length is that of a lock request, so the arguments follow in
    // the same allocation, which fuser does not modify before the handler returns.
    Some(unsafe { start.add(HEADER_BYTES).cast::<LockArguments>().read_unaligned() })
}
