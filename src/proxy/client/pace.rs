//! Sends the data of commands no faster than the cluster takes it.
//!
//! For example, a restore has 32 writes of 1 MiB ready, and its link needs 4 s for each. If it sent them all at once,
//! most would run out of time in a queue, and be sent again behind their first copies. So only about [`TARGET_TIME`] of
//! data is in flight. The other commands wait here, and their time does not run while earlier commands succeed.
//!
//! The limit follows the replies, so it fits wherever the slow part is: before the client's node, between that node and
//! the leader, or before the followers. On a fast network it doubles with each round trip, and soon holds nothing back.

use parking_lot::Mutex;
use std::pin::pin;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::timeout_at;

/// How long a command should be in flight at most. That is far below the time of a try, and below the age at which the
/// leader refuses a command.
const TARGET_TIME: Duration = Duration::from_secs(2);
/// The last admitted command may exceed the limit, so a command of any size is sent.
const LIMIT_MIN: u64 = 256 << 10;
const LIMIT_MAX: u64 = 32 << 20;

/// Admits commands in the order of their arrival.
#[derive(Default)]
pub(crate) struct Pace {
    /// Held by the first waiting command. The lock is fair.
    first: tokio::sync::Mutex<()>,
    window: Mutex<Window>,
    has_room: Notify,
}

/// All numbers are bytes.
#[derive(Default)]
struct Window {
    limit: u64,
    in_flight: u64,
    /// The total of all commands that have got a reply.
    delivered: u64,
    last_reply: Option<Instant>,
}

/// Counts an admitted command as in flight, until it is dropped.
pub(crate) struct Place<'a> {
    pace: &'a Pace,
    bytes: u64,
    admitted: Instant,
    delivered_before: u64,
}

impl Pace {
    /// Wait until a command with so many bytes may be sent. Also returns the command's new deadline, for which the wait
    /// counts only from the last reply to another command. `None`: even that deadline has passed.
    pub(crate) async fn admit(&self, bytes: usize, deadline: Instant) -> Option<(Place<'_>, Instant)> {
        let arrived = Instant::now();
        let postponed = || {
            let last_reply = self.window.lock().last_reply.unwrap_or(arrived);
            deadline + last_reply.saturating_duration_since(arrived)
        };
        let mut admitted = pin!(self.wait_for_room(bytes as u64));
        loop {
            match timeout_at(postponed().into(), &mut admitted).await {
                Ok(place) => return Some((place, postponed())),
                Err(_) if postponed() <= Instant::now() => return None,
                Err(_) => {}
            }
        }
    }

    async fn wait_for_room(&self, bytes: u64) -> Place<'_> {
        let _first = self.first.lock().await;
        loop {
            let admitted = Instant::now();
            let delivered_before = self.window.lock().admit(bytes, admitted);
            match delivered_before {
                Some(delivered_before) => return Place { pace: self, bytes, admitted, delivered_before },
                None => self.has_room.notified().await,
            }
        }
    }
}

impl Window {
    /// Count these bytes as in flight, and return `delivered`. `None`: there is no room.
    fn admit(&mut self, bytes: u64, now: Instant) -> Option<u64> {
        // The link or the leader may have changed during a pause.
        let was_idle = self.in_flight == 0 && self.last_reply.is_none_or(|reply| now > reply + TARGET_TIME);
        if was_idle {
            self.limit = LIMIT_MIN;
        }
        if self.in_flight >= self.limit {
            return None;
        }
        self.in_flight += bytes;
        Some(self.delivered)
    }

    /// The command has taken this time, in which so many bytes were delivered.
    fn adapt(&mut self, bytes: u64, time: Duration) {
        // A short time says little about the rate: a link may pass a burst at once. So the limit at most doubles.
        let fitting = (bytes as f64 * TARGET_TIME.div_duration_f64(time).min(2.0)) as u64;
        let limit = if time > TARGET_TIME { fitting } else { fitting.max(self.limit) };
        self.limit = limit.clamp(LIMIT_MIN, LIMIT_MAX);
    }
}

impl Place<'_> {
    /// The command has got its reply.
    pub(crate) fn complete(self) {
        let now = Instant::now();
        let mut window = self.pace.window.lock();
        window.delivered += self.bytes;
        window.last_reply = Some(now);
        let delivered_meanwhile = window.delivered - self.delivered_before;
        window.adapt(delivered_meanwhile, now - self.admitted);
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.pace.window.lock().in_flight -= self.bytes;
        self.pace.has_room.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_limit_doubles_on_a_fast_link_and_fits_a_slow_one() {
        let mut window = Window { limit: MIB, ..Window::default() };
        let mut after = |bytes, millis| {
            window.adapt(bytes, Duration::from_millis(millis));
            window.limit / MIB
        };
        assert_eq!([after(MIB, 0), after(2 * MIB, 10), after(4096, 10), after(20 * MIB, 10)], [2, 4, 4, 32]);
        assert_eq!([after(32 * MIB, 8000), after(8 * MIB, 2000), after(MIB, 4000)], [8, 8, 0]);
    }

    #[tokio::test]
    async fn a_waiting_command_fails_only_if_no_other_succeeds() {
        let pace = Pace::default();
        let time = Duration::from_millis(20);
        let (first, _) = pace.admit(1 << 20, Instant::now()).await.unwrap();
        assert!(pace.admit(1, Instant::now() + time).await.is_none());

        let deadline = Instant::now() + time;
        let mut second = pin!(pace.admit(1, deadline));
        assert!(second.as_mut().now_or_never().is_none());
        std::thread::sleep(2 * time);
        first.complete();
        let (_, postponed) = second.await.unwrap();
        assert!(postponed >= deadline + 2 * time);
    }
}
