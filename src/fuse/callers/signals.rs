//! Whether a caller is killed.
//!
//! It is enough to look for a pending SIGKILL. The kernel turns every fatal signal without a core dump into a SIGKILL
//! for each thread. A thread that no longer exists does not count as killed, because requests of asynchronous IO can
//! outlive it.

use keelfs_base::proc;

const SIGNAL_KILL: u64 = 1 << (libc::SIGKILL - 1);

pub fn is_killed(tid: u32) -> bool {
    proc::status(tid).is_some_and(|status| has_kill(&status))
}

/// `SigPnd` is for the thread, and `ShdPnd` for its whole process.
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
