//! The *lineage* of a caller: its process, and the ancestors of that process. The lineage tells whether the caller
//! relies on a lock.

use super::process::{Process, Ticks};
use keelfs_base::proc;

/// The process name of the *guard* of `keelfs lock`: the parent of the command, which kills the command if the lock is
/// lost. It is not named `keelfs`, so that `pkill keelfs` leaves it running.
pub const GUARD_NAME: &std::ffi::CStr = c"lock-guard";
/// When the lock is lost, the guard takes this name, and then kills the command. Both happen before another holder can
/// get the lock. A mount can read the name of a process without a network and without any right, even if the process is
/// in a container.
pub const LOST_GUARD_NAME: &std::ffi::CStr = c"lock-lost";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lineage {
    /// The caller's process, then its parent, and so on.
    Known(Vec<Process>),
    /// The caller of an earlier request has ended, and so relies on no lock.
    Ended,
    /// The caller cannot be identified, and so may rely on any lock.
    Unknown,
}

impl Lineage {
    /// Blocks while one of the processes is in `execve`.
    pub fn of_thread(tid: u32) -> Lineage {
        match Process::of_thread(tid) {
            Some(process) => Lineage::Known(process.with_ancestors().collect()),
            None => Lineage::Unknown,
        }
    }

    /// For the caller of an earlier request, which may have ended since.
    pub fn of_former_caller(tid: u32) -> Lineage {
        match Lineage::of_thread(tid) {
            Lineage::Unknown if proc::has_ended(tid) => Lineage::Ended,
            lineage => lineage,
        }
    }

    pub fn process(&self) -> Option<&Process> {
        match self {
            Lineage::Known(processes) => processes.first(),
            Lineage::Ended | Lineage::Unknown => None,
        }
    }

    /// Whether the caller may be the process `pid`, which has held a lock from the time `since`, or descend from it
    /// through a child that was started under the lock.
    pub fn may_stem_from(&self, pid: u32, since: Ticks) -> bool {
        let processes = match self {
            Lineage::Known(processes) => processes,
            Lineage::Ended => return false,
            Lineage::Unknown => return true,
        };
        // A process that has started after `since` has only reused the holder's id.
        let is_holder = |process: &Process| process.pid == pid && process.started <= since;
        match processes.iter().position(is_holder) {
            None => false,
            Some(0) => true,
            Some(position) => {
                let child_of_holder = &processes[position - 1];
                child_of_holder.started >= since
            }
        }
    }

    /// Whether the caller ran under a `keelfs lock` whose lock may have another holder by now. Does not block.
    pub fn has_lost_guard(&self) -> bool {
        let Lineage::Known(processes) = self else { return false };
        let Some(caller) = processes.first() else { return false };
        let names = [GUARD_NAME.to_bytes(), LOST_GUARD_NAME.to_bytes()];
        let mut guards = processes.iter().filter(|process| names.contains(&process.name.as_bytes()));

        guards.any(|guard| match GuardState::read(guard) {
            GuardState::Guarding => false,
            GuardState::LockLost => true,
            // A killed guard no longer protects the lock. A guard ends normally only when no other process has its SID.
            // So it was killed if the caller still runs with that SID.
            GuardState::Ended => present_sid(caller) == Some(guard.sid),
        })
    }
}

enum GuardState {
    Guarding,
    LockLost,
    Ended,
}

impl GuardState {
    /// A lineage may be old, so this reads the present name of the guard.
    fn read(guard: &Process) -> GuardState {
        match proc::living_name(guard.pid) {
            Some(name) if name.as_bytes() == GUARD_NAME.to_bytes() => GuardState::Guarding,
            Some(name) if name.as_bytes() == LOST_GUARD_NAME.to_bytes() => GuardState::LockLost,
            // Any other name is that of a process which has reused the guard's id.
            Some(_) | None => GuardState::Ended,
        }
    }
}

fn present_sid(process: &Process) -> Option<u32> {
    proc::number(process.pid, "NSsid:")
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
