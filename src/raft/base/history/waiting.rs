//! The requests that wait for events, by the path that they watch.
//!
//! An event wakes only the requests that it may concern. A woken request that waits again needs a new [`Subscription`].

use keelfs_fs::{Event, LogIndex};
use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::time::Instant;
use tokio::sync::watch;
use tokio::time::timeout_at;

/// Whether a request was woken since it has subscribed, and by what.
#[derive(Clone, Copy, Default)]
pub(super) enum Wakeup {
    #[default]
    NotWoken,
    /// `entry` has the first event that may concern the watched path.
    ByEvent { entry: LogIndex },
    /// A Raft snapshot has replaced the state.
    ByRestart,
}

/// One channel for each path on which requests wait. Dropping this wakes all of them.
#[derive(Default)]
pub(super) struct WaitingRequests(BTreeMap<Vec<u8>, watch::Sender<Wakeup>>);

pub(super) struct Subscription(watch::Receiver<Wakeup>);

impl Subscription {
    pub(super) async fn wait(&mut self, until: Instant) {
        let _ = timeout_at(until.into(), self.0.changed()).await;
    }

    /// The caller must hold the history's lock, so that the request is not woken meanwhile.
    pub(super) fn wakeup(&self) -> Wakeup {
        let is_sender_dropped = self.0.has_changed().is_err();
        match *self.0.borrow() {
            // Only a restart drops the sender without sending anything.
            Wakeup::NotWoken if is_sender_dropped => Wakeup::ByRestart,
            sent => sent,
        }
    }
}

impl WaitingRequests {
    pub(super) fn subscribe(&mut self, top: &[u8]) -> Subscription {
        Subscription(self.0.entry(top.to_vec()).or_default().subscribe())
    }

    pub(super) fn remove_if_unused(&mut self, top: &[u8]) {
        if self.0.get(top).is_some_and(watch::Sender::is_closed) {
            self.0.remove(top);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn wake(&mut self, event: &Event) {
        for path in event.sites().map(|site| &site.path[..]) {
            if self.is_empty() {
                return;
            }
            // The watchers of the path itself, and of each directory above it. The empty path stands for the root.
            let component_ends = (0..=path.len()).filter(|end| matches!(path.get(*end), None | Some(b'/')));
            for end in component_ends {
                self.wake_path(&path[..end], event);
            }
            // The watchers below the path. Waking a path removes it from the map, so each round finds the next one. The
            // prefix also matches `/ab` when `/a` moves. Such a request finds no event, and waits again.
            while event.moves_subtree()
                && let Some((next, _)) = self.0.range::<[u8], _>((Included(path), Unbounded)).next()
                && next.starts_with(path)
            {
                self.wake_path(&next.clone(), event);
            }
        }
    }

    fn wake_path(&mut self, path: &[u8], event: &Event) {
        if let Some(waiters) = self.0.remove(path) {
            let _ = waiters.send(Wakeup::ByEvent { entry: event.index });
        }
    }
}
