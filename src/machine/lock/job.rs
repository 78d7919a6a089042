//! A command that must not outlive its lock, as the holder sees it: through its [guard](super::guard).
//!
//! | if | then |
//! |---|---|
//! | this process dies | the kernel tells the guard, which kills the command |
//! | this process is stopped, or the machine has slept | a timer of the kernel kills it at the [`Deadline`], and the guard kills the command |
//! | the guard dies | its orphans become children of this process, which kills them |

use super::deadline::Deadline;
use super::guard::{KILL_ALL, PASSED, STOPS, checked, mask_signals};
use super::processes::{descendants, send};
use crate::fuse::GUARD_NAME;
use rustix::process::{Signal, WaitOptions, WaitStatus, getpid, getppid, set_parent_process_death_signal};
use std::ffi::{OsStr, OsString};
use std::io::{ErrorKind, Result};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI32};
use std::time::Duration;

const TOKEN_VARIABLE: &str = "KEELFS_LOCK_TOKEN";

/// For the handler of signals. 0: there is none.
static GUARD: AtomicI32 = AtomicI32::new(0);
/// The user has typed Ctrl-C.
static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);
static HAS_SIGNALLED: AtomicBool = AtomicBool::new(false);

pub struct Job {
    /// Of the guard.
    status: Option<WaitStatus>,
    /// Children that this process had before, for example from `>(…)` of the shell that became it.
    inherited: Vec<i32>,
    timer: libc::timer_t,
    deadline: Deadline,
}

impl Job {
    /// From now on, signals are passed to the guard. `deadline`: as for [`Job::die_at`].
    pub fn start(words: &[OsString], token: u64, deadline: Duration) -> Result<Job> {
        let holder = getpid();
        rustix::process::set_child_subreaper(Some(holder))?;
        let inherited = descendants(|_| true).iter().map(|process| process.pid).collect();
        let job = Job { status: None, inherited, timer: deadly_timer()?, deadline: Deadline::new()? };
        job.die_at(deadline)?;
        let prepare = move || {
            mask_signals(libc::SIG_BLOCK)?;
            set_parent_process_death_signal(Some(KILL_ALL))?;
            if getppid() == Some(holder) { Ok(()) } else { Err(ErrorKind::Interrupted.into()) }
        };
        // This path stays valid when an upgrade replaces the file.
        let own = Some(OsString::from("/proc/self/exe")).filter(|own| std::fs::exists(own).unwrap_or(false));
        let mut command = Command::new(own.or(std::env::args_os().next()).unwrap_or_default());
        command.arg0(OsStr::from_bytes(GUARD_NAME.to_bytes())).args(["guard", "--"]).args(words);
        job.deadline.share_with(&mut command);
        // Before the command can use the terminal.
        STOPS.into_iter().try_for_each(pass_from_now_on)?;
        // SAFETY: the closure only makes system calls.
        let guard = unsafe { command.env(TOKEN_VARIABLE, token.to_string()).pre_exec(prepare) }.spawn()?;
        GUARD.store(guard.id() as i32, SeqCst);
        PASSED.into_iter().try_for_each(pass_from_now_on)?;
        Ok(job)
    }

    /// Have the kernel kill this process, and the guard the command, at this time since the boot. Zero: only the
    /// command, and now.
    pub fn die_at(&self, deadline: Duration) -> Result<()> {
        self.deadline.set(deadline)?;
        set_timer(self.timer, deadline)
    }

    pub fn tell_guard(&self, signal: Signal) {
        HAS_SIGNALLED.store(true, SeqCst);
        [signal, Signal::CONT].into_iter().for_each(|signal| send(GUARD.load(SeqCst), signal));
    }

    pub fn was_signalled(&self) -> bool {
        HAS_SIGNALLED.load(SeqCst)
    }

    /// The exit code of the command, once all its processes have ended.
    pub fn ended(&mut self) -> Option<i32> {
        while let Ok(Some((pid, status))) = rustix::process::wait(WaitOptions::NOHANG) {
            if GUARD.compare_exchange(pid.as_raw_pid(), 0, SeqCst, SeqCst).is_ok() {
                self.status = Some(status);
            }
        }
        let Some(signal) = self.status?.terminating_signal() else { return self.status?.exit_status() };
        let left = descendants(|pid| !self.inherited.contains(&pid));
        left.iter().for_each(|process| send(process.pid, Signal::KILL));
        left.is_empty().then_some(128 + signal)
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        let _ = self.die_at(Duration::ZERO);
    }
}

/// End this process with the code of its command. A shell leaves a loop only if Ctrl-C has really ended it.
pub fn exit(code: i32) -> ! {
    if code == 128 + libc::SIGINT && IS_INTERRUPTED.load(SeqCst) {
        // SAFETY: the calls take only numbers.
        unsafe {
            libc::signal(libc::SIGINT, libc::SIG_DFL);
            libc::raise(libc::SIGINT);
        }
    }
    std::process::exit(code)
}

/// tokio does not tell who has sent a signal.
fn pass_from_now_on(signal: Signal) -> Result<()> {
    extern "C" fn pass(signal: libc::c_int, info: &libc::siginfo_t, _: *mut libc::c_void) {
        let is_of_terminal = info.si_code == libc::SI_KERNEL;
        IS_INTERRUPTED.fetch_or(is_of_terminal && signal == libc::SIGINT, SeqCst);
        HAS_SIGNALLED.store(true, SeqCst);
        if let guard @ 1.. = GUARD.load(SeqCst) {
            let value = libc::sigval { sival_ptr: std::ptr::without_provenance_mut(is_of_terminal.into()) };
            // SAFETY: the call is allowed in a handler, and takes only numbers.
            unsafe { libc::sigqueue(guard, signal, value) };
        }
    }
    if is_ignored(signal) {
        return Ok(());
    }
    // SAFETY: all zeros are a valid action, and the handler has the type that the flags announce.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        (action.sa_sigaction, action.sa_flags) = (pass as *const () as usize, libc::SA_SIGINFO | libc::SA_RESTART);
        checked(libc::sigaction(signal.as_raw(), &action, std::ptr::null_mut()))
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
