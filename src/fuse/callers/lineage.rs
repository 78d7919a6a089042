//! The *lineage* of a calling thread: its process, and the ancestors of that process. The lineage tells whether the
//! caller relies on a lock.
//!
//! For example, a shell takes a lock, and then starts `cp`. The lineage of `cp` contains the shell, and `cp` has
//! started after the lock was taken. So if the lock is lost, the changes of `cp` must fail too.

use super::process::{Process, Ticks};
use keelfs_base::proc;

/// `keelfs lock` runs a command while it holds a lock. The command's parent is a further process with this name, the
/// *guard*. The guard is not named `keelfs`, so that `pkill keelfs` leaves it running.
pub const GUARD_NAME: &std::ffi::CStr = c"lock-guard";
/// When the lock is lost, the guard renames itself to this name, and then kills the command. Both happen before another
/// holder can get the lock. The name tells the mounts of the machine about the loss: a mount can read the name of a
/// process without a network and without any right, even if the process is in a container.
pub const LOST_GUARD_NAME: &std::ffi::CStr = c"lock-lost";

/// A process, then its parent, and so on. `None`: the caller cannot be identified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lineage(Option<Vec<Process>>);

impl Lineage {
    /// Read the lineage from `/proc`, which blocks while one of its processes is in `execve`.
    pub fn of_thread(tid: u32) -> Lineage {
        Lineage(Process::of_thread(tid).map(|process| process.with_ancestors().collect()))
    }

    /// The lineage of the caller of an earlier request. If that thread has ended, it relies on no lock, so its lineage
    /// is empty instead of unknown.
    pub fn of_former_caller(tid: u32) -> Lineage {
        match Lineage::of_thread(tid) {
            Lineage(None) if proc::has_ended(tid) => Lineage(Some(Vec::new())),
            lineage => lineage,
        }
    }

    /// The caller's own process. `None`: the caller cannot be identified, or has ended.
    pub fn process(&self) -> Option<&Process> {
        self.0.as_ref()?.first()
    }

    /// Whether the caller may *stem from* the process `pid`, which has held a lock from the time `since`, and so may
    /// rely on that lock. That is so if the caller is that holder, or descends from it through a child that the holder
    /// has started under the lock. A caller that cannot be identified may stem from any holder.
    pub fn may_stem_from(&self, pid: u32, since: Ticks) -> bool {
        let Some(processes) = &self.0 else { return true };
        // A process that has started after `since` has only reused the holder's id.
        let is_holder = |process: &Process| process.pid == pid && process.started <= since;
        match processes.iter().position(is_holder) {
            None => false,
            // The caller is the holder itself.
            Some(0) => true,
            Some(position) => {
                let child_of_holder = &processes[position - 1];
                child_of_holder.started >= since
            }
        }
    }

    /// Whether the caller ran under a `keelfs lock` whose lock may have another holder by now. Does not block.
    pub fn has_lost_guard(&self) -> bool {
        let Some(processes) = &self.0 else { return false };
        let Some(caller) = processes.first() else { return false };
        let names = [GUARD_NAME.to_bytes(), LOST_GUARD_NAME.to_bytes()];
        let mut guards = processes.iter().filter(|process| names.contains(&process.name.as_bytes()));

        // The lineage may be old, so read the present name of each guard.
        guards.any(|guard| match proc::living_name(guard.pid) {
            Some(name) if name.as_bytes() == GUARD_NAME.to_bytes() => false,
            Some(name) if name.as_bytes() == LOST_GUARD_NAME.to_bytes() => true,
            // The guard has ended, and another process may have its id. It has either ended normally, or was killed and
            // no longer protects the lock. A normal end comes only after all other processes with the guard's SID (the
            // id that setsid(2) assigns) have ended. So the guard was killed if the caller still runs with that SID.
            // The line `NSsid:` in `/proc` has the caller's present SID.
            _ => proc::number(caller.pid, "NSsid:") == Some(guard.sid),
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
