//! Completes a command in memory, without waiting for the cluster.
//!
//! With [write-behind](super), the cluster *delegates* inodes to a client, which keeps copies of them in its *shadow*.
//! A command runs on the shadow, which gives the reply. The command then goes into the queue, which a task, the
//! *sender*, sends to the cluster later. Both steps happen under the lock of the [`Borrower`], so the cluster executes
//! the commands in the same order as the shadow.

use super::steps::CommandCall;
use crate::behind::borrower::Borrower;
use crate::behind::calls::WriteBehindClient;
use crate::behind::queue::AlteredBytes;
use crate::client::caller;
use crate::client::changes::Touch;
use bytes::Bytes;
use keelfs_fs::{Command, Credentials, Ino, Refusal, Reply};

impl WriteBehindClient {
    /// Execute a command that is `Plan::Ready` on the shadow, and queue it if it succeeds. `file` is the file that
    /// may get a new version. `None`: there is no delegation.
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

        // Until the cluster has confirmed this change, the cache must give no answers about the inodes and names that
        // the command touches. Its answers come from nodes, which lack the change. The front end, such as a mount's
        // kernel, must also drop what the shadow has answered earlier about the `used` inodes.
        let touched = Touch::of(command);
        if !touched.is_empty()
            && let Some(cache) = self.shared.cache.get()
        {
            cache.begin_queued(&touched);
            cache.invalidate_shadow_answers(used);
        }

        // If the queue is lost, the front end gives errors to the programs whose changes of files were in it. So record
        // the caller, unless the command changes no file, like a lock or a close.
        let changes_files = !touched.is_empty() || file.is_some();
        if changes_files && let Some(programs) = self.programs.get() {
            // The front end finds the program by the id of the calling thread. 0: no thread waits for this command.
            programs.note_queued(caller::thread().unwrap_or(0));
        }

        // The shadow has no contents of files, so reads go to a node. Record which bytes this change alters, because
        // reads of those bytes must wait until the cluster has the change.
        let altered = file.map(|file| AlteredBytes::new(file, command, &reply));
        borrower.queue.push_change(change, body.clone(), altered, touched);
        if borrower.queue.fills_request() {
            // The sender either pauses, or waits for its requests in flight. Each wait has its own notification.
            self.wake_sender.notify_one();
            self.request_filled.notify_one();
        }
        Some(Ok(reply))
    }

    /// Queue the report that a file was closed, if the file is delegated to this client. `false`: the report was not
    /// queued.
    pub fn queue_close(&self, ino: Ino) -> bool {
        let mut borrower = self.borrower.lock();
        if !borrower.queue.has_space() || borrower.usable_for(ino).is_none() {
            return false;
        }
        let close = Command::Closed { inodes: vec![ino] };
        let body = Bytes::new();
        let call = CommandCall { within: None, credentials: Credentials::default(), command: &close, body: &body };
        // The shadow does not refuse the close of one file, so any outcome means that the report is queued.
        let outcome = self.execute(&mut borrower, call, None);
        outcome.is_some()
    }
}
