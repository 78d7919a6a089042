//! Starts the command so that it dies if the guard dies.
//!
//! On a terminal, the command stays in the holder's process group, as with flock(1). Without a terminal, the command
//! gets a group of its own, which the kernel kills even if the holder and the guard die together.

use super::signals::{checked, mask_signals};
use crate::lock::deadline;
use rustix::process::{Pid, Signal, set_parent_process_death_signal, setpgid};
use std::ffi::OsString;
use std::io::{PipeReader, PipeWriter, Result};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::Command;

/// From fcntl.h.
const F_SETSIG: libc::c_int = 10;

/// Returns the pid of the command.
///
/// The caller passes a pipe if there is no terminal. Each end of the pipe is set to send `SIGKILL` to the command's
/// group when the other end is closed. Only the guard keeps the pipe open, so the kernel kills the group if the guard
/// dies.
pub(super) fn start(words: &[OsString], pipe: Option<&(PipeReader, PipeWriter)>) -> Result<i32> {
    let own_group = match pipe {
        Some((reader, writer)) => Some((new_group()?, [reader.as_raw_fd(), writer.as_raw_fd()])),
        None => None,
    };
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
    command.args(&words[1..]).env_remove(deadline::VARIABLE);
    // SAFETY: the closure only makes system calls.
    unsafe { command.pre_exec(prepare) };
    Ok(command.spawn()?.id() as i32)
}

fn kill_group_on_event(end: RawFd, group: i32) -> Result<()> {
    for (request, value) in [(libc::F_SETOWN, -group), (F_SETSIG, libc::SIGKILL), (libc::F_SETFL, libc::O_ASYNC)] {
        // SAFETY: the descriptor is open, and these requests take an integer.
        checked(unsafe { libc::fcntl(end, request, value) })?;
    }
    Ok(())
}

/// Creates a process group for the command to join. The command must not be its leader: if setsid(1) leads a group, it
/// forks, and does not wait for its program.
///
/// So the leader is a child that ends at once. It keeps the group in existence, because the guard collects it only
/// after the command has joined.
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
