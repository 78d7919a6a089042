//! The process between `keelfs lock` and its command. It ends when all processes of the command have ended, and kills
//! them if `keelfs lock` dies or misses its deadline. Orphans become its children, so it finds them in any group or
//! process session. A *sid* is the id of such a session, as in setsid(2).
//!
//! A *daemon* does not belong to the command: an orphan in another process session, unless a signal has made it one.
//!
//! On a terminal, the command stays in the process group of `keelfs lock`, as with flock(1). Elsewhere it gets its own,
//! which the kernel kills even if both processes of keelfs die together.

use super::deadline::{self, Deadline};
use super::processes::{Process, descendants, own_pid, send, sid_of};
use crate::fuse::{GUARD_NAME, LOST_GUARD_NAME};
use crate::machine::console::warn;
use crate::machine::error::{Context, ExitResult};
use crate::text::plain;
use rustix::process::{
    Pid, Signal, WaitOptions, getpid, set_child_subreaper, set_parent_process_death_signal, setpgid,
};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::File;
use std::io::{Error, ErrorKind, PipeReader, PipeWriter, Result};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::{Duration, Instant};

/// The signals that the command gets too. They come with a value that is set if the terminal has sent them.
pub const PASSED: [Signal; 6] = [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];
/// The signals with which a terminal stops a process group.
pub const STOPS: [Signal; 3] = [Signal::TSTP, Signal::TTIN, Signal::TTOU];
/// The orders to send `SIGTERM` and `SIGKILL` to all processes.
pub const TERMINATE_ALL: Signal = Signal::ALARM;
pub const KILL_ALL: Signal = Signal::VTALARM;

const PAUSE: Duration = Duration::from_millis(200);
/// An orphan becomes a daemon after one to two times this. The signal that has ended its parent arrives sooner.
const DAEMON_TIME: Duration = Duration::from_secs(1);
/// From fcntl.h.
const F_SETSIG: libc::c_int = 10;

#[derive(Default)]
struct Guard {
    holder: i32,
    holders_group: i32,
    command: i32,
    /// As a shell reports it.
    code: Option<i32>,
    /// Sids: of daemons, of recent orphans, and those that belong to the command for good.
    daemons: BTreeSet<i32>,
    orphaned: BTreeSet<i32>,
    kept: BTreeSet<i32>,
    is_lost: bool,
    is_killing: bool,
    /// A request to end, and the processes that have got it.
    ending: Option<(Signal, BTreeSet<i32>)>,
    terminal: Option<File>,
    /// The group of the command that has the terminal instead of the holder's.
    borrower: Option<i32>,
    /// The terminal has stopped the holder's group. Some programs then stop themselves with `SIGSTOP`.
    was_suspended: bool,
}

/// `keelfs guard`. It starts with all signals blocked.
pub fn guard(words: &[OsString]) -> ExitResult {
    let _ = rustix::thread::set_name(GUARD_NAME);
    let deadline = Deadline::inherit().context(|| "cannot get the timer of `keelfs lock`".into())?;
    set_child_subreaper(Some(getpid())).context(|| "cannot adopt orphans".into())?;
    let (terminal, pipe) = (File::open("/dev/tty").ok(), std::io::pipe().context(|| "cannot make a pipe".into())?);
    let command = start(words, terminal.is_none().then_some(&pipe)).unwrap_or_else(|why| {
        warn(&format!("cannot run {}: {}", words[0].display(), plain(&why)));
        // As a shell does.
        std::process::exit(if why.kind() == ErrorKind::NotFound { 127 } else { 126 })
    });
    // SAFETY: the calls have no arguments.
    let (holder, holders_group) = unsafe { (libc::getppid(), libc::getpgrp()) };
    // So that it outlives a `SIGKILL` to that group.
    let _ = setpgid(None, None);
    std::process::exit(Guard { holder, holders_group, command, terminal, ..Guard::default() }.run(&deadline))
}

/// With a pipe, each end sends `SIGKILL` to the command's own group when the other one is closed.
fn start(words: &[OsString], pipe: Option<&(PipeReader, PipeWriter)>) -> Result<i32> {
    let ends = pipe.map(|(reader, writer)| [reader.as_raw_fd(), writer.as_raw_fd()]);
    let group = pipe.map(|_| new_group()).transpose()?.unwrap_or(0);
    let prepare = move || {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        for end in ends.into_iter().flatten() {
            setpgid(None, Pid::from_raw(group))?;
            for (request, value) in
                [(libc::F_SETOWN, -group), (F_SETSIG, libc::SIGKILL), (libc::F_SETFL, libc::O_ASYNC)]
            {
                // SAFETY: the descriptor is open, and these requests take an integer.
                checked(unsafe { libc::fcntl(end, request, value) })?;
            }
        }
        mask_signals(libc::SIG_UNBLOCK)
    };
    let mut command = Command::new(&words[0]);
    command.env_remove(deadline::VARIABLE);
    // SAFETY: the closure only makes system calls.
    Ok(unsafe { command.args(&words[1..]).pre_exec(prepare) }.spawn()?.id() as i32)
}

/// A group whose leader ends at once. The command must not lead it: then setsid(1) would fork, and not wait.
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

impl Guard {
    fn run(mut self, deadline: &Deadline) -> i32 {
        let mut sorted = Instant::now();
        loop {
            let mut pause = if self.is_killing { PAUSE } else { PAUSE.min(deadline.time_left()) };
            while let Some(signal) = next_signal(std::mem::take(&mut pause)) {
                self.obey(&signal);
            }
            if deadline.time_left().is_zero() {
                self.begin_killing();
            }
            let has_children = self.reap();
            if self.is_killing {
                self.signal_all(Signal::KILL);
            }
            self.end_heirs();
            self.share_terminal();
            // Twice, because a list misses the child of a process that ends meanwhile.
            if let Some(code) =
                self.code.filter(|_| !has_children || self.has_only_daemons() && self.has_only_daemons())
            {
                return code;
            }
            if sorted.elapsed() >= DAEMON_TIME {
                sorted = Instant::now();
                self.find_daemons();
            }
        }
    }

    fn begin_killing(&mut self) {
        // From now on, mounts drop the dirty pages of the command.
        let _ = rustix::thread::set_name(LOST_GUARD_NAME);
        self.is_lost = true;
        self.is_killing = true;
    }

    fn obey(&mut self, info: &libc::siginfo_t) {
        // SAFETY: the fields are numbers, and all zeros if the sender has not set them.
        let (sender, is_of_terminal) = unsafe { (info.si_pid(), !info.si_value().sival_ptr.is_null()) };
        match Signal::from_named_raw(info.si_signo) {
            Some(KILL_ALL) => self.begin_killing(),
            Some(TERMINATE_ALL) => {
                self.is_lost = true;
                self.signal_all(Signal::TERM);
                self.signal_all(Signal::CONT);
            }
            Some(signal) if STOPS.contains(&signal) => self.was_suspended = true,
            Some(signal) if PASSED.contains(&signal) => {
                self.keep_sids();
                // Others, such as systemd, send it to all processes themselves.
                if sender == self.holder || sender == self.command {
                    self.pass(signal, is_of_terminal && signal != Signal::HUP);
                }
            }
            _ => {}
        }
    }

    /// Send a signal to the command, or after its end to the processes that it has left.
    fn pass(&mut self, signal: Signal, has_reached_group: bool) {
        let members = self.members();
        let reached = members.iter().filter(|member| has_reached_group && member.group == self.holders_group);
        let mut told: BTreeSet<i32> = reached.map(|member| member.pid).collect();
        let first = if self.code.is_none() { vec![self.command] } else { self.heirs() };
        first.into_iter().filter(|pid| told.insert(*pid)).for_each(|pid| send(pid, signal));
        if signal == Signal::TERM || signal == Signal::INT && !has_reached_group {
            self.ending = Some((signal, told));
        }
    }

    /// A shell that is told to end does not tell the program for which it waits.
    fn end_heirs(&mut self) {
        if let Some((signal, mut told)) = self.ending.take_if(|_| self.code.is_some()) {
            self.heirs().into_iter().filter(|pid| told.insert(*pid)).for_each(|pid| send(pid, signal));
            self.ending = Some((signal, told));
        }
    }

    fn signal_all(&self, signal: Signal) {
        let members = self.members().into_iter().map(|member| member.pid);
        let all: BTreeSet<i32> = members.chain(self.code.is_none().then_some(self.command)).collect();
        all.into_iter().for_each(|pid| send(pid, signal));
    }

    /// `false`: no child is left.
    fn reap(&mut self) -> bool {
        loop {
            match rustix::process::wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if pid.as_raw_pid() == self.command && self.code.is_none() => {
                    self.code = status.exit_status().or(status.terminating_signal().map(|signal| 128 + signal));
                    // From 124 on, `timeout` and shells report that a program was ended.
                    if self.code >= Some(124) {
                        self.keep_sids();
                    }
                }
                Ok(Some(_)) => {}
                left => return left.is_ok(),
            }
        }
    }

    // --- which processes belong to the command

    fn members(&self) -> Vec<Process> {
        descendants(|pid| !self.daemons.contains(&sid_of(pid)))
    }

    /// The members whose parents have ended.
    fn heirs(&self) -> Vec<i32> {
        self.members().iter().filter(|member| member.parent == own_pid()).map(|member| member.pid).collect()
    }

    fn keep_sids(&mut self) {
        self.kept = self.members().iter().map(|member| member.sid).collect();
    }

    /// The members that are no daemons, and cannot become ones as things stand.
    fn awaited(&self) -> Vec<Process> {
        descendants(|pid| {
            let sid = sid_of(pid);
            let is_kept = self.is_lost || pid == self.command || sid == sid_of(0) || self.kept.contains(&sid);
            !self.daemons.contains(&sid) && (is_kept || Process::read(pid).is_some_and(|it| it.parent != own_pid()))
        })
    }

    fn has_only_daemons(&self) -> bool {
        self.awaited().is_empty()
    }

    fn find_daemons(&mut self) {
        // This saves reading all of `/proc`.
        if std::fs::read_to_string("/proc/thread-self/children").is_ok_and(|all| all.trim().parse() == Ok(self.command))
        {
            return (self.daemons, self.orphaned) = Default::default();
        }
        let sids = |all: Vec<Process>| all.iter().map(|process| process.sid).collect::<BTreeSet<i32>>();
        let orphaned = &sids(descendants(|_| true)) - &sids(self.awaited());
        self.daemons = &orphaned & &self.orphaned;
        self.orphaned = orphaned;
    }

    // --- the terminal

    /// The holder never stops, because it must renew the lock. So its shell continues nobody, and this does, whenever
    /// the job is in the foreground. Another group, such as that of `timeout`, gets the terminal when it needs it.
    fn share_terminal(&mut self) {
        let Some(terminal) = self.terminal.as_ref().map(File::as_raw_fd) else { return };
        // SAFETY: the calls take only numbers.
        let (foreground, give) = unsafe { (libc::tcgetpgrp(terminal), |group| libc::tcsetpgrp(terminal, group) == 0) };
        if foreground != self.holders_group && Some(foreground) != self.borrower {
            return;
        }
        let members = descendants(|pid| sid_of(pid) == sid_of(0));
        if self.borrower.take_if(|group| members.iter().all(|member| member.group != *group)).is_some() {
            give(self.holders_group);
        }
        for Process { pid, group, stopped_by, .. } in members {
            match stopped_by {
                Some(libc::SIGSTOP) if !self.was_suspended && group == self.holders_group => {}
                Some(_) if group == foreground => send(pid, Signal::CONT),
                Some(_) if give(group) => {
                    self.borrower = Some(group).filter(|group| *group != self.holders_group);
                    send(pid, Signal::CONT);
                }
                _ => {}
            }
        }
    }
}

fn all_signals() -> libc::sigset_t {
    // SAFETY: the call fills the set.
    unsafe {
        let mut all = std::mem::zeroed();
        libc::sigfillset(&mut all);
        all
    }
}

/// `how`: `SIG_BLOCK` or `SIG_UNBLOCK`.
pub fn mask_signals(how: libc::c_int) -> Result<()> {
    // SAFETY: the pointer is valid.
    checked(unsafe { libc::sigprocmask(how, &all_signals(), std::ptr::null_mut()) })
}

/// `within`: less than a second.
fn next_signal(within: Duration) -> Option<libc::siginfo_t> {
    let time = libc::timespec { tv_sec: 0, tv_nsec: within.subsec_nanos().into() };
    // SAFETY: all zeros are a valid value, and the pointers are valid.
    unsafe {
        let mut info = std::mem::zeroed();
        (libc::sigtimedwait(&all_signals(), &mut info, &time) > 0).then_some(info)
    }
}

pub fn checked(result: libc::c_int) -> Result<()> {
    if result < 0 { Err(Error::last_os_error()) } else { Ok(()) }
}
