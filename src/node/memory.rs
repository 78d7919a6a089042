//! Memory limits. A node holds the names and attributes of all files in memory, so it fails when the tree outgrows its
//! memory.
//!
//! [`watch`] logs a warning when the memory in use approaches a limit. If an allocation fails, [`Allocator`] prints how
//! much memory the node needs. Often only the warning appears, because by default Linux lets allocations succeed, and
//! kills the process later.

use keelfs_base::proc;
use keelfs_base::text::size;
use keelfs_fs::{Answer, Query, State};
use keelfs_raft::Replica;
use rustix::process::{Resource, getrlimit};
use std::alloc::{GlobalAlloc, Layout, System};
use std::fmt;
use std::fs::read_to_string;
use std::io::Write;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// The memory to plan for each file (docs/performance.md), and for a node without files (docs/machines.md).
const FILE_BYTES: u64 = 940;
const BASE_BYTES: u64 = 400 << 20;
/// How many times larger a state is in memory than in a Raft snapshot. A small file takes about 90 bytes in a Raft
/// snapshot, and [`FILE_BYTES`] in memory.
const SNAPSHOT_TIMES: u64 = 10;
const MIB: u64 = 1 << 20;

/// An estimate of the bytes that this node needs. It is 0 before the first estimate, and in processes that are not
/// nodes.
static NEEDED: AtomicU64 = AtomicU64::new(0);

/// The system's allocator. Reports a failed allocation on standard error; the program then aborts.
pub struct Allocator;

impl Allocator {
    fn checked(memory: *mut u8, bytes: usize) -> *mut u8 {
        static EXPLAINED: AtomicBool = AtomicBool::new(false);
        if !memory.is_null() {
            return memory;
        }
        let was_explained = EXPLAINED.swap(true, Relaxed);
        if !was_explained {
            // There is no memory to allocate, so the message is formatted in a buffer on the stack.
            let mut line = [0; 600];
            let mut rest = &mut line[..];
            let _ = write!(rest, "{}", FailedAllocation { bytes: bytes as u64, needed: NEEDED.load(Relaxed) });
            let unused = rest.len();
            let _ = std::io::stderr().write_all(&line[..line.len() - unused]);
        }
        memory
    }
}

// SAFETY: all calls go to the system's allocator unchanged, and so do their results.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        Allocator::checked(unsafe { System.alloc(layout) }, layout.size())
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        Allocator::checked(unsafe { System.alloc_zeroed(layout) }, layout.size())
    }

    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        Allocator::checked(unsafe { System.realloc(memory, layout, bytes) }, bytes)
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        unsafe { System.dealloc(memory, layout) }
    }
}

struct FailedAllocation {
    bytes: u64,
    needed: u64,
}

impl fmt::Display for FailedAllocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "keelfs: out of memory: cannot allocate {} bytes. ", self.bytes)?;
        if self.needed > 0 {
            write!(
                f,
                "This node needs about {} MiB, and {FILE_BYTES} bytes more for each new file. Acknowledged data is \
                 not lost: ",
                self.needed / MIB
            )?;
        }
        writeln!(
            f,
            "raise the limit (MemoryMax= of the service, `ulimit -v`, or the memory of the machine) and start it again"
        )
    }
}

/// Set the first estimate of the needed memory, from the size of the Raft snapshot that the node is about to load.
pub fn expect(snapshot_bytes: u64) {
    NEEDED.store(BASE_BYTES + SNAPSHOT_TIMES * snapshot_bytes, Relaxed);
}

fn needed(state: &State) -> u64 {
    let inodes = match state.answer(&Query::Usage) {
        Ok(Answer::Usage(usage)) => usage.inodes,
        _ => 0,
    };
    BASE_BYTES + inodes * FILE_BYTES
}

/// Until `stop`, keep the estimate of the needed memory current, and log a warning whenever a limit comes close.
pub async fn watch(replica: Replica, stop: CancellationToken) {
    let mut is_close = false;
    while stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
        let needed = needed(&replica.state());
        NEEDED.store(needed, Relaxed);
        let percent_used = |limit: &Limit| limit.used * 100 / limit.bytes.max(1);
        let tightest = limits().into_iter().max_by_key(percent_used);
        let was_close = is_close;
        is_close = tightest.as_ref().is_some_and(|limit| limit.is_close(was_close));
        if let Some(limit) = tightest
            && is_close
            && !was_close
        {
            tracing::warn!(
                "memory is running short: {} of {} are in use ({}). This node needs about {}, and {FILE_BYTES} bytes more \
                 for each new file: raise the limit before the node fails",
                size(limit.used),
                size(limit.bytes),
                limit.what,
                size(needed)
            );
        }
    }
}

/// A limit on the memory of this process.
#[derive(Debug, PartialEq, Eq)]
pub struct Limit {
    /// Which limit this is, in words for the operator.
    what: &'static str,
    pub used: u64,
    pub bytes: u64,
}

impl Limit {
    /// `was_close` is the result of the previous check.
    pub fn is_close(&self, was_close: bool) -> bool {
        let tenths = if was_close { 8 } else { 9 };
        self.used * 10 >= self.bytes * tenths
    }
}

fn limits() -> Vec<Limit> {
    let status = read_to_string("/proc/self/status").unwrap_or_default();
    [address_space(&status), control_group(&status), machine()].into_iter().flatten().collect()
}

/// `status` is the text of `/proc/self/status`.
fn address_space(status: &str) -> Option<Limit> {
    let bytes = getrlimit(Resource::As).current?;
    Some(Limit { what: "address space, `ulimit -v`", used: field_bytes(status, "VmSize:")?, bytes })
}

/// The memory of this machine, and how much of it all programs use.
pub fn machine() -> Option<Limit> {
    let text = read_to_string("/proc/meminfo").ok()?;
    let bytes = field_bytes(&text, "MemTotal:")?;
    let available = field_bytes(&text, "MemAvailable:")?;
    Some(Limit { what: "the whole machine", used: bytes.saturating_sub(available), bytes })
}

/// Without a limit, `memory.max` holds the word `max`, which gives `None`.
fn control_group(status: &str) -> Option<Limit> {
    let path = keelfs_base::cgroup::of(std::process::id())?;
    let bytes = read_to_string(format!("/sys/fs/cgroup{path}/memory.max")).ok()?.trim().parse().ok()?;
    Some(Limit { what: "control group, MemoryMax=", used: field_bytes(status, "VmRSS:")?, bytes })
}

/// The bytes that a line such as `VmRSS: 1234 kB` gives in the text of a /proc file. The crate procfs is not used here:
/// its parser demands many other lines, which the emulated /proc of a container may lack.
fn field_bytes(text: &str, name: &str) -> Option<u64> {
    let number = proc::field(text, name)?.split_whitespace().next()?;
    let kib: u64 = number.parse().ok()?;
    Some(kib << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_allocation_reports_the_needed_memory_and_the_remedy() {
        let message = FailedAllocation { bytes: 4096, needed: 1300 * MIB }.to_string();
        assert!(
            message.contains("4096 bytes") && message.contains("about 1300 MiB") && message.contains("MemoryMax="),
            "{message}"
        );
        assert!(message.len() < 600 - 40, "it fits also with the longest numbers: {}", message.len());
        assert!(!FailedAllocation { bytes: 1, needed: 0 }.to_string().contains("node"), "this process is not a node");
    }

    #[test]
    fn the_limits_of_this_process_are_found() {
        let limits = limits();
        let machine = limits.last().expect("at least the machine's memory");
        assert!(machine.used > 0 && machine.used < machine.bytes, "{machine:?}");
        let limit = |used| Limit { what: "", used, bytes: 100 };
        assert!(!limit(89).is_close(false) && limit(90).is_close(false) && limit(80).is_close(true));
        assert!(!limit(79).is_close(true));
    }
}
