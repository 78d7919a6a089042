//! Limits the memory that the gateway uses for large file contents.
//!
//! A request that is arriving, or a piece of a response that is being sent, can take 1 MiB, and there may be thousands
//! of clients. So a connection first waits for a *permit* for these bytes.
//!
//! Small contents need no permit, so slow large transfers never delay small requests. While the budget is used up, a
//! client that holds a permit must keep transferring, or it is disconnected.

use super::clients::IDLE_CROWDED;
use keelfs_base::limits::{BODY_BYTES_MAX, CS733_LARGE_BYTES_MAX, CS733_SMALL_BYTES};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

/// Bytes of the large requests and responses of all clients together.
#[derive(Clone)]
pub struct Budget {
    bytes: Arc<Semaphore>,
}

/// `None`: the content is small.
pub type Permit = Option<OwnedSemaphorePermit>;

impl Default for Budget {
    fn default() -> Budget {
        Budget { bytes: Arc::new(Semaphore::new(CS733_LARGE_BYTES_MAX)) }
    }
}

impl Budget {
    /// No caller holds more than [`BODY_BYTES_MAX`] of a content in memory, so no permit is larger.
    pub async fn take(&self, bytes: usize) -> Permit {
        if bytes > CS733_SMALL_BYTES {
            // The semaphore is never closed.
            self.bytes.clone().acquire_many_owned(bytes.min(BODY_BYTES_MAX) as u32).await.ok()
        } else {
            None
        }
    }

    /// Wait until too little is left for the largest permit. A connection races this against its large transfers. So a
    /// client has at least [`IDLE_CROWDED`] for a transfer, and more while the budget has room.
    pub async fn used_up(&self) {
        loop {
            sleep(IDLE_CROWDED).await;
            if self.bytes.available_permits() < BODY_BYTES_MAX {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn large_contents_wait_for_each_other_and_small_ones_do_not_wait() {
        let budget = Budget::default();
        let mut permits = Vec::new();
        for _ in 0..CS733_LARGE_BYTES_MAX / BODY_BYTES_MAX {
            assert!(tokio::time::timeout(Duration::from_secs(30), budget.used_up()).await.is_err(), "nobody waits");
            permits.push(budget.take(BODY_BYTES_MAX).await);
        }
        assert!(budget.take(CS733_SMALL_BYTES).await.is_none());
        let mut late = Box::pin(budget.take(BODY_BYTES_MAX));
        assert!(late.as_mut().now_or_never().is_none());
        budget.used_up().await;
        permits.pop();
        assert!(late.await.is_some());
    }
}
