//! What Linux tells about other threads and processes, in `/proc` and through system calls.
//!
//! A FUSE request names only the id of the calling thread (`tid`). A thread may end at any moment, or be hidden from
//! this process, so each function has a result for that case. The id 0 means an unknown thread: FUSE gives it for a
//! caller outside the mount's pid namespace.
//!
//! Take care with a thread's file `stat`: [`read`] and [`parse`] block on it while the thread's process is in `execve`.
//! The file `syscall` can block in the same way. The file `status` does not.

use procfs_core::FromRead;
use std::path::PathBuf;
use std::sync::LazyLock;

/// Whether `/proc` belongs to the pid namespace of this process. FUSE requests give the ids that threads have in that
/// namespace, so only then can these ids be looked up in `/proc`.
pub fn is_own() -> bool {
    static IS_OWN: LazyLock<bool> = LazyLock::new(|| {
        let own_pid = std::process::id().to_string();
        std::fs::read_link("/proc/self").is_ok_and(|pid_in_proc| pid_in_proc.as_os_str() == own_pid.as_str())
    });
    *IS_OWN
}

/// `None`: `/proc` is of another pid namespace, where the id means another thread.
pub fn path(tid: u32, file: &str) -> Option<PathBuf> {
    is_own().then(|| format!("/proc/{tid}/{file}").into())
}

/// `None`: the thread has ended, or is hidden.
pub fn read(tid: u32, file: &str) -> Option<String> {
    // The kernel may have cut the name of a thread within a character.
    let bytes = std::fs::read(path(tid, file)?).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

pub fn parse<T: FromRead>(tid: u32, file: &str) -> Option<T> {
    T::from_read(read(tid, file)?.as_bytes()).ok()
}

pub fn status(tid: u32) -> Option<String> {
    read(tid, "status")
}

/// The value after this key in a [`status`]. The key includes its colon, as in `Tgid:`.
///
/// The parser of the crate procfs would cut the name of a thread at a colon. It also allocates memory for each of about
/// 60 lines, which delays the FUSE request.
pub fn field<'a>(status: &'a str, key: &str) -> Option<&'a str> {
    status.lines().find_map(|line| line.strip_prefix(key)).map(str::trim)
}

/// The first number after this key in the status of a thread.
pub fn number(tid: u32, key: &str) -> Option<u32> {
    let status = status(tid)?;
    let first_word = field(&status, key)?.split_whitespace().next()?;
    first_word.parse().ok()
}

/// The name of a thread. `None`: its process has ended, or is about to.
pub fn living_name(tid: u32) -> Option<String> {
    let status = status(tid)?;
    if !has_memory(&status) {
        return None;
    }
    field(&status, "Name:").map(String::from)
}

/// An exiting process gives up its memory before it closes its files, and its status then lacks the line `VmSize`.
fn has_memory(status: &str) -> bool {
    field(status, "VmSize:").is_some()
}

/// The id 1 does not suffice, because in a container, process 1 may be any program.
pub fn is_service_manager(tid: u32) -> bool {
    tid == 1 && matches!(living_name(tid).as_deref(), Some("systemd" | "init"))
}

/// Whether the thread is exiting: it still exists, but has given up its memory, and only closes its files.
pub fn is_exiting(tid: u32) -> bool {
    status(tid).is_some_and(|status| !has_memory(&status))
}

/// `false` also if the thread is hidden.
pub fn is_only_thread(tid: u32) -> bool {
    // The link count of the directory `task` is two, plus one for each thread. The status also has the number of
    // threads, but reading it would take several times as long.
    let Some(threads) = path(tid, "task") else { return false };
    rustix::fs::stat(threads).is_ok_and(|directory| directory.st_nlink == 3)
}

/// Whether all threads of a process are exiting, or have ended.
pub fn is_ending(pid: u32) -> bool {
    // If the threads cannot be listed, the process has either ended or is hidden.
    let Some(Ok(threads)) = path(pid, "task").map(std::fs::read_dir) else { return has_ended(pid) };
    numbers_in(threads).all(|tid| is_exiting(tid) || has_ended(tid))
}

/// Unlike a failed [`read`], this does not confuse a hidden thread with one that has ended.
pub fn has_ended(tid: u32) -> bool {
    // getsid(2) fails if the thread does not exist. An unknown thread (0) does not count as ended.
    // SAFETY: the call takes only a number.
    tid != 0 && unsafe { libc::getsid(tid as libc::pid_t) } < 0
}

/// The id of a thread's process session; 0 if the thread is unknown or has ended.
pub fn sid_of(tid: u32) -> u32 {
    // For the id 0, getsid(2) would return the session of this process.
    if tid == 0 {
        return 0;
    }
    // SAFETY: the call takes only a number.
    let sid = unsafe { libc::getsid(tid as libc::pid_t) };
    u32::try_from(sid).unwrap_or(0)
}

/// For an unknown thread (0), the result is 0 too. `None`: the thread has ended, or is hidden.
pub fn process_of(tid: u32) -> Option<u32> {
    if tid == 0 {
        return Some(0);
    }
    // Reading the status is not needed for a main thread, which has the id of its process. tgkill(2) takes the ids of a
    // process and of one of its threads, so with the same id twice, the call succeeds only for a main thread. If this
    // process may not signal that main thread, the call fails, and the status gives the same id.
    // SAFETY: the call takes only numbers, and the signal 0 is not sent.
    let is_main_thread = unsafe { libc::syscall(libc::SYS_tgkill, tid, tid, 0) } == 0;
    if is_main_thread { Some(tid) } else { number(tid, "Tgid:") }
}

/// The paths of the links in `/proc/TID/fd`. Empty if this process may not list them.
pub fn descriptors(tid: u32) -> impl Iterator<Item = PathBuf> {
    let entries = path(tid, "fd").and_then(|directory| std::fs::read_dir(directory).ok());
    entries.into_iter().flatten().filter_map(Result::ok).map(|entry| entry.path())
}

/// The ids of all processes that `/proc` lists. Empty without `/proc`.
pub fn processes() -> impl Iterator<Item = u32> {
    std::fs::read_dir("/proc").into_iter().flat_map(numbers_in)
}

/// A text that differs after each boot. Empty without `/proc`.
pub fn boot_id() -> String {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().into()
}

fn numbers_in(directory: std::fs::ReadDir) -> impl Iterator<Item = u32> {
    directory.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}
