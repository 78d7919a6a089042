//! Pauses for background tasks that check periodically whether they have work.
//!
//! All pauses count from one common start, so that an idle node does not wake up separately for each task.

use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Wait until the time since the first pause of this process is the next multiple of `interval`.
pub async fn until_next(interval: Duration) {
    static FIRST: OnceLock<Instant> = OnceLock::new();
    let passed = FIRST.get_or_init(Instant::now).elapsed();
    let since_last = Duration::from_nanos((passed.as_nanos() % interval.as_nanos().max(1)) as u64);
    sleep(interval.saturating_sub(since_last)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pauses_that_begin_at_different_times_end_together() {
        let interval = Duration::from_millis(500);
        until_next(interval).await;
        let begin = Instant::now();
        sleep(Duration::from_millis(130)).await;
        until_next(interval).await;
        assert_eq!(begin.elapsed(), interval);
        until_next(interval * 2).await;
        assert!(begin.elapsed() == interval * 2 || begin.elapsed() == interval * 3, "{:?}", begin.elapsed());
    }
}
