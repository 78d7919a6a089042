//! The latest events, for watchers such as `keelfs watch`.
//!
//! A watcher asks for the events below a path, after some entry. If there are none yet, the request waits. So the
//! watcher remembers its own position, and a node keeps nothing for it but the request in progress. All nodes compute
//! the same events, so a watcher may continue at any node, and a slow watcher delays nobody.
//!
//! A mount watches too, to pass events on to inotify. But its kernel has already raised the events of the changes that
//! were made through that mount. So each event is stored with the session that knows it already, and a watcher can
//! leave out the events of its own session.
//!
//! The history is only in memory, and its oldest events are dropped. A starting node fills it again while it replays
//! the entries after its newest Raft snapshot.

mod kept;
mod waiting;

use keelfs_base::bugs::{self, Bug};
use keelfs_base::limits::HISTORY_BYTES_MAX;
use keelfs_fs::{Event, LogIndex, SessionId};
use keelfs_protocol::{Events, Gap};
use kept::KeptEvents;
use parking_lot::Mutex;
use std::time::Instant;
use waiting::{Subscription, Wakeup};

pub struct History(Mutex<KeptEvents>);

/// A request in progress.
struct Waiter<'a> {
    history: &'a History,
    /// The watched path.
    top: &'a [u8],
    /// `None` until the request waits for the first time.
    subscription: Option<Subscription>,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        // Drop this request's subscription first, so that it does not count as a use of the path.
        self.subscription = None;
        self.history.0.lock().waiting.remove_if_unused(self.top);
    }
}

impl History {
    pub fn new(applied: LogIndex) -> History {
        History(Mutex::new(KeptEvents::empty_after(applied)))
    }

    /// Add the events of the entries up to `through`, after their state was published.
    pub fn add(&self, events: Vec<(SessionId, Event)>, through: LogIndex) {
        let mut kept = self.0.lock();
        for (session, event) in events {
            kept.waiting.wake(&event);
            kept.bytes += event.bytes();
            kept.events.push_back((session, event));
        }
        kept.through = through;
        while kept.bytes > HISTORY_BYTES_MAX
            && let Some((_, event)) = kept.events.pop_front()
        {
            kept.bytes -= event.bytes();
            // The dropped event's entry is incomplete now, so a watcher can get only the entries after that one.
            kept.complete_after = event.index;
        }
    }

    /// Forget all events, because a Raft snapshot has replaced the state. This wakes all waiting requests.
    pub fn restart(&self, applied: LogIndex) {
        let mut kept = self.0.lock();
        let complete_after = if bugs::is_enabled(Bug::HistoryWithGap) { kept.complete_after } else { applied };
        *kept = KeptEvents { complete_after, ..KeptEvents::empty_after(applied) };
    }

    /// The events at or below the path `top` after the entry `after`. If there are none, waits for some until `until`.
    /// Fails if the history no longer reaches back to `after`.
    ///
    /// The events that the kernel of the session `except` has raised itself are left out. With session 0, none are.
    pub async fn wait(
        &self,
        top: &[u8],
        mut after: LogIndex,
        except: SessionId,
        until: Instant,
    ) -> Result<Events, Gap> {
        let mut waiter = Waiter { history: self, top, subscription: None };
        loop {
            let subscription = {
                let mut kept = self.0.lock();
                if let Some(subscription) = &waiter.subscription {
                    after = skip_unrelated_entries(after, subscription.wakeup(), kept.through);
                }

                let found = kept.read(top, after, except)?;
                let is_answer_full = found.through < kept.through;
                if !found.events.is_empty() || is_answer_full || Instant::now() >= until {
                    return Ok(found);
                }
                after = found.through;
                kept.waiting.subscribe(top)
            };
            waiter.subscription.insert(subscription).wait(until).await;
        }
    }
}

/// The new value of `after` for a request that has waited. `newest` is the last entry of the history.
///
/// Events of other paths may have pushed `after` out of the history meanwhile. Reading from there would fail, although
/// the watcher has missed nothing.
fn skip_unrelated_entries(after: LogIndex, wakeup: Wakeup, newest: LogIndex) -> LogIndex {
    match wakeup {
        // Any event that concerns the path would have woken the request.
        Wakeup::NotWoken => after.max(newest),
        Wakeup::ByEvent { entry } => {
            let previous_entry = LogIndex(entry.0.saturating_sub(1));
            after.max(previous_entry)
        }
        // The events of the entries that the Raft snapshot covers are unknown, and may concern the path.
        Wakeup::ByRestart => after,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use keelfs_fs::{EventKind, Ino, Site};
    use std::time::Duration;

    const NOBODY: SessionId = SessionId(0);

    fn event(index: u64, kind: EventKind, path: &str) -> (SessionId, Event) {
        let site = Site { directory: Ino::ROOT, path: path.to_owned().into() };
        (SessionId(7), Event { kind, site, ..Event::rescan(LogIndex(index)) })
    }

    #[tokio::test]
    async fn answers_have_whole_entries_and_old_ones_are_dropped() {
        let (history, long) = (History::new(LogIndex(0)), format!("/{}", "x".repeat(4000)));
        for index in 1..=2000 {
            history.add(vec![event(index, EventKind::Write, &long); 3], LogIndex(index));
        }
        let read = async |after| history.wait(b"", after, NOBODY, Instant::now()).await;
        let Err(Gap::Gone { oldest }) = read(LogIndex(0)).await else { panic!("all is kept") };
        assert!(history.0.lock().bytes <= HISTORY_BYTES_MAX && read(LogIndex(oldest.0 - 1)).await.is_err());
        let mut after = oldest;
        while after < LogIndex(2000) {
            let Events { events, through } = read(after).await.unwrap();
            let expected = (after.0 + 1..=through.0).flat_map(|index| [index; 3]);
            assert!(events.iter().map(|event| event.index.0).eq(expected) && events.len() < 100);
            after = through;
        }
        let own = history.wait(b"", LogIndex(1999), SessionId(7), Instant::now()).await;
        assert_eq!(own, Ok(Events { events: Vec::new(), through: LogIndex(2000) }));
    }

    #[tokio::test]
    async fn events_elsewhere_do_not_end_a_watcher() {
        let (history, long) = (History::new(LogIndex(0)), format!("/{}", "x".repeat(4000)));
        let soon = Instant::now() + Duration::from_secs(2);
        let mut waiting = [b"/a", b"/b"].map(|top| Box::pin(history.wait(top, LogIndex(0), NOBODY, soon)));
        assert!(waiting.iter_mut().all(|waiting| waiting.now_or_never().is_none()));
        history.add(vec![event(1, EventKind::Write, &long); 6000], LogIndex(1));
        history.add(vec![event(2, EventKind::Write, "/a")], LogIndex(2));
        for (waiting, count) in waiting.into_iter().zip([1, 0]) {
            assert_eq!(waiting.await.map(|found| (found.events.len(), found.through)), Ok((count, LogIndex(2))));
        }
    }

    #[tokio::test]
    async fn a_change_wakes_those_whom_it_concerns_and_nothing_is_kept_for_a_watcher() {
        let (history, later) = (History::new(LogIndex(0)), Instant::now() + Duration::from_secs(60));
        let tops = ["", "/a", "/a/b", "/a/b/c", "/a/bc", "/b"];
        let wait = |top: &'static str| Box::pin(history.wait(top.as_bytes(), LogIndex(0), NOBODY, later));
        let mut waiting = tops.map(wait);
        assert!(waiting.iter_mut().all(|waiting| waiting.now_or_never().is_none()));
        history.add(vec![event(1, EventKind::Rescan, "/a/b")], LogIndex(1));
        let are_told = waiting.each_mut().map(|waiting| waiting.now_or_never().is_some());
        assert_eq!(are_told, [true, true, true, true, false, false]);
        drop(waiting);
        assert!(history.0.lock().waiting.is_empty());
    }
}
