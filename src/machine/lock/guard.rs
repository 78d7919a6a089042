//! The *guard*: the process between the holder (`keelfs lock`) and its command. It ends when all processes of the
//! command have ended, and kills them if the holder dies or misses its deadline.
//!
//! For example, the command is a shell script that starts a program in the background, and ends. The program is now an
//! *orphan*, and may still use what the lock protects. The guard is a subreaper, so orphans become its children. It
//! finds them in any group or process session, and waits for them. A *sid* is the id of such a session: see setsid(2).
//!
//! The exception is a *daemon*, which does not belong to the command: an orphan in another process session. But if a
//! signal has ended its parent, the orphan has not detached on purpose, and still belongs to the command.
//!
//! On a terminal, the command stays in the process group of `keelfs lock`, as with flock(1). Elsewhere it gets its own,
//! which the kernel kills even if both processes of keelfs die together.

use super::deadline::{self, Deadline};
use super::processes::{Process, descendants, own_pid, own_sid, send, sid_of};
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
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::{Duration, Instant};

/// The signals that the holder passes on to the command. Each comes with a value that is set if the terminal sent it.
pub const PASSED: [Signal; 6] = [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];
/// The signals with which a terminal stops a process group.
pub const STOPS: [Signal; 3] = [Signal::TSTP, Signal::TTIN, Signal::TTOU];
/// The signals by which the holder orders the guard to send `SIGTERM` and `SIGKILL` to all processes of the command.
pub const TERMINATE_ALL: Signal = Signal::ALARM;
pub const KILL_ALL: Signal = Signal::VTALARM;

/// The longest wait for a signal, before the guard checks its processes again.
const PAUSE: Duration = Duration::from_millis(200);
/// An orphan counts as a daemon after one to two times this. If a signal has ended its parent, the guard gets that
/// signal sooner.
const DAEMON_TIME: Duration = Duration::from_secs(1);
/// From fcntl.h.
const F_SETSIG: libc::c_int = 10;

// Exit codes, as shells use them.
const EXIT_CANNOT_RUN: i32 = 126;
const EXIT_NOT_FOUND: i32 = 127;
/// From this exit code on, `timeout` and shells report that a program was ended.
const EXIT_ENDED_MIN: i32 = 124;

/// What the guard knows about its command.
#[derive(Default)]
struct Guard {
    /// The pid and the process group of the holder.
    holder: i32,
    holders_group: i32,
    /// The pid of the command's first process.
    command: i32,
    /// The exit code of that process, as a shell reports it. `None`: it still runs.
    code: Option<i32>,
    /// The sids of daemons.
    daemons: BTreeSet<i32>,
    /// The sids that had only orphans at the last look. At the next look, they count as those of daemons.
    orphaned: BTreeSet<i32>,
    /// The sids that belong to the command for good, because the command had them when a signal arrived or ended it.
    kept: BTreeSet<i32>,
    /// The lock is lost. From then on, no orphan becomes a daemon.
    is_lost: bool,
    /// Each round sends `SIGKILL` to all processes of the command.
    is_killing: bool,
    /// A signal that has asked the command to end, and the processes that have got it.
    end_request: Option<(Signal, BTreeSet<i32>)>,
    terminal: Option<File>,
    /// The process group of the command that has the terminal instead of the holder's group.
    borrower: Option<i32>,
    /// The terminal has stopped the holder's group. Some programs then stop themselves with `SIGSTOP`.
    was_suspended: bool,
}

/// Runs `keelfs guard` with this command, and exits with its code. The process starts with all signals blocked.
pub fn guard(words: &[OsString]) -> ExitResult {
    let _ = rustix::thread::set_name(GUARD_NAME);
    let deadline = Deadline::inherit().context(|| "cannot get the timer of `keelfs lock`".into())?;
    set_child_subreaper(Some(getpid())).context(|| "cannot adopt orphans".into())?;

    let terminal = File::open("/dev/tty").ok();
    let pipe = std::io::pipe().context(|| "cannot make a pipe".into())?;
    let command = start(words, terminal.is_none().then_some(&pipe)).unwrap_or_else(|why| {
        warn(&format!("cannot run {}: {}", words[0].display(), plain(&why)));
        std::process::exit(if why.kind() == ErrorKind::NotFound { EXIT_NOT_FOUND } else { EXIT_CANNOT_RUN })
    });

    // SAFETY: the call has no arguments.
    let holder = unsafe { libc::getppid() };
    // SAFETY: the call has no arguments.
    let holders_group = unsafe { libc::getpgrp() };
    // Leave the holder's group, so that the guard outlives a `SIGKILL` to that group.
    let _ = setpgid(None, None);
    let guard = Guard { holder, holders_group, command, terminal, ..Guard::default() };
    std::process::exit(guard.run(&deadline))
}

/// Starts the command, and returns its pid.
///
/// With a pipe, the command gets its own process group, and each end of the pipe is set to send `SIGKILL` to that group
/// when the other end is closed. Only the guard keeps the pipe open, so the kernel kills the group if the guard dies.
fn start(words: &[OsString], pipe: Option<&(PipeReader, PipeWriter)>) -> Result<i32> {
    let ends = pipe.map(|(reader, writer)| [reader.as_raw_fd(), writer.as_raw_fd()]);
    let group = if pipe.is_some() { new_group()? } else { 0 };
    let prepare = move || {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        for end in ends.into_iter().flatten() {
            setpgid(None, Pid::from_raw(group))?;
            kill_group_on_event(end, group)?;
        }
        mask_signals(libc::SIG_UNBLOCK)
    };

    let mut command = Command::new(&words[0]);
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

/// Creates a process group whose leader ends at once. The command must not lead its group: then setsid(1) would fork,
/// and not wait.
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
    /// Watches the command until all its processes have ended, and returns its exit code.
    fn run(mut self, deadline: &Deadline) -> i32 {
        let mut looked_for_daemons = Instant::now();
        loop {
            // Wait for one signal, and then handle the other pending ones without waiting.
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
            self.end_orphans();
            self.share_terminal();

            // Look twice, because a list misses the child of a process that ends meanwhile.
            if let Some(code) = self.code
                && (!has_children || (self.has_only_daemons() && self.has_only_daemons()))
            {
                return code;
            }
            if looked_for_daemons.elapsed() >= DAEMON_TIME {
                looked_for_daemons = Instant::now();
                self.find_daemons();
            }
        }
    }

    fn begin_killing(&mut self) {
        // Mounts recognize this name, and from now on drop the dirty pages of the command.
        let _ = rustix::thread::set_name(LOST_GUARD_NAME);
        self.is_lost = true;
        self.is_killing = true;
    }

    fn handle_signal(&mut self, info: &libc::siginfo_t) {
        // SAFETY: the field is a number, and zero if the sender has not set it.
        let sender = unsafe { info.si_pid() };
        // SAFETY: the pointer is only compared, and is null if the sender has not set it.
        let is_of_terminal = unsafe { !info.si_value().sival_ptr.is_null() };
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
                // Other senders, such as systemd, send the signal to all processes themselves.
                if sender == self.holder || sender == self.command {
                    let has_reached_group = is_of_terminal && signal != Signal::HUP;
                    self.pass(signal, has_reached_group);
                }
            }
            _ => {}
        }
    }

    /// Send a signal to the command, or after its end to the orphans that it has left. `has_reached_group`: the
    /// terminal has sent the signal to the holder's group already, and no process should get it twice.
    fn pass(&mut self, signal: Signal, has_reached_group: bool) {
        let members = self.members();
        let reached = members.iter().filter(|member| has_reached_group && member.group == self.holders_group);
        let mut told: BTreeSet<i32> = reached.map(|member| member.pid).collect();
        let receivers = if self.code.is_none() { vec![self.command] } else { self.orphans() };
        send_once(receivers, signal, &mut told);

        let asks_to_end = signal == Signal::TERM || (signal == Signal::INT && !has_reached_group);
        if asks_to_end {
            self.end_request = Some((signal, told));
        }
    }

    /// Once the command has ended, passes a request to end on to the orphans that have not got it. A shell that is told
    /// to end does not tell the program for which it waits.
    fn end_orphans(&mut self) {
        if self.code.is_none() {
            return;
        }
        let Some((signal, mut told)) = self.end_request.take() else { return };
        send_once(self.orphans(), signal, &mut told);
        self.end_request = Some((signal, told));
    }

    fn signal_all(&self, signal: Signal) {
        let mut all: BTreeSet<i32> = self.members().into_iter().map(|member| member.pid).collect();
        if self.code.is_none() {
            all.insert(self.command);
        }
        for pid in all {
            send(pid, signal);
        }
    }

    /// Collects the children that have ended, and notes the exit code of the command. Returns whether a child is left.
    fn reap(&mut self) -> bool {
        loop {
            match rustix::process::wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if pid.as_raw_pid() == self.command && self.code.is_none() => {
                    self.code = status.exit_status().or(status.terminating_signal().map(|signal| 128 + signal));
                    if self.code >= Some(EXIT_ENDED_MIN) {
                        self.keep_sids();
                    }
                }
                Ok(Some(_)) => {}
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
    }

    // --- which processes belong to the command

    /// The processes of the command: all descendants of the guard, except daemons and their descendants.
    fn members(&self) -> Vec<Process> {
        descendants(|pid| !self.daemons.contains(&sid_of(pid)))
    }

    /// The members that are children of the guard. After the end of the command, these are all orphans.
    fn orphans(&self) -> Vec<i32> {
        self.members().iter().filter(|member| member.parent == own_pid()).map(|member| member.pid).collect()
    }

    /// Keeps the present members from becoming daemons.
    fn keep_sids(&mut self) {
        self.kept = self.members().iter().map(|member| member.sid).collect();
    }

    /// The members for which the guard waits: those that cannot become daemons as things stand.
    fn awaited(&self) -> Vec<Process> {
        descendants(|pid| {
            let sid = sid_of(pid);
            let is_kept = self.is_lost || pid == self.command || sid == own_sid() || self.kept.contains(&sid);
            let has_own_parent = || Process::read(pid).is_some_and(|process| process.parent != own_pid());
            !self.daemons.contains(&sid) && (is_kept || has_own_parent())
        })
    }

    fn has_only_daemons(&self) -> bool {
        self.awaited().is_empty()
    }

    /// Finds the process sessions without an awaited member. Those that are found twice in a row belong to daemons.
    fn find_daemons(&mut self) {
        // If the command is the only child, there is no orphan. That saves reading all of `/proc`.
        let children = std::fs::read_to_string("/proc/thread-self/children");
        if children.is_ok_and(|children| children.trim().parse() == Ok(self.command)) {
            self.daemons.clear();
            self.orphaned.clear();
            return;
        }

        let sids = |all: Vec<Process>| all.iter().map(|process| process.sid).collect::<BTreeSet<i32>>();
        let all = sids(descendants(|_| true));
        let orphaned = &all - &sids(self.awaited());
        self.daemons = &orphaned & &self.orphaned;
        self.orphaned = orphaned;
    }

    // --- the terminal

    /// Continues the stopped processes of the command, whenever the job is in the foreground.
    ///
    /// The holder never stops, because it must renew the lock. So its shell sees no stopped job, and continues nobody.
    /// If a process is stopped in another group, such as that of `timeout`, that group gets the terminal first.
    fn share_terminal(&mut self) {
        let Some(terminal) = self.terminal.as_ref().map(File::as_raw_fd) else { return };
        // SAFETY: the call takes only a number.
        let foreground = unsafe { libc::tcgetpgrp(terminal) };
        if foreground != self.holders_group && Some(foreground) != self.borrower {
            return;
        }

        let members = descendants(|pid| sid_of(pid) == own_sid());
        let has_borrower_ended = self.borrower.is_some_and(|group| members.iter().all(|member| member.group != group));
        if has_borrower_ended {
            self.borrower = None;
            give_terminal(terminal, self.holders_group);
        }

        for Process { pid, group, stopped_by, .. } in members {
            let Some(signal) = stopped_by else { continue };
            let is_stopped_on_purpose = signal == libc::SIGSTOP && !self.was_suspended && group == self.holders_group;
            if is_stopped_on_purpose {
                continue;
            }
            if group != foreground {
                let has_terminal = give_terminal(terminal, group);
                if !has_terminal {
                    continue;
                }
                self.borrower = (group != self.holders_group).then_some(group);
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

/// Sends a signal to those of these processes that are not in `told`, and adds them to it.
fn send_once(pids: Vec<i32>, signal: Signal, told: &mut BTreeSet<i32>) {
    for pid in pids {
        let is_new = told.insert(pid);
        if is_new {
            send(pid, signal);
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

/// Blocks or unblocks all signals. `how` is `SIG_BLOCK` or `SIG_UNBLOCK`.
pub fn mask_signals(how: libc::c_int) -> Result<()> {
    // SAFETY: the pointer is valid.
    checked(unsafe { libc::sigprocmask(how, &all_signals(), std::ptr::null_mut()) })
}

/// Waits for a blocked signal. `within` must be less than a second.
fn next_signal(within: Duration) -> Option<libc::siginfo_t> {
    let time = libc::timespec { tv_sec: 0, tv_nsec: within.subsec_nanos().into() };
    // SAFETY: all zeros are a valid value, and the pointers are valid.
    unsafe {
        let mut info = std::mem::zeroed();
        (libc::sigtimedwait(&all_signals(), &mut info, &time) > 0).then_some(info)
    }
}

/// Turns the result of a call of the C library into a `Result`.
pub fn checked(result: libc::c_int) -> Result<()> {
    if result < 0 { Err(Error::last_os_error()) } else { Ok(()) }
}
