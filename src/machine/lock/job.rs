//! The holder's side of the command that must not outlive its lock. The holder starts a [guard](super::guard), which
//! starts the command. From then on, the holder only sends signals to the guard, moves the deadline, and waits.
//!
//! The command is killed whichever process fails:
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

// These are static, because the signal handler uses them.
/// The pid of the guard. 0: there is none.
static GUARD: AtomicI32 = AtomicI32::new(0);
/// The user has typed Ctrl-C.
static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);
/// This process has passed a signal on, or has sent the guard one of its own.
static HAS_SIGNALLED: AtomicBool = AtomicBool::new(false);

/// A running command with its guard. Dropping this kills the command.
pub struct Job {
    /// How the guard has ended. `None`: it still runs.
    status: Option<WaitStatus>,
    /// Children that this process had before, for example from `>(…)` of the shell that became it.
    inherited: Vec<i32>,
    /// The timer that kills this process.
    timer: libc::timer_t,
    /// The timer that the guard reads.
    deadline: Deadline,
}

impl Job {
    /// Starts the command `words`, with the lock's fencing token in its environment. From now on, signals are passed to
    /// the guard. `deadline`: as for [`Job::die_at`].
    pub fn start(words: &[OsString], token: u64, deadline: Duration) -> Result<Job> {
        let holder = getpid();
        rustix::process::set_child_subreaper(Some(holder))?;
        let inherited = descendants(|_| true).iter().map(|process| process.pid).collect();
        let job = Job { status: None, inherited, timer: kill_timer()?, deadline: Deadline::new()? };
        job.die_at(deadline)?;

        // This path stays valid when an upgrade replaces the file.
        let own = Some(OsString::from("/proc/self/exe")).filter(|own| std::fs::exists(own).unwrap_or(false));
        let mut command = Command::new(own.or(std::env::args_os().next()).unwrap_or_default());
        command.arg0(OsStr::from_bytes(GUARD_NAME.to_bytes())).args(["guard", "--"]).args(words);
        command.env(TOKEN_VARIABLE, token.to_string());
        job.deadline.share_with(&mut command);
        let prepare = move || {
            mask_signals(libc::SIG_BLOCK)?;
            set_parent_process_death_signal(Some(KILL_ALL))?;
            // The holder may have died before that call.
            if getppid() == Some(holder) { Ok(()) } else { Err(ErrorKind::Interrupted.into()) }
        };
        // SAFETY: the closure only makes system calls.
        unsafe { command.pre_exec(prepare) };

        // The signals that would stop this process must be handled before the command can use the terminal.
        for signal in STOPS {
            pass_from_now_on(signal)?;
        }
        let guard = command.spawn()?;
        GUARD.store(guard.id() as i32, SeqCst);
        for signal in PASSED {
            pass_from_now_on(signal)?;
        }
        Ok(job)
    }

    /// At this time since the boot, the kernel is to kill this process, and the guard is to kill the command. With
    /// zero, the guard kills the command now, and this process is not killed.
    pub fn die_at(&self, deadline: Duration) -> Result<()> {
        self.deadline.set(deadline)?;
        set_timer(self.timer, deadline)
    }

    /// Sends a signal to the guard, and continues the guard in case it is stopped.
    pub fn tell_guard(&self, signal: Signal) {
        HAS_SIGNALLED.store(true, SeqCst);
        send(GUARD.load(SeqCst), signal);
        send(GUARD.load(SeqCst), Signal::CONT);
    }

    pub fn was_signalled(&self) -> bool {
        HAS_SIGNALLED.load(SeqCst)
    }

    /// The exit code of the command, once all its processes have ended. Does not wait.
    pub fn ended(&mut self) -> Option<i32> {
        while let Ok(Some((pid, status))) = rustix::process::wait(WaitOptions::NOHANG) {
            let was_guard = GUARD.compare_exchange(pid.as_raw_pid(), 0, SeqCst, SeqCst).is_ok();
            if was_guard {
                self.status = Some(status);
            }
        }
        let status = self.status?;
        let Some(signal) = status.terminating_signal() else { return status.exit_status() };

        // The guard was killed, so this process must kill what is left of the command.
        let left = descendants(|pid| !self.inherited.contains(&pid));
        for process in &left {
            send(process.pid, Signal::KILL);
        }
        left.is_empty().then_some(128 + signal)
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        let _ = self.die_at(Duration::ZERO);
    }
}

/// End this process with the code of its command. If Ctrl-C has ended the command, this process ends by `SIGINT` too,
/// because only then does a shell leave its loop.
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

/// Installs a handler that passes this signal to the guard, unless the signal is ignored. The guard must know whether
/// the terminal has sent the signal, and tokio's handlers do not tell that.
fn pass_from_now_on(signal: Signal) -> Result<()> {
    extern "C" fn pass(signal: libc::c_int, info: &libc::siginfo_t, _: *mut libc::c_void) {
        let is_of_terminal = info.si_code == libc::SI_KERNEL;
        IS_INTERRUPTED.fetch_or(is_of_terminal && signal == libc::SIGINT, SeqCst);
        HAS_SIGNALLED.store(true, SeqCst);
        let guard = GUARD.load(SeqCst);
        if guard > 0 {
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
        action.sa_sigaction = pass as *const () as usize;
        action.sa_flags = libc::SA_SIGINFO | libc::SA_RESTART;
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

/// Creates a timer that sends `SIGKILL` to this process. Its clock also counts while the machine sleeps.
fn kill_timer() -> Result<libc::timer_t> {
    let mut timer = std::ptr::null_mut();
    // SAFETY: all zeros are a valid event, and both pointers are valid.
    unsafe {
        let mut event: libc::sigevent = std::mem::zeroed();
        event.sigev_notify = libc::SIGEV_SIGNAL;
        event.sigev_signo = libc::SIGKILL;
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
