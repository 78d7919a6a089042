//! Notices an outage, and ends a waiting call with a *substitute* for its *current* result. Without the option `hard`,
//! both functions only run the work.

use crate::mounted::Mounted;
use crate::operations::call::Call;
use crate::outage::Outage;
use fuser::Errno;
use std::future::pending;
use std::time::Duration;
use tokio::time::{sleep, sleep_until};

/// The deadline of a call that has none.
pub const FOREVER: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// When a call has taken this long, the mount checks whether the majority is lost.
const SUSPICION_TIME: Duration = Duration::from_secs(1);
/// Even during an outage, a call waits this long for its current result before it gets a substitute. That is longer
/// than `keelfs doctor` waits for a mount, so that the mount does not look healthy to it.
const CURRENT_TIME: Duration = Duration::from_secs(3);

/// There is no substitute.
pub(super) struct KeepWaiting;

impl Mounted {
    pub async fn watch_for_outage<T>(&self, work: impl Future<Output = T>) -> T {
        let Some(outage) = &self.outage else { return work.await };
        let suspect = async {
            loop {
                sleep(SUSPICION_TIME).await;
                outage.suspect(&self.proxy);
            }
        };
        tokio::select! {
            biased;
            done = work => done,
            never = suspect => never,
        }
    }
}

impl Call {
    pub(super) async fn current_or_substitute<T>(
        &self,
        current: impl Future<Output = Result<T, Errno>>,
        substitute: impl AsyncFnOnce(&Outage) -> Result<T, KeepWaiting>,
    ) -> Result<T, Errno> {
        let Some(outage) = &self.mounted.outage else { return current.await };
        let during_outage = async {
            if !outage.has_just_answered(self.tid) {
                sleep_until((self.arrived + CURRENT_TIME).into()).await;
            }
            outage.begun().await;
            let Ok(result) = substitute(outage).await else { return pending().await };
            outage.note_answered(self.tid);
            result
        };
        tokio::select! {
            biased;
            result = current => result,
            result = during_outage => Ok(result),
        }
    }
}
