//! Does a shell's job control for the command of `keelfs lock`, for example after Ctrl-Z.
//!
//! `keelfs lock`, the *holder* of the lock, starts a helper process, the [*guard*](super), which starts the command in
//! the holder's process group. Only one group is in the terminal's *foreground*. The kernel stops that group at a
//! Ctrl-Z, and stops any other group that reads from the terminal. The guard continues such processes, and gives their
//! group the terminal if necessary.

use super::state::Guard;
use crate::lock::processes::{Process, descendants, own_sid, send, sid_of};
use rustix::process::Signal;
use std::fs::File;
use std::os::fd::{AsRawFd, RawFd};

impl Guard {
    /// Continues the stopped processes of the command, whenever `keelfs lock` is in the terminal's foreground.
    ///
    /// Normally the user's shell continues a stopped job. But the holder never stops, because it must renew the lock.
    /// So the shell sees no stopped job, and the guard must do this work.
    pub(super) fn continue_stopped(&mut self) {
        let Some(terminal) = self.terminal.as_ref().map(File::as_raw_fd) else { return };
        // SAFETY: the call takes only a number.
        let foreground = unsafe { libc::tcgetpgrp(terminal) };
        let is_in_foreground = foreground == self.holders_group || Some(foreground) == self.group_given_terminal;
        if !is_in_foreground {
            return;
        }

        // Job control concerns only the processes in the guard's own process session, to which the terminal belongs.
        let processes = descendants(|pid| sid_of(pid) == own_sid());
        // If the group that was given the terminal has ended, the holder's group gets the terminal back.
        let has_ended = |group: i32| processes.iter().all(|process| process.group != group);
        if self.group_given_terminal.is_some_and(has_ended) {
            self.group_given_terminal = None;
            give_terminal(terminal, self.holders_group);
        }

        for Process { pid, group, stopped_by, .. } in processes {
            let Some(signal) = stopped_by else { continue };
            // A `SIGSTOP` has two possible causes. A program may have stopped itself after a Ctrl-Z, and must be
            // continued. Or somebody has run `kill -STOP`, which must stay in effect. The guard learns of a Ctrl-Z
            // (`was_suspended`) only if it has hit the holder's group. In any other group, the guard cannot tell the
            // two causes apart, and always continues the process.
            let is_stopped_on_purpose = signal == libc::SIGSTOP && !self.was_suspended && group == self.holders_group;
            if is_stopped_on_purpose {
                continue;
            }
            // A process in a background group, such as the group that `timeout` creates, would stop again as soon as it
            // uses the terminal. So its group gets the terminal first.
            if group != foreground {
                let has_terminal = give_terminal(terminal, group);
                if !has_terminal {
                    continue;
                }
                self.group_given_terminal = (group != self.holders_group).then_some(group);
            }
            send(pid, Signal::CONT);
        }
    }
}

/// Makes a process group the foreground group of the terminal. Returns whether that has succeeded.
fn give_terminal(terminal: RawFd, group: i32) -> bool {
    // SAFETY: the call takes only numbers.
    unsafe { libc::tcsetpgrp(terminal, group) == 0 }
}
