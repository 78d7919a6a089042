//! Lets a process end during an outage.
//!
//! An exit closes the files of the process, and waits until their locks are released and their mapped pages are written
//! back. Both need the majority, and no signal ends these waits. So when `give_up` returns, the request succeeds
//! although its work has not finished.

use crate::operations::call::Call;
use crate::outage::Outage;
use fuser::Errno;
use keelfs_base::proc;
use keelfs_fs::Ino;
use std::time::Duration;
use tokio::time::sleep;

const EXIT_POLL: Duration = Duration::from_millis(500);

impl Call {
    /// An exiting caller does not wait through an outage, and the release continues in the background.
    pub async fn await_release(&self, released: impl Future) -> Result<(), Errno> {
        let current = async {
            let released = tokio::time::timeout_at(self.deadline.into(), released).await;
            released.map(drop).or(Err(Errno::ETIMEDOUT))
        };
        let give_up = async |outage: &Outage| {
            poll_until(|| outage.is_on() && proc::is_exiting(self.tid)).await;
            Ok(())
        };
        self.current_or_substitute(current, give_up).await
    }

    /// During an outage, the mount gives up the pages of an [abandoned index](Call::is_abandoned_index).
    pub(in crate::operations) async fn await_write_back_unless_abandoned(
        &self,
        ino: Ino,
        written: impl Future<Output = Result<(), Errno>>,
    ) -> Result<(), Errno> {
        let give_up = async |outage: &Outage| {
            poll_until(|| outage.is_on() && self.is_abandoned_index(ino)).await;
            Ok(())
        };
        self.current_or_substitute(written, give_up).await
    }

    /// Whether the file is a claimed index, and all threads of all processes that have locked it are exiting. No data
    /// is lost with its pages, because its next user builds the index anew.
    fn is_abandoned_index(&self, ino: Ino) -> bool {
        let lockers = self.mounted.fencing.lockers(ino);
        let is_claimed = self.mounted.locks.claim_session(ino).is_some();
        // If no locker is known, nothing shows that the users of the pages are exiting.
        is_claimed && !lockers.is_empty() && lockers.into_iter().all(proc::is_ending)
    }
}

/// An outage may end during this wait, so the conditions include `outage.is_on()`.
async fn poll_until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(EXIT_POLL).await;
    }
}
