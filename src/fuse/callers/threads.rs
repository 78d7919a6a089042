//! Finds out when a reply has taken effect in the kernel, by watching the thread that gets the reply.
//!
//! The reply wakes the thread, which then stores the reply in the kernel's caches. Such a short piece of kernel code,
//! in which a thread cannot sleep, is a *section*. It takes microseconds, but the thread may get no processor for a
//! long time. Each of these proves that the thread has left the section:
//!
//! * The thread has slept again.
//! * The kernel's timer interrupt has found the thread in user mode.
//!
//! [`Awake`] looks for these proofs. But a thread that only computes may never give one: it does not sleep, and its
//! time in user mode cannot be read if its process has other threads. As a last resort, [`Progress`] accepts that the
//! thread has had enough run time. That is no proof, because in a virtual machine the run time also grows while the
//! host has paused the processor.

use keelfs_base::proc;
use keelfs_proxy::since_boot;
use procfs_core::process::Schedstat;
use std::time::Duration;

/// The run time that is taken to be enough for a section. A cgroup's limit may give a thread as little as this in each
/// period, so a higher value would need several periods.
const SECTION_TIME: Duration = Duration::from_millis(1);
/// As [`SECTION_TIME`], if the thread may have been on a processor when its run time was first read. The kernel then
/// shows a run time that is too low by up to 4 ms, the interval of its timer interrupt.
const SECTION_TIME_IF_RUNNING: Duration = SECTION_TIME.saturating_add(Duration::from_millis(4));
/// From linux/posix-timers_types.h: the clock of the time in user mode.
const CPUCLOCK_VIRT: libc::clockid_t = 1;

/// The counters of a thread at a moment when it was running, or waiting for a processor.
pub struct Awake {
    tid: u32,
    sleeps: u64,
    /// `None`: the process has other threads, and the kernel shows only the sum of their times.
    user_time: Option<Duration>,
}

impl Awake {
    /// `None`: the thread sleeps, has ended, or is hidden from this process.
    pub fn of(tid: u32) -> Option<Awake> {
        let status = proc::status(tid)?;
        let field = |key| proc::field(&status, key);
        if !field("State:")?.starts_with('R') {
            return None;
        }
        let sleeps = field("voluntary_ctxt_switches:")?.parse().ok()?;
        let user_time = if field("Threads:") == Some("1") { user_time(tid) } else { None };
        Some(Awake { tid, sleeps, user_time })
    }

    /// Whether the thread may still be in the section in which it was when `self` was read.
    pub fn may_be_stalled(&self) -> bool {
        let Some(now) = Awake::of(self.tid) else { return false };
        let has_slept = now.sleeps != self.sleeps;
        let was_in_user_mode = self.user_time.zip(now.user_time).is_some_and(|(before, after)| after > before);
        !has_slept && !was_in_user_mode
    }
}

/// The time in user mode, as counted by timer interrupts. The user time in `/proc` would be no proof, because the
/// kernel computes it as a share of the run time.
fn user_time(pid: u32) -> Option<Duration> {
    // The id of a process's clock, as `make_process_cpuclock` in the kernel builds it.
    let clock = (!(pid as libc::clockid_t) << 3) | CPUCLOCK_VIRT;
    let mut time = libc::timespec::default();
    // SAFETY: the pointer is valid during the call.
    let is_read = unsafe { libc::clock_gettime(clock, &mut time) } == 0;
    is_read.then(|| Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}

/// How much a thread had run while it waited for a reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub tid: u32,
    /// Since the boot.
    read_at: Duration,
    run_time: Duration,
    /// How often the thread has got a processor.
    turns: u64,
}

impl Progress {
    /// `None`: the thread has ended, or `/proc` does not show its progress.
    pub fn of(tid: u32) -> Option<Progress> {
        let counts: Schedstat = proc::parse(tid, "schedstat")?;
        let run_time = Duration::from_nanos(counts.sum_exec_runtime);
        // The thread has sent a request, so a run time of zero is wrong.
        if run_time.is_zero() {
            return None;
        }
        Some(Progress { tid, read_at: since_boot(), run_time, turns: counts.pcount })
    }

    /// Whether the thread has processed the reply for which it waited when `self` was read. That reply must have been
    /// sent since. Once `patience` has passed since the reading, enough run time counts too.
    pub(crate) fn has_processed_reply(self, patience: Duration) -> bool {
        let is_overdue = since_boot() >= self.read_at + patience;
        let is_awake = Awake::of(self.tid).is_some();
        let has_run = || Progress::of(self.tid).is_some_and(|now| now.has_run_since(self));
        !is_awake || (is_overdue && has_run())
    }

    fn has_run_since(self, earlier: Progress) -> bool {
        // A thread that has run without a new turn was still on a processor at the earlier reading, which may then be
        // too low.
        let has_new_turn = self.turns > earlier.turns;
        let needed = if has_new_turn { SECTION_TIME } else { SECTION_TIME_IF_RUNNING };
        self.run_time >= earlier.run_time + needed
    }
}

#[cfg(test)]
impl Progress {
    pub(crate) fn of_model(tid: u32) -> Progress {
        Progress { tid, ..Progress::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;
    use std::time::Instant;

    const PATIENCE: Duration = Duration::from_secs(60);

    fn spin_for<T>(attempt: impl Fn() -> Option<T>) -> T {
        let end = Instant::now() + PATIENCE;
        loop {
            if let Some(result) = attempt() {
                return result;
            }
            assert!(Instant::now() < end, "the thread makes no progress");
        }
    }

    fn spin_until(is_done: impl Fn() -> bool) {
        spin_for(|| is_done().then_some(()));
    }

    #[test]
    fn run_time_counts_only_when_a_reply_is_overdue() {
        let tid = rustix::thread::gettid().as_raw_nonzero().get() as u32;
        spin_until(|| Progress::of(tid).is_some());
        let waiting = Progress::of(tid).unwrap();
        spin_until(|| waiting.has_processed_reply(Duration::ZERO));
        assert!(!waiting.has_processed_reply(2 * PATIENCE));
    }

    #[test]
    fn a_process_that_computes_is_not_stalled() {
        let mut child = Command::new("sh").args(["-c", "ulimit -t 60; while :; do :; done"]).spawn().unwrap();
        let pid = child.id();
        // By then it has started, and sleeps only while the kernel migrates its pages.
        spin_until(|| user_time(pid).unwrap() > Duration::from_millis(20));
        let awake = spin_for(|| Awake::of(pid));
        spin_until(|| !awake.may_be_stalled());
        let is_running = child.try_wait().unwrap().is_none();
        child.kill().and_then(|()| child.wait()).unwrap();
        assert!(is_running);
    }
}
