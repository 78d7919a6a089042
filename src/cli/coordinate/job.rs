//! The processes of a command that must not outlive its lock.
//!
//! The kernel ends them if this process cannot:
//!
//! * **This process dies.** It holds both ends of a pipe, each set up to send `SIGKILL` to the command's process group
//!   when the other one is closed (`F_SETOWN` and `F_SETSIG` in fcntl(2)).
//! * **This process is stopped**, or the machine has slept. A timer of the kernel kills it at the deadline.
//!
//! So there is no watchdog process, which `killall keelfs` would kill too. While this process runs, it also finds the
//! descendants in other process groups, such as `timeout` makes. Those in a session of their own are daemons, and stay.

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group};
use rustix::termios::{tcgetpgrp, tcsetpgrp};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Error, PipeReader, PipeWriter, Result};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

/// From fcntl.h.
const F_SETSIG: libc::c_int = 10;

pub struct Job {
    /// The first process, which leads the group.
    leader: Pid,
    /// Its exit code, as a shell reports it.
    code: Option<i32>,
    /// Children that this process had before, for example from `>(…)` of the shell that became it.
    inherited: Vec<Pid>,
    /// Set while the job has the terminal.
    terminal: Option<File>,
    timer: libc::timer_t,
    _pipe: (PipeReader, PipeWriter),
}

impl Job {
    /// `deadline`: as for [`Job::die_at`].
    pub fn start(command: &mut Command, deadline: Duration) -> Result<Job> {
        // Orphans become children of this process, so that it can find them.
        rustix::process::set_child_subreaper(Some(getpid()))?;
        let (pipe, timer, inherited) = (std::io::pipe()?, deadly_timer()?, descendants(&[]));
        let ends = [pipe.0.as_raw_fd(), pipe.1.as_raw_fd()];
        let arm_pipe = move || {
            let settings =
                [(libc::F_SETOWN, -getpid().as_raw_pid()), (F_SETSIG, libc::SIGKILL), (libc::F_SETFL, libc::O_ASYNC)];
            // SAFETY: both descriptors are open, and these requests take an integer.
            let set = |end, (request, value): (libc::c_int, libc::c_int)| {
                checked(unsafe { libc::fcntl(end, request, value) })
            };
            ends.into_iter().try_for_each(|end| settings.into_iter().try_for_each(|setting| set(end, setting)))
        };
        set_timer(timer, deadline)?;
        // SAFETY: the closure only makes system calls.
        let child = unsafe { command.process_group(0).pre_exec(arm_pipe) }.spawn();
        let leader = Pid::from_child(&child.inspect_err(|_| drop(set_timer(timer, Duration::ZERO)))?);
        Ok(Job { leader, code: None, inherited, terminal: None, timer, _pipe: pipe })
    }

    /// Have the kernel kill this process, and so the job, at this time since the boot. Zero: never.
    pub fn die_at(&self, deadline: Duration) -> Result<()> {
        set_timer(self.timer, deadline)
    }

    pub fn signal(&self, signal: Signal) {
        // SAFETY: the call takes only a number.
        let is_member = |pid: &Pid| unsafe { libc::getpgid(pid.as_raw_pid()) } == self.leader.as_raw_pid();
        let (members, others): (Vec<Pid>, Vec<Pid>) = descendants(&self.inherited).into_iter().partition(is_member);
        // Once the leader was reaped and the group is empty, its number may be that of another one.
        if self.code.is_none() || !members.is_empty() {
            // An error means that the processes have ended, or belong to another user.
            let _ = kill_process_group(self.leader, signal);
        }
        others.into_iter().for_each(|pid| _ = kill_process(pid, signal));
    }

    /// The exit code of the command, once all its processes have ended.
    pub fn ended(&mut self) -> Option<i32> {
        loop {
            match rustix::process::wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                Ok(Some((pid, status))) if pid == self.leader => match status.stopping_signal() {
                    Some(signal) => self.resume(signal),
                    None => self.code = status.exit_status().or(status.terminating_signal().map(|signal| 128 + signal)),
                },
                Ok(Some(_)) | Err(Errno::INTR) => {}
                Ok(None) => return self.code.filter(|_| descendants(&self.inherited).is_empty()),
                Err(_) => return self.code,
            }
        }
    }

    /// A job that uses the terminal gets it. Ctrl-Z does not stop it: the shell would not notice, and others would wait
    /// for the lock.
    fn resume(&mut self, stopped_by: i32) {
        if matches!(stopped_by, libc::SIGTTIN | libc::SIGTTOU) {
            let is_ours = |terminal: &File| tcgetpgrp(terminal) == Ok(rustix::process::getpgrp());
            let terminal = File::open("/dev/tty").ok().filter(is_ours);
            self.terminal =
                terminal.filter(|terminal| tcsetpgrp(terminal, self.leader).is_ok()).or(self.terminal.take());
        }
        if stopped_by == libc::SIGTSTP || (stopped_by != libc::SIGSTOP && self.terminal.is_some()) {
            let _ = kill_process_group(self.leader, Signal::CONT);
        }
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        let _ = self.die_at(Duration::ZERO);
        if let Some(terminal) = &self.terminal {
            // SAFETY: no handler is installed. With the default, taking the terminal back would stop this process.
            unsafe { libc::signal(libc::SIGTTOU, libc::SIG_IGN) };
            let _ = tcsetpgrp(terminal, rustix::process::getpgrp());
        }
    }
}

/// Whether this process was started with this signal ignored, as by `nohup`.
pub fn is_ignored(signal: Signal) -> bool {
    // SAFETY: all zeros are a valid action, and the call only fills it in.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal.as_raw(), std::ptr::null(), &mut action) == 0 && action.sa_sigaction == libc::SIG_IGN
    }
}

/// A timer that counts sleep too, and sends `SIGKILL` to this process.
fn deadly_timer() -> Result<libc::timer_t> {
    let mut timer = std::ptr::null_mut();
    // SAFETY: all zeros are a valid event, and both pointers are valid.
    unsafe {
        let mut event: libc::sigevent = std::mem::zeroed();
        (event.sigev_notify, event.sigev_signo) = (libc::SIGEV_SIGNAL, libc::SIGKILL);
        checked(libc::timer_create(libc::CLOCK_BOOTTIME, &mut event, &mut timer))?;
    }
    Ok(timer)
}

fn set_timer(timer: libc::timer_t, at: Duration) -> Result<()> {
    let it_value = libc::timespec { tv_sec: at.as_secs() as _, tv_nsec: at.subsec_nanos().into() };
    let setting = libc::itimerspec { it_interval: libc::timespec::default(), it_value };
    // SAFETY: the timer is never deleted, and the pointer is valid.
    checked(unsafe { libc::timer_settime(timer, libc::TIMER_ABSTIME, &setting, std::ptr::null_mut()) })
}

fn checked(result: libc::c_int) -> Result<()> {
    if result < 0 { Err(Error::last_os_error()) } else { Ok(()) }
}

/// The descendants of this process in its session, without these and theirs.
fn descendants(without: &[Pid]) -> Vec<Pid> {
    let mut children = BTreeMap::<i32, Vec<Pid>>::new();
    let names = fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.file_name());
    for pid in names.filter_map(|name| Pid::from_raw(name.to_str()?.parse().ok()?)) {
        if !without.contains(&pid)
            && let Some(parent) = parent_in_session(pid)
        {
            children.entry(parent).or_default().push(pid);
        }
    }
    let (mut found, mut waiting) = (Vec::new(), vec![getpid()]);
    while let Some(parent) = waiting.pop() {
        let next = children.remove(&parent.as_raw_pid()).unwrap_or_default();
        found.extend(&next);
        waiting.extend(next);
    }
    found
}

/// `None`: the process is in another session, or has ended.
fn parent_in_session(pid: Pid) -> Option<i32> {
    // SAFETY: the calls take only a number. They return 0 for a session that began in another pid namespace.
    if unsafe { libc::getsid(pid.as_raw_pid()) != libc::getsid(0) } {
        return None;
    }
    // The state and then the parent follow the name, which may contain anything.
    let stat = fs::read(format!("/proc/{}/stat", pid.as_raw_pid())).ok()?;
    let mut fields = str::from_utf8(stat.rsplit(|byte| *byte == b')').next()?).ok()?.split_whitespace();
    fields.nth(1)?.parse().ok()
}
