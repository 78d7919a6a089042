//! The *guard*: the process between `keelfs lock`, the *holder* of the lock, and the user's *command*. The guard ends
//! when all processes of the command have ended. It kills them if the holder dies, or has not renewed the lock by its
//! deadline.
//!
//! For example, the command is a shell script that starts a program in the background, and ends. The program is now an
//! *orphan*, a process whose parent has ended, and may still use what the lock protects. The guard is a subreaper, so
//! orphans become its children. It finds them in any process group or process session, and waits for them. A *sid* is
//! the id of a process session: see setsid(2).
//!
//! The exception is a *daemon*: an orphan in another process session than the guard's. A daemon has detached on
//! purpose, so the guard neither waits for it nor kills it.
//!
//! But such an orphan can also arise by accident: a script runs a program in a new process session and waits for it,
//! and then a signal ends the script. That program still belongs to the command. So when the command gets a signal, or
//! its first process is ended by one, the guard *keeps* the sids of the command's processes: an orphan with a kept sid
//! does not become a daemon.
//!
//! On a terminal, the command stays in the holder's process group, as with flock(1). Without a terminal, the command
//! gets a group of its own, which the kernel kills even if the holder and the guard die together.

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

/// The signals that the holder passes on to the guard, and the guard to the command. The holder uses sigqueue(3), which
/// attaches a value to the signal: 1 if the holder has got the signal from the terminal, and otherwise 0.
pub const PASSED: [Signal; 6] = [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];
/// The signals with which a terminal stops a process group.
pub const STOPS: [Signal; 3] = [Signal::TSTP, Signal::TTIN, Signal::TTOU];
/// With this signal, the holder orders the guard to send `SIGTERM` to all processes of the command.
pub const TERMINATE_ALL: Signal = Signal::ALARM;
/// With this signal, the holder orders the guard to kill all processes of the command. The kernel sends the same signal
/// when the holder dies.
pub const KILL_ALL: Signal = Signal::VTALARM;

/// The longest wait for a signal, before the guard checks its processes again.
const PAUSE: Duration = Duration::from_millis(200);
/// The time between two searches for daemons. An orphan counts as a daemon only when two searches have found it. If a
/// signal has made the orphan, this delay lets the guard learn of the signal, and keep the orphan's sid, in time.
const DAEMON_SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// The request of fcntl(2) that chooses the signal for a descriptor's events. The number is from fcntl.h.
const F_SETSIG: libc::c_int = 10;

// Exit codes, as shells use them.
const EXIT_CANNOT_RUN: i32 = 126;
const EXIT_NOT_FOUND: i32 = 127;
/// `timeout` and shells use the exit codes from this one upward to report that a timeout or a signal ended a program.
const EXIT_ENDED_MIN: i32 = 124;

/// What the guard knows about its command.
#[derive(Default)]
struct Guard {
    holder_pid: i32,
    holders_group: i32,
    /// The pid of the command's first process, which the guard has started.
    first_process: i32,
    /// The exit code of the first process, as a shell reports it. `None`: that process still runs.
    exit_code: Option<i32>,
    daemon_sids: BTreeSet<i32>,
    /// The sids that looked like those of daemons in the latest search. They count as such if the next search agrees.
    candidate_sids: BTreeSet<i32>,
    /// The sids that the command's processes had when the command last got a signal, or was ended by one. Orphans with
    /// these sids do not become daemons.
    kept_sids: BTreeSet<i32>,
    /// The lock is lost. From then on, no orphan becomes a daemon.
    is_lost: bool,
    /// Each round of [`Guard::run`] sends `SIGKILL` to all processes of the command.
    is_killing: bool,
    end_request: Option<EndRequest>,
    /// The controlling terminal, if there is one.
    terminal: Option<File>,
    /// The process group to which the guard has given the terminal, in place of the holder's group.
    group_given_terminal: Option<i32>,
    /// The terminal has stopped the holder's group, as by Ctrl-Z. Some programs then stop themselves with `SIGSTOP`.
    was_suspended: bool,
}

/// A signal that has asked the command to end. Each orphan of the command must get it too, but only once.
struct EndRequest {
    signal: Signal,
    /// The processes that have got the signal.
    told: BTreeSet<i32>,
}

/// Runs `keelfs guard` with this command, and exits with its code. The process starts with all signals blocked.
pub fn guard(words: &[OsString]) -> ExitResult {
    let _ = rustix::thread::set_name(GUARD_NAME);
    let deadline = Deadline::inherit().context(|| "cannot get the timer of `keelfs lock`".into())?;
    set_child_subreaper(Some(getpid())).context(|| "cannot adopt orphans".into())?;

    // Without a terminal, the kernel kills the command when this pipe is closed (see `start`). So the pipe must stay
    // open until the guard exits.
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

/// Starts the command, and returns its pid.
///
/// With a pipe, the command gets its own process group, and each end of the pipe is set to send `SIGKILL` to that group
/// when the other end is closed. Only the guard keeps the pipe open, so the kernel kills the group if the guard dies.
fn start(words: &[OsString], pipe: Option<&(PipeReader, PipeWriter)>) -> Result<i32> {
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

impl Guard {
    /// Watches the command until all its processes have ended, and returns its exit code.
    fn run(mut self, deadline: &Deadline) -> i32 {
        let mut looked_for_daemons = Instant::now();
        loop {
            // Wait for one signal, and then handle the other pending ones without waiting.
            // Wake up at the deadline. Once the killing has begun, a passed deadline would make this loop spin.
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
            self.continue_stopped();

            // Check for awaited processes twice: if a process forks and ends while `/proc` is being read, one reading
            // can miss both that process and its child.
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

    fn begin_killing(&mut self) {
        // The command's unwritten data must not reach the files once another holder has the lock. Mounts recognize this
        // name of the guard, and from now on drop the command's dirty pages.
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
                // A stopped process handles `SIGTERM` only when it is continued.
                self.signal_all(Signal::CONT);
            }
            Some(signal) if STOPS.contains(&signal) => self.was_suspended = true,
            Some(signal) if PASSED.contains(&signal) => {
                self.keep_sids();
                // Pass the signal on if it is from the holder. Do so too if it is from the first process, which signals
                // its parent in the belief that this is `keelfs lock`. Other senders, such as systemd, signal all
                // processes of the command themselves.
                if sender == self.holder_pid || sender == self.first_process {
                    // A signal from the terminal has reached the whole foreground group, which is the holder's. The
                    // exception is `SIGHUP`, which sometimes reaches only the leader of the process session.
                    let has_reached_group = is_of_terminal && signal != Signal::HUP;
                    self.pass(signal, has_reached_group);
                }
            }
            _ => {}
        }
    }

    /// Sends a signal to the first process, or after its end to the orphans that it has left. `has_reached_group`: the
    /// terminal has sent the signal to the holder's group already, and no process should get it twice.
    fn pass(&mut self, signal: Signal, has_reached_group: bool) {
        let processes = self.command_processes();
        let reached = processes.iter().filter(|process| has_reached_group && process.group == self.holders_group);
        let mut told: BTreeSet<i32> = reached.map(|process| process.pid).collect();
        let receivers = if self.exit_code.is_none() { vec![self.first_process] } else { self.orphans() };
        send_once(receivers, signal, &mut told);

        // If this signal ends the first process, that process may leave orphans, which must get the signal too (see
        // `end_orphans`). That is needless after a Ctrl-C: the terminal has signalled all programs in the foreground.
        let asks_to_end = signal == Signal::TERM || (signal == Signal::INT && !has_reached_group);
        if asks_to_end {
            self.end_request = Some(EndRequest { signal, told });
        }
    }

    /// A shell that is told to end does not tell the program for which it waits, and leaves it as an orphan. So once
    /// the first process has ended, this passes the [`EndRequest`] on to the orphans that have not got it.
    fn end_orphans(&mut self) {
        if self.exit_code.is_none() {
            return;
        }
        let Some(mut request) = self.end_request.take() else { return };
        send_once(self.orphans(), request.signal, &mut request.told);
        self.end_request = Some(request);
    }

    fn signal_all(&self, signal: Signal) {
        let mut all: BTreeSet<i32> = self.command_processes().into_iter().map(|process| process.pid).collect();
        if self.exit_code.is_none() {
            all.insert(self.first_process);
        }
        for pid in all {
            send(pid, signal);
        }
    }

    /// Collects the children that have ended, and notes the exit code of the command. Returns whether a child is left.
    fn reap(&mut self) -> bool {
        loop {
            match rustix::process::wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if pid.as_raw_pid() == self.first_process && self.exit_code.is_none() => {
                    self.exit_code = status.exit_status().or(status.terminating_signal().map(|signal| 128 + signal));
                    // If the first process was ended by force, its orphans have not detached on purpose.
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

    // --- which processes belong to the command

    /// The processes of the command: all descendants of the guard, except daemons and their descendants.
    fn command_processes(&self) -> Vec<Process> {
        descendants(|pid| !self.daemon_sids.contains(&sid_of(pid)))
    }

    /// The command's processes that are children of the guard. Call this only when the first process has ended: that
    /// process is a child of the guard too, but no orphan.
    fn orphans(&self) -> Vec<i32> {
        let processes = self.command_processes();
        processes.iter().filter(|process| process.parent == own_pid()).map(|process| process.pid).collect()
    }

    /// Keeps the present processes of the command from becoming daemons.
    fn keep_sids(&mut self) {
        self.kept_sids = self.command_processes().iter().map(|process| process.sid).collect();
    }

    /// The processes for which the guard waits. An orphan in another process session is not awaited, even before two
    /// searches have confirmed it as a daemon, and neither are its descendants. But the orphan is awaited if its sid is
    /// kept, or if the lock is lost. A confirmed daemon is never awaited.
    fn awaited(&self) -> Vec<Process> {
        descendants(|pid| {
            let sid = sid_of(pid);
            let cannot_be_daemon =
                self.is_lost || pid == self.first_process || sid == own_sid() || self.kept_sids.contains(&sid);
            // A process in another session whose parent still runs has not detached, so it passes this test. If that
            // parent is not awaited, `descendants` leaves out the process together with the parent.
            let is_no_orphan = || Process::read(pid).is_some_and(|process| process.parent != own_pid());
            !self.daemon_sids.contains(&sid) && (cannot_be_daemon || is_no_orphan())
        })
    }

    /// Finds the process sessions without an awaited process. Those that are found twice in a row belong to daemons.
    fn find_daemons(&mut self) {
        // If the first process is the guard's only child, there is no orphan. That saves reading all of `/proc`.
        let children = std::fs::read_to_string("/proc/thread-self/children");
        if children.is_ok_and(|children| children.trim().parse() == Ok(self.first_process)) {
            self.daemon_sids.clear();
            self.candidate_sids.clear();
            return;
        }

        let sids = |processes: Vec<Process>| processes.iter().map(|process| process.sid).collect::<BTreeSet<i32>>();
        let all_sids = sids(descendants(|_| true));
        let awaited_sids = sids(self.awaited());
        let candidates = &all_sids - &awaited_sids;
        self.daemon_sids = candidates.intersection(&self.candidate_sids).copied().collect();
        self.candidate_sids = candidates;
    }

    // --- the terminal

    /// Continues the stopped processes of the command, whenever `keelfs lock` is in the terminal's foreground.
    ///
    /// Normally the user's shell continues a stopped job. But the holder never stops, because it must renew the lock.
    /// So the shell sees no stopped job, and the guard must do this work.
    fn continue_stopped(&mut self) {
        let Some(terminal) = self.terminal.as_ref().map(File::as_raw_fd) else { return };
        // SAFETY: the call takes only a number.
        let foreground = unsafe { libc::tcgetpgrp(terminal) };
        let is_in_foreground = foreground == self.holders_group || Some(foreground) == self.group_given_terminal;
        if !is_in_foreground {
            return;
        }

        // If the group that was given the terminal has ended, the holder's group gets the terminal back.
        let processes = descendants(|pid| sid_of(pid) == own_sid());
        let has_ended = |group: i32| processes.iter().all(|process| process.group != group);
        if self.group_given_terminal.is_some_and(has_ended) {
            self.group_given_terminal = None;
            give_terminal(terminal, self.holders_group);
        }

        for Process { pid, group, stopped_by, .. } in processes {
            let Some(signal) = stopped_by else { continue };
            // A `SIGSTOP` has two possible causes. A program may have stopped itself after a Ctrl-Z, and must be
            // continued. Or somebody has run `kill -STOP`, which must stay in effect. The guard learns of a Ctrl-Z only
            // if it has hit the holder's group. So a process in any other group is always continued.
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
