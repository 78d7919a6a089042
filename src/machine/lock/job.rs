//! How the holder starts and controls the guard.
//!
//! Two timers of the kernel expire at the deadline. The *kill timer* kills the holder. The guard reads the [*shared
//! timer*](super::deadline), and kills the command when no time is left.
//!
//! The command is killed whichever process fails:
//!
//! | if | then |
//! |---|---|
//! | the holder dies | the kernel signals the guard, which kills the command |
//! | the holder is stopped, or the machine sleeps | the kill timer kills the holder, and the guard kills the command |
//! | the guard dies | the command's processes become children of the holder, which kills them |

use super::deadline::Deadline;
use super::guard::{KILL_ALL, PASSED, STOPS, checked, mask_signals};
use super::processes::{descendants, send};
use keelfs_fuse::GUARD_NAME;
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
/// The pid of the guard, while it runs.
static GUARD: AtomicI32 = AtomicI32::new(NO_GUARD);
const NO_GUARD: i32 = 0;
static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);
static HAS_SIGNALLED: AtomicBool = AtomicBool::new(false);

/// A running command with its guard. Dropping this kills the command.
pub struct Job {
    /// How the guard has ended.
    status: Option<WaitStatus>,
    /// The descendants that the holder had before it started the guard, and which it must not kill. For example, a
    /// shell starts the process of a `>(…)`, and then executes `keelfs lock` in its own place.
    earlier_descendants: Vec<i32>,
    kill_timer: libc::timer_t,
    deadline: Deadline,
}

impl Job {
    /// From now on, signals are passed to the guard. `deadline` is a time since the boot.
    pub fn start(words: &[OsString], token: u64, deadline: Duration) -> Result<Job> {
        let holder = getpid();
        rustix::process::set_child_subreaper(Some(holder))?;
        let earlier_descendants = descendants(|_| true).iter().map(|process| process.pid).collect();
        let job = Job { status: None, earlier_descendants, kill_timer: kill_timer()?, deadline: Deadline::new()? };
        job.set_deadline(deadline)?;

        let mut command = Command::new(own_program());
        command.arg0(OsStr::from_bytes(GUARD_NAME.to_bytes())).args(["guard", "--"]).args(words);
        command.env(TOKEN_VARIABLE, token.to_string());
        job.deadline.share_with(&mut command);
        let prepare = move || {
            // Signals are blocked from the start, so that none ends the guard.
            mask_signals(libc::SIG_BLOCK)?;
            set_parent_process_death_signal(Some(KILL_ALL))?;
            // If the holder has died before the call above, no signal will come.
            if getppid() == Some(holder) { Ok(()) } else { Err(ErrorKind::Interrupted.into()) }
        };
        // SAFETY: the closure only makes system calls.
        unsafe { command.pre_exec(prepare) };

        // The holder must never stop, because it has to renew the lock. But on a terminal, the command is in the
        // holder's process group, and the signals `STOPS` go to the whole group. So install these handlers before the
        // command starts.
        for signal in STOPS {
            pass_from_now_on(signal)?;
        }
        let guard = command.spawn()?;
        GUARD.store(guard.id() as i32, SeqCst);
        // The signals `PASSED` must not get lost, and `pass_from_now_on` drops a signal while there is no guard. So
        // their handlers are installed only now. The caller collects the earlier ones (`PassedSignals`).
        for signal in PASSED {
            pass_from_now_on(signal)?;
        }
        Ok(job)
    }

    pub fn set_deadline(&self, deadline: Duration) -> Result<()> {
        self.deadline.set(deadline)?;
        set_timer(self.kill_timer, deadline)
    }

    /// Has the guard kill the command now, and spares the holder.
    pub fn expire_now(&self) -> Result<()> {
        // A disarmed kill timer never fires, but a disarmed shared timer reports that no time is left.
        self.set_deadline(Duration::ZERO)
    }

    /// After the guard's end, nothing is sent, because `send` ignores the pid `NO_GUARD`.
    pub fn tell_guard(&self, signal: Signal) {
        HAS_SIGNALLED.store(true, SeqCst);
        send(GUARD.load(SeqCst), signal);
        send(GUARD.load(SeqCst), Signal::CONT);
    }

    /// Whether the holder has sent any signal to the guard, and so may have interrupted the command.
    pub fn was_signalled(&self) -> bool {
        HAS_SIGNALLED.load(SeqCst)
    }

    /// `None`: some processes of the command still run.
    pub fn poll_exit_code(&mut self) -> Option<i32> {
        // Once the guard is collected, no more signals may go to its pid.
        while let Ok(Some((pid, status))) = rustix::process::wait(WaitOptions::NOHANG) {
            let was_guard = GUARD.compare_exchange(pid.as_raw_pid(), NO_GUARD, SeqCst, SeqCst).is_ok();
            if was_guard {
                self.status = Some(status);
            }
        }

        // A guard that ends by itself has waited for the whole command, and exits with the command's code.
        let status = self.status?;
        let Some(signal) = status.terminating_signal() else { return status.exit_status() };

        // The guard was killed, so the holder must kill what is left of the command.
        let left = descendants(|pid| !self.earlier_descendants.contains(&pid));
        for process in &left {
            send(process.pid, Signal::KILL);
        }
        left.is_empty().then_some(128 + signal)
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        let _ = self.expire_now();
    }
}

/// The path in `/proc` is preferred, because it stays valid when an upgrade replaces the file.
fn own_program() -> OsString {
    const IN_PROC: &str = "/proc/self/exe";
    if std::fs::exists(IN_PROC).unwrap_or(false) {
        IN_PROC.into()
    } else {
        std::env::args_os().next().unwrap_or_default()
    }
}

/// If Ctrl-C has ended the command, the holder ends by `SIGINT` too: a shell that runs `keelfs lock` in a loop leaves
/// the loop only then.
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

/// Installs a handler that passes this signal to the guard. It is a raw handler, because tokio's do not tell whether
/// the terminal has sent the signal (see [`PASSED`]).
fn pass_from_now_on(signal: Signal) -> Result<()> {
    extern "C" fn pass(signal: libc::c_int, info: &libc::siginfo_t, _: *mut libc::c_void) {
        let is_of_terminal = info.si_code == libc::SI_KERNEL;
        IS_INTERRUPTED.fetch_or(is_of_terminal && signal == libc::SIGINT, SeqCst);
        HAS_SIGNALLED.store(true, SeqCst);
        let guard = GUARD.load(SeqCst);
        if guard != NO_GUARD {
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
pub(crate) fn is_ignored(signal: Signal) -> bool {
    // SAFETY: all zeros are a valid action, and the call only fills it in.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal.as_raw(), std::ptr::null(), &mut action) == 0 && action.sa_sigaction == libc::SIG_IGN
    }
}

/// Its clock also counts while the machine sleeps.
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

/// `at` is a time since the boot. Zero disarms the timer.
fn set_timer(timer: libc::timer_t, at: Duration) -> Result<()> {
    let it_value = libc::timespec { tv_sec: at.as_secs() as _, tv_nsec: at.subsec_nanos().into() };
    let setting = libc::itimerspec { it_interval: libc::timespec::default(), it_value };
    // SAFETY: the timer is never deleted, and the pointer is valid.
    checked(unsafe { libc::timer_settime(timer, libc::TIMER_ABSTIME, &setting, std::ptr::null_mut()) })
}
