//! Whether a thread has left a short section of the kernel in which it cannot sleep.
//!
//! The mount sometimes has to wait for that. For example, it has sent a thread a reply, and must know that the thread
//! has processed it. The kernel does not report that. But the thread has left the section if it has slept since, or if
//! a tick of the clock has found it in user mode. Run time is no proof: it also grows while the host has paused a
//! virtual processor.

use keelfs_base::proc;
use keelfs_proxy::since_boot;
use procfs_core::process::Schedstat;
use std::time::Duration;

/// Such a section takes microseconds. This is also the least that a limit of processor time grants in each period.
const SECTION_TIME: Duration = Duration::from_millis(1);
/// The run time that covers a section if the thread was running already: the kernel counts it in ticks of up to 4 ms.
const RUN_TIME: Duration = SECTION_TIME.saturating_add(Duration::from_millis(4));
/// From linux/posix-timers_types.h: the clock of the time in user mode.
const CPUCLOCK_VIRT: libc::clockid_t = 1;

/// The counters of a thread at a moment when it was running, or waiting for a processor.
pub struct Awake {
    tid: u32,
    /// How often the thread has slept.
    sleeps: u64,
    /// Its time in user mode. `None`: the process has other threads, and the kernel shows only the sum of their times.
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

    /// Whether the thread may still be in the section in which it was when this value was read.
    pub fn may_be_stalled(&self) -> bool {
        let Some(now) = Awake::of(self.tid) else { return false };
        let has_slept = now.sleeps != self.sleeps;
        let was_in_user_mode = self.user_time.zip(now.user_time).is_some_and(|(before, after)| after > before);
        !has_slept && !was_in_user_mode
    }
}

/// The time of the ticks that have found a process in user mode. The figure in `/proc` does not fit: it is a share of
/// the run time.
fn user_time(pid: u32) -> Option<Duration> {
    // The id of a process's clock, as `make_process_cpuclock` in the kernel builds it.
    let clock = (!(pid as libc::clockid_t) << 3) | CPUCLOCK_VIRT;
    let mut time = libc::timespec::default();
    // SAFETY: the pointer is valid during the call.
    let is_read = unsafe { libc::clock_gettime(clock, &mut time) } == 0;
    is_read.then(|| Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}

/// How much a thread has run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub tid: u32,
    /// When this value was read, since the boot.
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
        if run_time.is_zero() {
            return None;
        }
        Some(Progress { tid, read_at: since_boot(), run_time, turns: counts.pcount })
    }

    /// Whether the thread has processed the reply for which it waited when this value was read. That reply must have
    /// been sent since. A thread that only computes may never prove its progress, so its run time counts after
    /// `patience`.
    pub fn has_processed_reply(self, patience: Duration) -> bool {
        let is_overdue = since_boot() >= self.read_at + patience;
        let has_run = || Progress::of(self.tid).is_some_and(|now| now.has_run_since(self));
        Awake::of(self.tid).is_none() || (is_overdue && has_run())
    }

    /// Whether the thread has run for a whole section since `waiting` was read.
    fn has_run_since(self, waiting: Progress) -> bool {
        // The run time of a thread that waits is exact. But without a new turn, it may not have begun to wait by then.
        let needed = if self.turns > waiting.turns { SECTION_TIME } else { RUN_TIME };
        self.run_time >= waiting.run_time + needed
    }
}

#[cfg(test)]
impl Progress {
    pub fn of_model(tid: u32) -> Progress {
        Progress { tid, ..Progress::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;
    use std::time::Instant;

    const PATIENCE: Duration = Duration::from_secs(60);

    fn spin_until(is_done: impl Fn() -> bool) {
        let end = Instant::now() + PATIENCE;
        while !is_done() {
            assert!(Instant::now() < end, "the thread makes no progress");
        }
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
        // By then it has started, and never sleeps again.
        spin_until(|| user_time(pid).unwrap() > Duration::from_millis(20));
        let awake = Awake::of(pid).unwrap();
        spin_until(|| !awake.may_be_stalled());
        let is_running = child.try_wait().unwrap().is_none();
        child.kill().and_then(|()| child.wait()).unwrap();
        assert!(is_running);
    }
}
