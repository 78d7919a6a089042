//! Completes a command in memory: it runs on the shadow, which gives the reply, and then goes into the queue.

use super::steps::CommandCall;
use crate::behind::borrower::Borrower;
use crate::behind::calls::WriteBehindClient;
use crate::behind::queue::AlteredBytes;
use crate::client::caller;
use crate::client::changes::Touch;
use bytes::Bytes;
use keelfs_fs::{Command, Credentials, Ino, Refusal, Reply};

impl WriteBehindClient {
    /// The command must be `Plan::Ready`. `file` is the file that may get a new version. `None`: there is no
    /// delegation.
    pub(super) fn execute(
        &self,
        borrower: &mut Borrower,
        call: CommandCall,
        file: Option<Ino>,
    ) -> Option<Result<Reply, Refusal>> {
        let CommandCall { credentials, command, body, .. } = call;
        let time = borrower.next_time()?;
        let delegation = borrower.delegation.as_mut()?;
        let used = delegation.shadow.uses(command);
        let (reply, change) = match delegation.shadow.execute(credentials, time, command) {
            Ok(executed) => executed,
            Err(refusal) => return Some(Err(refusal)),
        };

        // The cache's answers come from nodes, which lack this change until it is confirmed. The front end must also
        // drop what the shadow has answered earlier.
        let touched = Touch::of(command);
        if !touched.is_empty()
            && let Some(cache) = self.shared.cache.get()
        {
            cache.begin_queued(&touched);
            cache.invalidate_shadow_answers(used);
        }

        // The loss of a lock or a close fences no program.
        let changes_files = !touched.is_empty() || file.is_some();
        if changes_files && let Some(programs) = self.programs.get() {
            // 0: no thread waits for this command.
            programs.note_queued(caller::thread().unwrap_or(0));
        }

        let altered = file.map(|file| AlteredBytes::new(file, command, &reply));
        borrower.queue.push_change(change, body.clone(), altered, touched);
        if borrower.queue.fills_request() {
            // The sender either pauses, or waits for its requests in flight. Each wait has its own notification.
            self.wake_sender.notify_one();
            self.request_filled.notify_one();
        }
        Some(Ok(reply))
    }

    /// `false`: the close was not queued.
    pub fn queue_close(&self, ino: Ino) -> bool {
        let mut borrower = self.borrower.lock();
        if !borrower.queue.has_space() || borrower.usable_for(ino).is_none() {
            return false;
        }
        let close = Command::Closed { inodes: vec![ino] };
        let body = Bytes::new();
        let call = CommandCall { within: None, credentials: Credentials::default(), command: &close, body: &body };
        // The shadow does not refuse the close of one file.
        let outcome = self.execute(&mut borrower, call, None);
        outcome.is_some()
    }
}
