//! Decides whether a caller's change or sync fails because of a loss. The [parent module](super) has the table of
//! rules.

use super::records::Losses;
use crate::callers::process::Ticks;
use crate::callers::program::Program;
use crate::fencing::loss_record::Loss;
use keelfs_fs::{Harm, Ino};

impl Losses {
    /// Whether a sync must fail because it may be meant for lost changes of another program. Only the deadline of the
    /// FUSE request limits the wait for earlier mounts.
    pub async fn fails_sync(&self, thread: u32, ino: Ino, is_directory: bool) -> bool {
        self.wait_for_earlier_mounts(thread).await;
        self.refuse_if(thread, |loss, program| loss.fails_sync(program, ino, is_directory)).await
    }

    /// A worker of the kernel belongs to no program, so it is judged by its open file. `opened` returns when the file
    /// was opened.
    pub async fn fails_worker(&self, thread: u32, ino: Ino, opened: impl Fn() -> Option<Ticks>) -> bool {
        let was_open_at = |loss: &Loss| opened().is_some_and(|opened| opened <= loss.at);
        let concerns_file = |loss: &Loss| loss.has_lost_changes_of(ino) && was_open_at(loss);
        let has_file_lost_changes = self.record.lock().losses.iter().any(concerns_file);
        has_file_lost_changes && self.program_of(thread).await.is_kernel_worker()
    }

    /// Returns whether the thread is refused.
    pub(super) async fn refuse_if(&self, thread: u32, concerns: impl Fn(&Loss, &Program) -> bool) -> bool {
        let program = self.program_of(thread).await;
        // An earlier mount may have ended or lost changes since the last check.
        self.import_earlier_markers();
        let is_concerned = self.record.lock().losses.iter().any(|loss| concerns(loss, &program));
        if is_concerned {
            self.report_refusal(thread, &program);
        }
        is_concerned
    }

    fn report_refusal(&self, thread: u32, program: &Program) {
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
    }
}
