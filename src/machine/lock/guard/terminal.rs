//! Does a shell's job control for the command, for example after Ctrl-Z.
//!
//! Normally the user's shell continues a stopped job. But the holder never stops, because it must renew the lock. So
//! the shell sees no stopped job, and the guard must do this work.

use super::state::Guard;
use crate::lock::processes::{Process, descendants, own_sid, send, sid_of};
use rustix::process::Signal;
use std::fs::File;
use std::os::fd::{AsRawFd, RawFd};

impl Guard {
    pub(super) fn continue_stopped(&mut self) {
        let Some(terminal) = self.terminal.as_ref().map(File::as_raw_fd) else { return };
        // SAFETY: the call takes only a number.
        let foreground = unsafe { libc::tcgetpgrp(terminal) };
        let is_in_foreground = foreground == self.holders_group || Some(foreground) == self.group_given_terminal;
        if !is_in_foreground {
            return;
        }

        // The terminal belongs to the guard's own process session.
        let processes = descendants(|pid| sid_of(pid) == own_sid());
        let has_ended = |group: i32| processes.iter().all(|process| process.group != group);
        if self.group_given_terminal.is_some_and(has_ended) {
            self.group_given_terminal = None;
            give_terminal(terminal, self.holders_group);
        }

        for Process { pid, group, stopped_by, .. } in processes {
            let Some(signal) = stopped_by else { continue };
            // A program that has stopped itself after a Ctrl-Z must be continued, but a `kill -STOP` must stay in
            // effect. The guard learns of a Ctrl-Z only if it has hit the holder's group. In any other group, it cannot
            // tell the two apart, and always continues the process.
            let is_stopped_on_purpose = signal == libc::SIGSTOP && !self.was_suspended && group == self.holders_group;
            if is_stopped_on_purpose {
                continue;
            }
            // A process in a background group, such as the group that `timeout` creates, would stop again as soon as it
            // uses the terminal.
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

fn give_terminal(terminal: RawFd, group: i32) -> bool {
    // SAFETY: the call takes only numbers.
    unsafe { libc::tcsetpgrp(terminal, group) == 0 }
}
