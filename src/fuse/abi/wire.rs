//! Reads two fields of a request that fuser 0.23 does not provide: the type, and the inode.
//!
//! fuser's `Request` has the layout of the kernel's header. That layout is no part of fuser's interface, so keelfs pins
//! fuser to an exact version.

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

/// The size of the whole `struct fuse_in_header`.
const HEADER_BYTES: usize = 40;
/// Types of requests, from linux/fuse.h.
const READ: u32 = 15;
const WRITE: u32 = 16;
const RELEASE: u32 = 18;
const RELEASEDIR: u32 = 29;

const _: () = assert!(size_of::<Request>() == HEADER_BYTES);

pub fn opcode(request: &Request) -> u32 {
    header(request).opcode
}

/// Whether the caller may have continued without waiting for the reply, so that its later requests can overtake this
/// one.
pub fn may_be_asynchronous(request: &Request) -> bool {
    matches!(opcode(request), READ | WRITE | RELEASE | RELEASEDIR)
}

pub fn node(request: &Request) -> INodeNo {
    INodeNo(header(request).nodeid)
}

fn header(request: &Request) -> Header {
    // SAFETY: `Request` is a transparent `fuse_in_header` of 40 bytes (asserted above), which begins with these fields.
    unsafe { std::ptr::from_ref(request).cast::<Header>().read_unaligned() }
}
