//! Whether a link is still delivering responses, so that no call is given up only because the link is slow.
//!
//! For example, a client reads four ranges of 1 MiB over 2 Mbit/s. The node responds at once, but the last response has
//! arrived only after 17 s. To give that call up and repeat it would only put a fifth response behind the four. So the
//! time limit of a call counts from the last *late arrival*: bytes of a large response whose call has waited for a
//! while.
//!
//! Other responses do not count. A prompt one shows that no responses are queued, and small ones fill no link. So a
//! call that the node never answers ends at its deadline, even while the node answers other calls.

use parking_lot::Mutex;
use std::time::{Duration, Instant};

pub(super) const LARGE_BYTES: usize = 4 << 10;
const PROMPT_TIME: Duration = Duration::from_millis(250);

/// The time of a link's last late arrival.
#[derive(Default)]
pub(super) struct Arrivals(Mutex<Option<Instant>>);

impl Arrivals {
    /// Bytes of a large response have arrived. `queued` is `None` if the call has ended.
    pub(super) fn record(&self, queued: Option<Instant>) {
        let now = Instant::now();
        if queued.is_none_or(|queued| now > queued + PROMPT_TIME) {
            *self.0.lock() = Some(now);
        }
    }

    /// When `time` will have passed since the last late arrival. `None`: it has passed.
    fn quiet_at(&self, time: Duration) -> Option<Instant> {
        let last = (*self.0.lock())?;
        Some(last + time).filter(|quiet_at| *quiet_at > Instant::now())
    }

    pub(super) async fn until_quiet(&self, time: Duration) {
        while let Some(quiet_at) = self.quiet_at(time) {
            tokio::time::sleep_until(quiet_at.into()).await;
        }
    }
}
