//! Starts the command of `keelfs lock` as a child of the guard, so that the command dies if the guard dies.
//!
//! The [*guard*](super) is the process between `keelfs lock` and the user's command, and kills the command if the lock
//! is lost. A command that outlived its guard could go on without the lock.
//!
//! On a terminal, the command stays in the process group of `keelfs lock`, as with flock(1). Without a terminal, the
//! command gets a group of its own, which the kernel kills even if `keelfs lock` and the guard die together.

use super::signals::{checked, mask_signals};
use crate::lock::deadline;
use rustix::process::{Pid, Signal, set_parent_process_death_signal, setpgid};
use std::ffi::OsString;
use std::io::{PipeReader, PipeWriter, Result};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::Command;

/// The request of fcntl(2) that chooses the signal for a descriptor's events. The number is from fcntl.h.
const F_SETSIG: libc::c_int = 10;

/// Starts the command, and returns its pid.
///
/// The caller passes a pipe if there is no terminal. The command then gets its own process group, and each end of the
/// pipe is set to send `SIGKILL` to that group when the other end is closed. Only the guard keeps the pipe open, so the
/// kernel kills the group if the guard dies.
pub(super) fn start(words: &[OsString], pipe: Option<&(PipeReader, PipeWriter)>) -> Result<i32> {
    let own_group = match pipe {
        Some((reader, writer)) => Some((new_group()?, [reader.as_raw_fd(), writer.as_raw_fd()])),
        None => None,
    };
    // This runs in the new process, before it executes the command.
    let prepare = move || {
        // If the guard dies, the kernel kills at least this process, even without the pipe.
        set_parent_process_death_signal(Some(Signal::KILL))?;
        if let Some((group, pipe_ends)) = own_group {
            setpgid(None, Pid::from_raw(group))?;
            for end in pipe_ends {
                kill_group_on_event(end, group)?;
            }
        }
        // The guard blocks all signals, and the command must not inherit that.
        mask_signals(libc::SIG_UNBLOCK)
    };

    let mut command = Command::new(&words[0]);
    // The variable tells the guard where to find the timer of the lock's deadline, and is not meant for the command.
    command.args(&words[1..]).env_remove(deadline::VARIABLE);
    // SAFETY: the closure only makes system calls.
    unsafe { command.pre_exec(prepare) };
    Ok(command.spawn()?.id() as i32)
}

/// Has the kernel send `SIGKILL`, in place of `SIGIO`, to a process group when this end of a pipe becomes ready.
fn kill_group_on_event(end: RawFd, group: i32) -> Result<()> {
    for (request, value) in [(libc::F_SETOWN, -group), (F_SETSIG, libc::SIGKILL), (libc::F_SETFL, libc::O_ASYNC)] {
        // SAFETY: the descriptor is open, and these requests take an integer.
        checked(unsafe { libc::fcntl(end, request, value) })?;
    }
    Ok(())
}

/// Creates a process group for the command to join, and returns its id. The group's leader is a child that ends at
/// once, because the command must not be the leader: if the command is setsid(1) and leads a group, it forks, and does
/// not wait for its program.
///
/// The ended leader keeps the group in existence, because the guard collects that child only after the command has
/// joined.
fn new_group() -> Result<i32> {
    // SAFETY: the child only ends.
    let leader = unsafe { libc::fork() };
    if leader == 0 {
        // SAFETY: the call takes only a number.
        unsafe { libc::_exit(0) }
    }
    checked(leader)?;
    setpgid(Pid::from_raw(leader), None)?;
    Ok(leader)
}
