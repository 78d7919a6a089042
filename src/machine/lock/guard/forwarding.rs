//! Passes the signals that the holder gets on to the command.

use super::signals::{KILL_ALL, PASSED, STOPS, TERMINATE_ALL};
use super::state::{EndRequest, Guard};
use crate::lock::processes::send;
use keelfs_fuse::LOST_GUARD_NAME;
use rustix::process::Signal;
use std::collections::BTreeSet;

impl Guard {
    pub(super) fn begin_killing(&mut self) {
        // The command's unwritten data must not reach the files once another holder has the lock. So the guard renames
        // itself. A mount that finds this name in `/proc` drops the command's dirty pages instead of writing them.
        let _ = rustix::thread::set_name(LOST_GUARD_NAME);
        self.is_lost = true;
        self.is_killing = true;
    }

    pub(super) fn handle_signal(&mut self, info: &libc::siginfo_t) {
        // SAFETY: the field is a number, and zero if the sender has not set it.
        let sender = unsafe { info.si_pid() };
        // For the value, see `PASSED`.
        //
        // SAFETY: the pointer is only compared, and is null if the sender has not set it.
        let is_of_terminal = unsafe { !info.si_value().sival_ptr.is_null() };
        match Signal::from_named_raw(info.si_signo) {
            Some(KILL_ALL) => self.begin_killing(),
            Some(TERMINATE_ALL) => {
                self.is_lost = true;
                self.signal_all(Signal::TERM);
                // A stopped process handles `SIGTERM` only when it is continued.
                self.signal_all(Signal::CONT);
            }
            Some(signal) if STOPS.contains(&signal) => self.was_suspended = true,
            Some(signal) if PASSED.contains(&signal) => {
                // The signal may leave orphans in other process sessions.
                self.keep_sids();
                // The first process signals its parent in the belief that this is `keelfs lock`. Other senders, such as
                // systemd, signal all processes of the command themselves.
                if sender == self.holder_pid || sender == self.first_process {
                    // A signal from the terminal has reached the whole foreground group, which is the holder's. The
                    // exception is `SIGHUP`, which sometimes reaches only the leader of the process session.
                    let has_reached_group = is_of_terminal && signal != Signal::HUP;
                    self.forward(signal, has_reached_group);
                }
            }
            _ => {}
        }
    }

    /// Sends a signal to the first process, or after its end to its orphans. No process should get the signal twice.
    fn forward(&mut self, signal: Signal, has_reached_group: bool) {
        let processes = self.command_processes();
        let reached = processes.iter().filter(|process| has_reached_group && process.group == self.holders_group);
        let mut told: BTreeSet<i32> = reached.map(|process| process.pid).collect();
        let receivers = if self.exit_code.is_none() { vec![self.first_process] } else { self.orphans() };
        send_once(receivers, signal, &mut told);

        // If this signal ends the first process, its orphans must get the signal too. That is needless after a Ctrl-C:
        // the terminal has signalled all programs in the foreground.
        let asks_to_end = signal == Signal::TERM || (signal == Signal::INT && !has_reached_group);
        if asks_to_end {
            self.end_request = Some(EndRequest { signal, told });
        }
    }

    /// A shell that is told to end does not tell the program for which it waits, and leaves it as an orphan.
    pub(super) fn forward_end_request(&mut self) {
        if self.exit_code.is_none() {
            return;
        }
        let Some(mut request) = self.end_request.take() else { return };
        send_once(self.orphans(), request.signal, &mut request.told);
        self.end_request = Some(request);
    }

    pub(super) fn signal_all(&self, signal: Signal) {
        let mut all: BTreeSet<i32> = self.command_processes().into_iter().map(|process| process.pid).collect();
        if self.exit_code.is_none() {
            all.insert(self.first_process);
        }
        for pid in all {
            send(pid, signal);
        }
    }
}

fn send_once(pids: Vec<i32>, signal: Signal, told: &mut BTreeSet<i32>) {
    for pid in pids {
        let is_new = told.insert(pid);
        if is_new {
            send(pid, signal);
        }
    }
}
