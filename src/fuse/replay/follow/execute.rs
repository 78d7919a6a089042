//! Has the replay process execute the steps of a plan, and tells from their errors whether another plan may succeed.
//!
//! The kernel *raises* inotify events only for local system calls. So a child of the mount, the
//! [*replay process*](crate::replay), repeats each change of another mount, and this mount answers without changing
//! anything. A *plan* lists the *steps* for one change. Each step is a system call, with the names that the call must
//! find. For example, another mount has removed `a`: the step is `unlink("a")`, with `a` shown as if it still existed.

use super::follower::Follower;
use crate::replay::calls::NOT_THE_MOUNT;
use crate::replay::plan::ReplayStep;
use crate::replay::process::{CallResult, ReplayProcess};

/// Why a step has failed.
pub(super) enum StepError {
    /// The tree has changed since the plan was made. A new plan may succeed.
    TreeChanged,
    /// The cluster or the replay process has failed.
    Unanswered,
    /// This mount cannot raise the event by any plan.
    Impossible,
}

impl Follower {
    /// Have the replay process execute the steps, up to the first one that fails.
    pub(super) async fn execute(&mut self, steps: Vec<ReplayStep>) -> Result<(), StepError> {
        for ReplayStep { call, names } in steps {
            // During the call, the process sees these names as they were before the other mount's change.
            self.mounted.replay.show(names);
            let result = match self.running_process() {
                Ok(process) => process.execute(&call).await,
                Err(why) => Err(why),
            };
            match result {
                Ok(CallResult::Succeeded) => {}
                Ok(CallResult::Failed(errno)) => return Err(self.diagnose(errno)),
                Err(why) => {
                    self.warn(&format!("the replay process has failed, and is started again: {why}"));
                    self.stop_process().await;
                    return Err(StepError::Unanswered);
                }
            }
        }
        Ok(())
    }

    /// What the error number of a call means for the plan. Logs a warning if the cause is how the mount was set up.
    fn diagnose(&self, errno: i32) -> StepError {
        match errno {
            // Before each call, the process makes a special lookup that only this mount answers, so that it never
            // changes another file system. That lookup has failed.
            NOT_THE_MOUNT => {
                self.warn("the mount is no longer at its place, or cannot see the ids of processes");
                StepError::Impossible
            }
            libc::EACCES | libc::EPERM | libc::EROFS => {
                self.warn("the mount's user may not change some files; mount as root");
                StepError::Impossible
            }
            // Another file system is mounted there, or the file is being executed.
            libc::EXDEV | libc::EBUSY | libc::ETXTBSY => StepError::Impossible,
            libc::ETIMEDOUT => StepError::Unanswered,
            // Any other error, such as `ENOENT`, is taken to mean that the plan no longer fits the tree.
            _ => StepError::TreeChanged,
        }
    }

    /// The replay process, which is started if there is none.
    fn running_process(&mut self) -> std::io::Result<&mut ReplayProcess> {
        let process = match self.process.take() {
            Some(process) => process,
            None => ReplayProcess::start(self.mounted.clone(), &self.mount_point)?,
        };
        Ok(self.process.insert(process))
    }

    pub(super) async fn stop_process(&mut self) {
        if let Some(process) = self.process.take() {
            process.stop().await;
        }
    }
}
