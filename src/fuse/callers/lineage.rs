//! A caller's process and its ancestors. They tell whether the caller relies on a lock.
//!
//! For example, a shell takes a lock, and then starts `cp`. The lineage of `cp` contains the shell, and `cp` has
//! started after the lock was taken. So if the lock is lost, the changes of `cp` must fail too.

use super::process::{Process, Ticks};
use keelfs_base::proc;

/// The name of the *guard*: the process between `keelfs lock` and its command. It is not named `keelfs`, so that
/// `pkill keelfs` leaves it running.
pub const GUARD_NAME: &std::ffi::CStr = c"lock-guard";
/// The guard takes this name before it kills the command, and so before another holder can get the lock. All mounts of
/// the machine can read the name of a process: also that of a container, without a network, and without any right.
pub const LOST_GUARD_NAME: &std::ffi::CStr = c"lock-lost";

/// A process, then its parent, and so on. `None`: the caller cannot be identified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lineage(Option<Vec<Process>>);

impl Lineage {
    /// Blocks as [`Process::read`] does.
    pub fn of_thread(tid: u32) -> Lineage {
        Lineage(Process::of_thread(tid).map(|process| process.with_ancestors().collect()))
    }

    /// The lineage of the caller of an earlier request. If that thread has ended, it relies on no lock.
    pub fn of_former_caller(tid: u32) -> Lineage {
        match Lineage::of_thread(tid) {
            Lineage(None) if proc::has_ended(tid) => Lineage(Some(Vec::new())),
            lineage => lineage,
        }
    }

    pub fn process(&self) -> Option<&Process> {
        self.0.as_ref()?.first()
    }

    /// Whether this may be the process that had the id `pid` at the time `since`, or stem from a child that it has
    /// started after that time.
    pub fn may_stem_from(&self, pid: u32, since: Ticks) -> bool {
        let Some(processes) = &self.0 else { return true };
        match processes.iter().position(|process| process.pid == pid && process.started <= since) {
            None => false,
            Some(0) => true,
            Some(position) => {
                let child = &processes[position - 1];
                child.started >= since
            }
        }
    }

    /// Whether the process ran under a `keelfs lock` whose lock may have another holder by now. Does not block.
    pub fn has_lost_guard(&self) -> bool {
        let Some(process) = self.process() else { return false };
        let names = [GUARD_NAME.to_bytes(), LOST_GUARD_NAME.to_bytes()];
        let mut guards = self.0.iter().flatten().filter(|ancestor| names.contains(&ancestor.name.as_bytes()));
        guards.any(|guard| match proc::living_name(guard.pid) {
            Some(name) if name.as_bytes() == GUARD_NAME.to_bytes() => false,
            Some(name) if name.as_bytes() == LOST_GUARD_NAME.to_bytes() => true,
            // The guard has ended. It waits for all processes with its SID, so if this is one of them, it was killed.
            _ => proc::number(process.pid, "NSsid:") == Some(guard.sid),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_that_cannot_be_identified_may_hold_any_lock() {
        let (missing, holder) = (u32::MAX >> 1, std::process::id());
        assert!(Lineage::of_thread(missing).may_stem_from(holder, Ticks::now()));
        assert!(!Lineage::of_former_caller(missing).may_stem_from(holder, Ticks::now()));
        assert!(!Lineage::of_thread(0).may_stem_from(holder, Ticks::now()), "the holder is visible");
    }
}
