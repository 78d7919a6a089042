//! Whether a calling thread is killed. Such a thread cannot end until its request has a reply, so the mount must stop
//! waiting for the cluster on its behalf.
//!
//! It is enough to look for a pending SIGKILL. The kernel turns every fatal signal without a core dump, such as that of
//! Ctrl-C, into a SIGKILL for each thread.
//!
//! A thread that no longer exists does not count as killed, because requests of asynchronous IO can outlive it.

use keelfs_base::proc;

/// The bit of SIGKILL in a mask of signals.
const SIGNAL_KILL: u64 = 1 << (libc::SIGKILL - 1);

pub fn is_killed(tid: u32) -> bool {
    proc::status(tid).is_some_and(|status| has_kill(&status))
}

/// Whether this text of `/proc/<tid>/status` shows a pending SIGKILL, for the thread (`SigPnd`) or for its whole
/// process (`ShdPnd`).
fn has_kill(status: &str) -> bool {
    let mask = |key| u64::from_str_radix(proc::field(status, key)?, 16).ok();
    ["SigPnd:", "ShdPnd:"].into_iter().filter_map(mask).any(|pending| pending & SIGNAL_KILL != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pending_sigkill_counts() {
        assert!(has_kill("SigPnd:\t0100\nShdPnd:\t0002\n"));
        assert!(has_kill("SigPnd:\t0000\nShdPnd:\t0102\n"));
        assert!(!has_kill("SigPnd:\t0002\nShdPnd:\t0002\nSigBlk:\t0100\n"));
        assert!(!is_killed(u32::MAX));
    }
}
