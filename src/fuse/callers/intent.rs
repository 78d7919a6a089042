//! Whether a thread looks up a name in order to create it.
//!
//! The mount needs that for [`.snapshots`](crate::operations::snapshots): `mkdir .snapshots` succeeds only if the
//! lookup before it finds nothing. A lookup request does not say what the caller intends. But `/proc` shows the
//! thread's system call and its memory to those who may trace it.

use keelfs_base::limits::PATH_BYTES_MAX;
use keelfs_base::proc;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;

/// `/proc` shows the call of a thread only once the thread sleeps. The mount looks so often, with this pause.
const TRIES: usize = 200;
const PAUSE: Duration = Duration::from_micros(250);

/// The last name of the path that this thread is creating. `None`: it does something else, or cannot be seen. Blocks.
pub fn created_name(tid: u32) -> Option<Vec<u8>> {
    // The line has the number of the call in decimal, and then its arguments in hexadecimal.
    let line = system_call(tid)?;
    let mut words = line.split(' ');
    let call = words.next()?.parse().ok()?;
    let arguments: Vec<u64> = words.map_while(|word| u64::from_str_radix(word.strip_prefix("0x")?, 16).ok()).collect();
    let address = new_path(call, *arguments.first_chunk()?)?;

    let memory = File::open(proc::path(tid, "mem")?).ok()?;
    let mut buffer = [0; PATH_BYTES_MAX];
    let length = memory.read_at(&mut buffer, address).ok()?;
    let path = buffer[..length].split(|byte| *byte == 0).next()?;
    path.rsplit(|byte| *byte == b'/').find(|name| !name.is_empty()).map(<[u8]>::to_vec)
}

/// The number and the arguments of the thread's system call, as one line. Waits until the thread sleeps.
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

/// The address of the path that this system call creates. `None`: it creates nothing.
fn new_path(call: libc::c_long, arguments: [u64; 4]) -> Option<u64> {
    let creates = |flags: u64| flags & libc::O_CREAT as u64 != 0;
    let position = match call {
        libc::SYS_mkdirat | libc::SYS_mknodat => 1,
        libc::SYS_openat if creates(arguments[2]) => 1,
        libc::SYS_symlinkat => 2,
        libc::SYS_linkat | libc::SYS_renameat2 => 3,
        // The crate libc lacks this name of `renameat`.
        #[cfg(target_arch = "aarch64")]
        38 => 3,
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
    Some(arguments[position])
}
