//! The memory budget for large contents: requests that are arriving, and pieces of responses that are being sent. If it
//! is used up, further ones wait.
//!
//! Small contents need no permit. So clients that transfer large contents slowly never delay small requests. While
//! others wait, a client that holds a permit must keep transferring.

use super::clients::IDLE_CROWDED;
use crate::limits::{BODY_BYTES_MAX, CS733_LARGE_BYTES_MAX, CS733_SMALL_BYTES};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

/// Bytes of the large requests and responses of all clients together.
#[derive(Clone)]
pub struct Budget {
    bytes: Arc<Semaphore>,
}

/// Held while the content is in memory. `None`: it is small and needs none.
pub type Permit = Option<OwnedSemaphorePermit>;

impl Default for Budget {
    fn default() -> Budget {
        Budget { bytes: Arc::new(Semaphore::new(CS733_LARGE_BYTES_MAX)) }
    }
}

impl Budget {
    /// Wait for a permit for this many bytes, at most [`BODY_BYTES_MAX`].
    pub async fn take(&self, bytes: usize) -> Permit {
        if bytes > CS733_SMALL_BYTES {
            // The semaphore is never closed.
            self.bytes.clone().acquire_many_owned(bytes.min(BODY_BYTES_MAX) as u32).await.ok()
        } else {
            None
        }
    }

    /// Returns when the budget is used up, at the earliest after [`IDLE_CROWDED`]: the holder of a permit has this time
    /// to transfer more bytes.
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
