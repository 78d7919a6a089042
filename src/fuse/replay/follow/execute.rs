//! Has the replay process execute the steps of a plan, and tells from their errors whether another plan may succeed.

use super::follower::Follower;
use crate::replay::calls::NOT_THE_MOUNT;
use crate::replay::plan::ReplayStep;
use crate::replay::process::{CallResult, ReplayProcess};

pub(super) enum StepError {
    /// The tree has changed since the plan was made. A new plan may succeed.
    TreeChanged,
    /// The cluster or the replay process has failed.
    Unanswered,
    /// This mount cannot raise the event by any plan.
    Impossible,
}

impl Follower {
    pub(super) async fn execute(&mut self, steps: Vec<ReplayStep>) -> Result<(), StepError> {
        for ReplayStep { call, names } in steps {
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

    fn diagnose(&self, errno: i32) -> StepError {
        match errno {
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
            _ => StepError::TreeChanged,
        }
    }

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
