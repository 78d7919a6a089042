//! Counts the kernel's requests and their failures, for monitoring. Requests that the mount answers without a task,
//! such as `release`, are not counted.

use crate::abi::wire;
use fuser::{Errno, Request};
use keelfs_base::telemetry::timings::{Histogram, Timings};
use keelfs_proxy::{Proxy, WriteBehindStatus};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

/// The names of the types of requests, indexed by the kernel's number (linux/fuse.h). A type that is not reported has
/// an empty name.
const OPERATIONS: &[&str] = &[
    "",
    "lookup",
    "",
    "getattr",
    "setattr",
    "readlink",
    "symlink",
    "",
    "mknod",
    "mkdir",
    "unlink",
    "rmdir",
    "rename",
    "link",
    "open",
    "read",
    "write",
    "statfs",
    "",
    "",
    "",
    "setxattr",
    "getxattr",
    "listxattr",
    "removexattr",
    "flush",
    "",
    "opendir",
    "readdir",
    "",
    "",
    "getlk",
    "setlk",
    "setlkw",
    "",
    "create",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "fallocate",
    "readdirplus",
    "",
    "lseek",
    "copy_file_range",
    "",
    "",
    "",
    "tmpfile",
    "statx",
];
const RENAME: u32 = 12;
const RENAME2: u32 = 45;
const COPY_FILE_RANGE: u32 = 47;
const COPY_FILE_RANGE_64: u32 = 53;

/// The errors that show a problem of the cluster. Without a majority, queries fail with `ETIMEDOUT`, and changes with
/// `EROFS`.
const FAILURES: [(Errno, &str); 3] = [(Errno::ETIMEDOUT, "ETIMEDOUT"), (Errno::EROFS, "EROFS"), (Errno::EIO, "EIO")];

pub struct Activity {
    requests: Timings,
    /// A count for each of the [`FAILURES`].
    failures: [AtomicU64; FAILURES.len()],
    /// `None` only in the default value, which belongs to no mount.
    proxy: Option<Proxy>,
}

/// A request in progress.
#[derive(Clone, Copy)]
pub struct Begun {
    /// An index into [`OPERATIONS`].
    operation: usize,
    at: Instant,
}

impl Begun {
    pub fn new(request: &Request, at: Instant) -> Begun {
        let operation = match wire::opcode(request) {
            RENAME2 => RENAME,
            COPY_FILE_RANGE_64 => COPY_FILE_RANGE,
            opcode => opcode,
        };
        Begun { operation: operation as usize, at }
    }
}

impl Default for Activity {
    fn default() -> Activity {
        Activity { requests: Timings::new(OPERATIONS), failures: Default::default(), proxy: None }
    }
}

impl Activity {
    pub(crate) fn of(proxy: Proxy) -> Activity {
        Activity { proxy: Some(proxy), ..Activity::default() }
    }

    pub fn write_behind(&self) -> WriteBehindStatus {
        self.proxy.as_ref().map(Proxy::write_behind_status).unwrap_or_default()
    }

    /// Call this before the reply, so that a program finds its own requests counted.
    pub fn end<T>(&self, begun: Begun, outcome: &Result<T, Errno>) {
        self.requests.record(begun.operation, begun.at.elapsed());
        if let Err(errno) = outcome
            && let Some(position) = FAILURES.iter().position(|(failure, _)| failure == errno)
        {
            self.failures[position].fetch_add(1, Relaxed);
        }
    }

    pub fn requests(&self) -> impl Iterator<Item = (&'static str, Histogram)> {
        self.requests.histograms()
    }

    pub fn failures(&self) -> impl Iterator<Item = (&'static str, u64)> {
        FAILURES.iter().zip(&self.failures).map(|((_, name), count)| (*name, count.load(Relaxed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_have_the_numbers_of_the_kernel() {
        let known = [(1, "lookup"), (15, "read"), (25, "flush"), (33, "setlkw"), (35, "create"), (44, "readdirplus")];
        for (opcode, name) in known.into_iter().chain([(RENAME as usize, "rename"), (51, "tmpfile"), (52, "statx")]) {
            assert_eq!(OPERATIONS[opcode], name);
        }
    }
}
