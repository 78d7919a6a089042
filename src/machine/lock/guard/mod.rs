//! The guard, which starts the command, and ends when all processes of the command have ended. It kills them if the
//! holder dies, or has not renewed the lock by its deadline.
//!
//! For example, the command is a shell script that starts a program in the background, and ends. The shell is the
//! command's *first process*, whose exit code is that of the command. The program is now an *orphan*, a process whose
//! parent has ended, and may still use what the lock protects. The guard is a subreaper, so orphans become its
//! children, and it waits for them.
//!
//! The exception is a *daemon*, an orphan that has detached on purpose: the guard neither waits for it nor kills it. A
//! daemon is recognized by its *sid*, the id of its process session, which differs from the guard's.

mod daemons;
mod forwarding;
mod signals;
mod start;
mod state;
mod terminal;

pub use signals::{KILL_ALL, PASSED, STOPS, TERMINATE_ALL, checked, mask_signals};

use super::deadline::Deadline;
use crate::console::warn;
use crate::error::{Context, ExitResult};
use keelfs_base::text::plain;
use keelfs_fuse::GUARD_NAME;
use rustix::process::{Signal, WaitOptions, getpid, set_child_subreaper, setpgid};
use signals::next_signal;
use start::start;
use state::Guard;
use std::ffi::OsString;
use std::fs::File;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_millis(200);
const DAEMON_SEARCH_INTERVAL: Duration = Duration::from_secs(1);

// Exit codes, as shells use them.
const EXIT_CANNOT_RUN: i32 = 126;
const EXIT_NOT_FOUND: i32 = 127;
/// `timeout` and shells use the exit codes from this one upward to report that a timeout or a signal ended a program.
const EXIT_ENDED_MIN: i32 = 124;

/// Runs `keelfs guard`. The process starts with all signals blocked.
pub fn guard(words: &[OsString]) -> ExitResult {
    let _ = rustix::thread::set_name(GUARD_NAME);
    let deadline = Deadline::inherit().context(|| "cannot get the timer of `keelfs lock`".into())?;
    set_child_subreaper(Some(getpid())).context(|| "cannot adopt orphans".into())?;

    // The pipe must stay open until the guard exits: see `start`.
    let terminal = File::open("/dev/tty").ok();
    let pipe = std::io::pipe().context(|| "cannot make a pipe".into())?;
    let killing_pipe = terminal.is_none().then_some(&pipe);
    let first_process = start(words, killing_pipe).unwrap_or_else(|why| {
        warn(&format!("cannot run {}: {}", words[0].display(), plain(&why)));
        std::process::exit(if why.kind() == ErrorKind::NotFound { EXIT_NOT_FOUND } else { EXIT_CANNOT_RUN })
    });

    // SAFETY: the call has no arguments.
    let holder_pid = unsafe { libc::getppid() };
    // SAFETY: the call has no arguments.
    let holders_group = unsafe { libc::getpgrp() };
    // Leave the holder's group, so that the guard outlives a `SIGKILL` to that group.
    let _ = setpgid(None, None);
    let guard = Guard { holder_pid, holders_group, first_process, terminal, ..Guard::default() };
    std::process::exit(guard.run(&deadline))
}

impl Guard {
    /// Returns the exit code of the command.
    fn run(mut self, deadline: &Deadline) -> i32 {
        let mut looked_for_daemons = Instant::now();
        loop {
            // The wait ends at the deadline, unless the killing has begun: a passed deadline would make this loop spin.
            let mut pause = if self.is_killing { PAUSE } else { PAUSE.min(deadline.time_left()) };
            while let Some(signal) = next_signal(pause) {
                self.handle_signal(&signal);
                pause = Duration::ZERO;
            }
            if deadline.time_left().is_zero() {
                self.begin_killing();
            }

            let has_children = self.reap();
            if self.is_killing {
                self.signal_all(Signal::KILL);
            }
            self.forward_end_request();
            self.continue_stopped();

            // Check twice: if a process forks and ends while `/proc` is being read, one reading can miss both that
            // process and its child.
            if let Some(code) = self.exit_code
                && (!has_children || (self.awaited().is_empty() && self.awaited().is_empty()))
            {
                return code;
            }
            if looked_for_daemons.elapsed() >= DAEMON_SEARCH_INTERVAL {
                looked_for_daemons = Instant::now();
                self.find_daemons();
            }
        }
    }

    /// Returns whether a child is left.
    fn reap(&mut self) -> bool {
        loop {
            match rustix::process::wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if pid.as_raw_pid() == self.first_process && self.exit_code.is_none() => {
                    self.exit_code = status.exit_status().or(status.terminating_signal().map(|signal| 128 + signal));
                    // If the first process was ended by force, its orphans have not detached on purpose, even if they
                    // have another sid.
                    if self.exit_code.is_some_and(|code| code >= EXIT_ENDED_MIN) {
                        self.keep_sids();
                    }
                }
                Ok(Some(_other_child)) => {}
                Ok(None) => return true,
                // `wait` fails if there is no child.
                Err(_) => return false,
            }
        }
    }
}
