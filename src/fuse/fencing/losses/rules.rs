//! Decides whether a caller's change or sync fails, by the [table of rules](super).

use super::records::Losses;
use crate::callers::process::Ticks;
use crate::callers::program::Program;
use crate::fencing::loss_record::Loss;
use keelfs_fs::{Harm, Ino};

impl Losses {
    /// Whether a sync by this thread must fail because it may be meant for lost changes of another program: the second
    /// and third rule of the table. This first waits until the earlier mounts have sent or lost the changes of
    /// the thread's own program. That wait has no time limit, so the caller must set one.
    pub async fn fails_sync(&self, thread: u32, ino: Ino, is_directory: bool) -> bool {
        self.await_earlier(thread).await;
        self.refuses(thread, |loss, program| loss.fails_sync(program, ino, is_directory)).await
    }

    /// Whether a change or sync must fail by the rule for workers of the kernel: the thread is such a worker, and it
    /// uses a file that was opened before changes of the inode were lost. `opened` returns when the file was opened.
    pub async fn fails_worker(&self, thread: u32, ino: Ino, opened: impl Fn() -> Option<Ticks>) -> bool {
        let is_older = |loss: &Loss| loss.has_lost_changes_of(ino) && opened().is_some_and(|opened| opened <= loss.at);
        let has_older_handle = self.record.lock().losses.iter().any(is_older);
        has_older_handle && self.program_of(thread).await.is_kernel_worker()
    }

    /// Whether any loss `concerns` the program of this thread. If so, the refusal is recorded and logged.
    pub(super) async fn refuses(&self, thread: u32, concerns: impl Fn(&Loss, &Program) -> bool) -> bool {
        let program = self.program_of(thread).await;
        // An earlier mount may have ended or lost changes since the last check.
        self.import_earlier_markers();
        let is_concerned = self.record.lock().losses.iter().any(|loss| concerns(loss, &program));
        if !is_concerned {
            return false;
        }
        let why = match program.first_process() {
            Some(first) => {
                self.refused.note(first.pid, Harm::LostChanges);
                "it or its shell began before changes were lost; restart the service, or log in again"
            }
            None => {
                "changes were lost, and /proc does not show whose process it is; run `keelfs umount`, and mount again"
            }
        };
        self.warnings.warn("refused", format!("process {thread} gets EIO, because {why}"));
        true
    }
}
