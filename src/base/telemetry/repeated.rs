//! Keeps repeated warnings from flooding the log.
//!
//! The first warning of a kind is logged at once. Later ones of that kind are counted, and logged as one line per
//! interval. The intervals grow as long as the warnings continue.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::fmt::Display;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_secs(10);
const INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// Highest number of kinds that are distinguished at one time. Further ones are treated as one kind.
const KINDS_MAX: usize = 32;
/// The kind of those further warnings.
const OTHERS: &str = "";

/// Must be used within a tokio runtime.
#[derive(Clone, Default)]
pub struct Repeated {
    kinds: Arc<Mutex<Kinds>>,
}

/// The kinds of warnings that were logged recently. For each, one task runs [`log_count`].
type Kinds = HashMap<String, Pending>;

/// The warnings of one kind since its last log line.
#[derive(Default)]
struct Pending {
    count: u64,
    newest: String,
}

impl Repeated {
    /// `kind` is a text that similar messages have in common, such as a reason without the client's address.
    pub fn warn(&self, kind: &str, message: impl Display) {
        let mut kinds = self.kinds.lock();
        let kind = if kinds.len() < KINDS_MAX || kinds.contains_key(kind) { kind } else { OTHERS };
        if let Some(pending) = kinds.get_mut(kind) {
            pending.count += 1;
            pending.newest = message.to_string();
            return;
        }

        kinds.insert(kind.into(), Pending::default());
        drop(kinds);
        tracing::warn!("{message}");
        tokio::spawn(log_count(Arc::downgrade(&self.kinds), kind.into()));
    }
}

/// After an interval without warnings, the kind is forgotten, so that its next warning is logged at once.
async fn log_count(weak_kinds: Weak<Mutex<Kinds>>, kind: String) {
    let mut interval = INTERVAL;
    loop {
        sleep(interval).await;
        let Some(shared_kinds) = weak_kinds.upgrade() else { return };
        let mut kinds = shared_kinds.lock();
        let Pending { count, newest } = kinds.get_mut(&kind).map(std::mem::take).unwrap_or_default();
        if count == 0 {
            kinds.remove(&kind);
            return;
        }
        drop(kinds);
        tracing::warn!("{newest} ({count} such messages in {} s)", interval.as_secs());
        interval = INTERVAL_MAX.min(3 * interval);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    /// What a test has logged.
    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    impl Lines {
        fn take(&self) -> Vec<String> {
            String::from_utf8(std::mem::take(&mut *self.0.lock())).unwrap().lines().map(str::to_owned).collect()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_is_logged_at_once_and_later_ones_are_counted_at_growing_intervals() {
        let lines = Lines::default();
        let writer = lines.clone();
        let subscriber =
            tracing_subscriber::fmt().with_writer(move || writer.clone()).without_time().with_target(false);
        let _guard = tracing::subscriber::set_default(subscriber.with_ansi(false).finish());
        let (repeated, mut at) = (Repeated::default(), Vec::new());
        repeated.warn("garbage", "garbage");
        assert_eq!(lines.take(), [" WARN garbage"]);
        sleep(Duration::from_millis(500)).await;
        for second in 0..200 {
            for port in 0..10 {
                repeated.warn("garbage", format_args!("garbage from port {port}"));
            }
            for line in lines.take() {
                at.push((second, line));
            }
            sleep(Duration::from_secs(1)).await;
        }
        let line = |second, words: &str| (second, format!(" WARN garbage from port {words}"));
        assert_eq!(
            at,
            [
                line(10, "9 (100 such messages in 10 s)"),
                line(40, "9 (300 such messages in 30 s)"),
                line(130, "9 (900 such messages in 90 s)")
            ]
        );
        repeated.warn("other", "another kind");
        assert_eq!(lines.take(), [" WARN another kind"]);
        // After a silent interval, the next warning is logged at once again.
        sleep(3 * INTERVAL_MAX).await;
        lines.take();
        repeated.warn("garbage", "garbage again");
        assert_eq!(lines.take(), [" WARN garbage again"]);
        (0..2 * KINDS_MAX).for_each(|kind| repeated.warn(&kind.to_string(), "of many kinds"));
        assert_eq!(lines.take().len(), KINDS_MAX);
    }
}
