//! The pending signals of a caller. The kernel turns every fatal signal without a core dump, such as that of Ctrl-C, into
//! a SIGKILL for each thread.
//!
//! The kernel delivers a signal for a whole process to one of its threads, and only the request of that thread may fail
//! with `EINTR`. The kernel turns `EINTR` into its internal code 512, which restarts the system call; a thread without
//! a signal would return that number to its program. The kernel does not report which thread it chose, but it prefers
//! the main one (linux/kernel/signal.c, `complete_signal`). So another thread counts as chosen only if the main thread
//! blocks the signal or has ended.
//!
//! A thread that no longer exists does not count as killed, because requests of asynchronous IO can outlive it.

use super::proc;

const SIGNAL_KILL: u64 = 1 << (libc::SIGKILL - 1);

pub fn is_killed(tid: u32) -> bool {
    Signals::read(tid).is_some_and(|signals| signals.has_kill())
}

/// Whether this thread has a pending signal that would interrupt a blocking system call.
pub fn interrupted(tid: u32) -> bool {
    Signals::read(tid).is_some_and(|signals| {
        if signals.has_unblocked() && signals.process != tid {
            signals.without_those_of(Signals::read(signals.process)).has_unblocked()
        } else {
            signals.has_unblocked()
        }
    })
}

/// The pending and blocked signals of a thread, one bit each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Signals {
    /// Pending for this thread.
    own: u64,
    /// Pending for the whole process.
    shared: u64,
    blocked: u64,
    /// The process id, which is also the id of the main thread.
    process: u32,
    has_ended: bool,
}

impl Signals {
    /// `None`: the thread has ended, belongs to the kernel, or is in another pid namespace.
    fn read(tid: u32) -> Option<Signals> {
        Signals::parse(&proc::status(tid)?)
    }

    fn parse(status: &str) -> Option<Signals> {
        let field = |key| proc::field(status, key);
        let mask = |key| u64::from_str_radix(field(key)?, 16).ok();
        Some(Signals {
            own: mask("SigPnd:")?,
            shared: mask("ShdPnd:")?,
            blocked: mask("SigBlk:")?,
            process: field("Tgid:")?.parse().ok()?,
            has_ended: field("State:")?.starts_with(['Z', 'X']),
        })
    }

    fn has_kill(&self) -> bool {
        (self.own | self.shared) & SIGNAL_KILL != 0
    }

    fn has_unblocked(&self) -> bool {
        (self.own | self.shared) & !self.blocked != 0
    }

    /// Without the signals for the process that the kernel delivers to the main thread.
    fn without_those_of(self, main: Option<Signals>) -> Signals {
        let delivered = main.filter(|main| !main.has_ended).map_or(0, |main| !main.blocked);
        Signals { shared: self.shared & !delivered, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_status_file_is_parsed() {
        let status = "Name:\tcat\nState:\tZ (zombie)\nTgid:\t71\nSigPnd:\t0000000000000100\nShdPnd:\t0000000000000002\n\
                      SigBlk:\t0000000000000002\n";
        let signals = Signals::parse(status).unwrap();
        assert!(signals.has_kill());
        assert!(signals.has_unblocked());
        assert!(signals.has_ended);
        assert_eq!(signals.process, 71);
        assert!(!Signals { own: 0, ..signals }.has_kill());
        assert!(!Signals { own: 0, ..signals }.has_unblocked());
        assert_eq!(Signals::parse("Name:\tcat\n"), None);
    }

    #[test]
    fn a_signal_for_a_process_counts_for_its_main_thread_unless_that_blocks_it() {
        let (main, thread) = (Signals::default(), Signals { shared: 0b110, blocked: 0b100, ..Signals::default() });
        assert!(thread.has_unblocked());
        assert!(!thread.without_those_of(Some(main)).has_unblocked());
        assert!(Signals { own: 1, ..thread }.without_those_of(Some(main)).has_unblocked());
        for main in [Some(Signals { blocked: 0b10, ..main }), Some(Signals { has_ended: true, ..main }), None] {
            assert!(thread.without_those_of(main).has_unblocked());
        }
    }

    #[test]
    fn a_missing_thread_does_not_count_as_killed() {
        assert_eq!(Signals::read(0), None);
        assert!(!interrupted(u32::MAX));
        assert!(Signals::read(std::process::id()).is_some());
    }

    /// A signal stays pending in a stopped process, as it does in one that waits for FUSE.
    #[test]
    fn a_pending_signal_is_found() {
        let mut child = std::process::Command::new("sh").args(["-c", "trap : USR1; kill -STOP $$"]).spawn().unwrap();
        let status = format!("/proc/{}/status", child.id());
        while !std::fs::read_to_string(&status).unwrap().contains("State:\tT") {
            std::thread::sleep(Duration::from_millis(5));
        }
        assert!(!interrupted(child.id()));
        let pid = rustix::process::Pid::from_child(&child);
        rustix::process::kill_process(pid, rustix::process::Signal::USR1).unwrap();
        let seen = interrupted(child.id());
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(seen);
    }
}
