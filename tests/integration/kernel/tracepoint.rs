//! Delays a thread inside the kernel, at the tracepoint where the kernel has found cached pages.

use rustix::io::Errno;
use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_change};
use rustix::thread::UnshareFlags;
use std::fs;
use std::io::ErrorKind;
use std::os::fd::{FromRawFd, OwnedFd};

pub struct Tracepoint {
    pub id: u64,
    /// The kernel patches its own code when the first perf event opens, and when the last one closes. In QEMU 7.2, a
    /// busy guest can panic at that moment. These events delay nobody, because their thread has ended.
    _keeps_the_patch: Vec<OwnedFd>,
}

impl Tracepoint {
    /// The error says why this test cannot use the tracepoint.
    pub fn enable() -> Result<Tracepoint, String> {
        let enable = || {
            let id = read_id()?;
            match open_events(id) {
                Ok(events) => Ok(Tracepoint { id, _keeps_the_patch: events }),
                Err(error) if error.kind() == ErrorKind::Unsupported => Err("kernel: it has no perf events".into()),
                Err(error) => Err(format!("cannot open a perf event: {error}")),
            }
        };
        std::thread::spawn(enable).join().expect("a thread")
    }

    /// While the result exists, this thread records its stack many times at the tracepoint. That turns nanoseconds into
    /// a tenth of a millisecond.
    pub fn linger(&self) -> Vec<OwnedFd> {
        open_events(self.id).expect("perf events")
    }
}

fn read_id() -> Result<u64, String> {
    // Few machines have mounted tracefs. This mount ends with the thread.
    // SAFETY: the thread keeps sharing its descriptors.
    unsafe { rustix::thread::unshare_unsafe(UnshareFlags::NEWNS) }
        .and_then(|()| mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC))
        .and_then(|()| mount("tracefs", "/sys", "tracefs", MountFlags::empty(), None))
        .map_err(|error| match error {
            Errno::NODEV => "kernel: it has no tracefs".to_owned(),
            error => format!("cannot mount tracefs: {error}"),
        })?;
    let id = fs::read_to_string("/sys/events/filemap/mm_filemap_get_pages/id").map_err(|error| match error.kind() {
        ErrorKind::NotFound => "kernel: it lacks the tracepoint mm_filemap_get_pages of Linux 6.12".to_owned(),
        _ => format!("cannot read tracefs: {error}"),
    })?;
    Ok(id.trim().parse().expect("a number"))
}

fn open_events(id: u64) -> std::io::Result<Vec<OwnedFd>> {
    // `struct perf_event_attr`: a tracepoint, 64 bytes; its id, each time, with the stack.
    let event =
        [[2, 64].map(u32::to_ne_bytes).concat(), [id, 1, 32, 0, 0, 0, 0].map(u64::to_ne_bytes).concat()].concat();
    const CLOSE_ON_EXEC: libc::c_ulong = 8;
    // SAFETY: the kernel reads these 64 bytes, and returns a descriptor that nobody else has.
    let open = |_| unsafe {
        let descriptor = libc::syscall(libc::SYS_perf_event_open, event.as_ptr(), 0, -1, -1, CLOSE_ON_EXEC);
        (descriptor >= 0).then(|| OwnedFd::from_raw_fd(descriptor as i32)).ok_or_else(std::io::Error::last_os_error)
    };
    (0..30).map(open).collect()
}
