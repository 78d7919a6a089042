//! A caller's process and its ancestors. They tell whether the caller relies on a lock.

use super::process::{Process, Ticks};
use keelfs_base::proc;

/// The name of the process between `keelfs lock` and its command. Not `keelfs`, so that `pkill keelfs` leaves it.
pub const GUARD_NAME: &std::ffi::CStr = c"lock-guard";
/// The guard takes this name before it kills the command, and so before the lock can pass on. A name reaches all mounts
/// of the machine: also from a container, without a network, and without any right.
pub const LOST_GUARD_NAME: &std::ffi::CStr = c"lock-lost";

/// A process, then its parent, and so on. `None`: the caller cannot be identified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lineage(Option<Vec<Process>>);

impl Lineage {
    /// Blocks as [`Process::read`] does.
    pub fn of_thread(tid: u32) -> Lineage {
        Lineage(Process::of_thread(tid).map(|process| process.with_ancestors().collect()))
    }

    /// The same for the caller of an earlier request. If it has ended, it relies on no lock.
    pub fn of_former_caller(tid: u32) -> Lineage {
        match Lineage::of_thread(tid) {
            Lineage(None) if proc::has_ended(tid) => Lineage(Some(Vec::new())),
            lineage => lineage,
        }
    }

    pub fn process(&self) -> Option<&Process> {
        self.0.as_ref()?.first()
    }

    /// Whether this may be the process that had this id at that time, or belong to what that process has started since.
    pub fn may_stem_from(&self, pid: u32, since: Ticks) -> bool {
        let Some(processes) = &self.0 else { return true };
        match processes.iter().position(|process| process.pid == pid && process.started <= since) {
            None => false,
            Some(0) => true,
            Some(position) => processes[position - 1].started >= since,
        }
    }

    /// Whether the process ran under a `keelfs lock` whose lock may have passed on. Does not block.
    pub fn has_lost_guard(&self) -> bool {
        let Some(process) = self.process() else { return false };
        let names = [GUARD_NAME.to_bytes(), LOST_GUARD_NAME.to_bytes()];
        let mut guards = self.0.iter().flatten().filter(|ancestor| names.contains(&ancestor.name.as_bytes()));
        guards.any(|guard| match proc::living_name(guard.pid) {
            Some(name) if name.as_bytes() == GUARD_NAME.to_bytes() => false,
            Some(name) if name.as_bytes() == LOST_GUARD_NAME.to_bytes() => true,
            // A guard waits for all processes with its SID, unless it is killed.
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
