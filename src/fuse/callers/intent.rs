//! Which system call has caused a request, where the right reply depends on that, as for a lookup of
//! [`.snapshots`](crate::operations::snapshots).
//!
//! A request does not say what the caller intends. But `/proc` shows a thread's system call and its memory, if the
//! mount has the right to trace the thread. It shows them only once the thread sleeps, so the functions here block
//! while the thread is running.

use super::process::Process;
use keelfs_base::limits::PATH_BYTES_MAX;
use keelfs_base::proc;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;

const TRIES: usize = 200;
const PAUSE: Duration = Duration::from_micros(250);

/// The crate libc lacks this number for this architecture.
#[cfg(target_arch = "aarch64")]
const SYS_RENAMEAT: libc::c_long = 38;
/// The numbers of the calls in 32-bit programs for x86 and ARM. In a 64-bit program, they mean the same call, or one
/// that causes no such request.
const RENAMES_32: [libc::c_long; 5] = [38, 302, 329, 353, 382];
const FTRUNCATES_32: [libc::c_long; 2] = [93, 194];

/// Whether the thread may be in a rename whose new path ends with this name.
pub fn may_be_renaming_to(tid: u32, name: &[u8]) -> bool {
    // For a worker of io_uring, `/proc` shows the call in which the worker was created, or none.
    if Process::read(tid).is_some_and(|thread| thread.is_io_worker()) {
        return true;
    }
    may_be_renaming(tid) && created_name(tid).is_none_or(|created| created == name)
}

fn may_be_renaming(tid: u32) -> bool {
    call_number(tid).is_none_or(|call| match call {
        libc::SYS_renameat2 => true,
        #[cfg(target_arch = "x86_64")]
        libc::SYS_rename | libc::SYS_renameat => true,
        #[cfg(target_arch = "aarch64")]
        SYS_RENAMEAT => true,
        other => RENAMES_32.contains(&other),
    })
}

/// `None`: `/proc` does not show the thread's call.
pub fn is_truncating(tid: u32) -> Option<bool> {
    call_number(tid).map(|call| call == libc::SYS_ftruncate || FTRUNCATES_32.contains(&call))
}

fn call_number(tid: u32) -> Option<libc::c_long> {
    system_call(tid)?.split(' ').next()?.parse().ok()
}

/// The last name of the path that this thread is creating. `None`: the thread creates nothing, or `/proc` does not show
/// its call.
pub fn created_name(tid: u32) -> Option<Vec<u8>> {
    // The line has the number of the call in decimal, and then its arguments in hexadecimal.
    let line = system_call(tid)?;
    let mut words = line.split(' ');
    let call = words.next()?.parse().ok()?;
    let arguments: Vec<u64> = words.map_while(|word| u64::from_str_radix(word.strip_prefix("0x")?, 16).ok()).collect();
    let address = address_of_new_path(call, *arguments.first_chunk()?)?;

    let memory = File::open(proc::path(tid, "mem")?).ok()?;
    let mut buffer = [0; PATH_BYTES_MAX];
    let length = memory.read_at(&mut buffer, address).ok()?;
    let path = buffer[..length].split(|byte| *byte == 0).next()?;
    path.rsplit(|byte| *byte == b'/').find(|name| !name.is_empty()).map(<[u8]>::to_vec)
}

fn system_call(tid: u32) -> Option<String> {
    for _ in 0..TRIES {
        let line = proc::read(tid, "syscall")?;
        if line.trim() != "running" {
            return Some(line);
        }
        std::thread::sleep(PAUSE);
    }
    None
}

fn address_of_new_path(call: libc::c_long, arguments: [u64; 4]) -> Option<u64> {
    let creates = |flags: u64| flags & libc::O_CREAT as u64 != 0;
    let path_position = match call {
        libc::SYS_mkdirat | libc::SYS_mknodat => 1,
        libc::SYS_openat if creates(arguments[2]) => 1,
        libc::SYS_symlinkat => 2,
        libc::SYS_linkat | libc::SYS_renameat2 => 3,
        #[cfg(target_arch = "aarch64")]
        SYS_RENAMEAT => 3,
        // x86-64 also has the older forms of these calls.
        #[cfg(target_arch = "x86_64")]
        older => match older {
            libc::SYS_mkdir | libc::SYS_mknod | libc::SYS_creat => 0,
            libc::SYS_open if creates(arguments[1]) => 0,
            libc::SYS_symlink | libc::SYS_link | libc::SYS_rename => 1,
            libc::SYS_renameat => 3,
            _ => return None,
        },
        #[cfg(not(target_arch = "x86_64"))]
        _ => return None,
    };
    Some(arguments[path_position])
}
