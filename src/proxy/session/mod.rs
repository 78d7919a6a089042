//! The client's side of a session. This file has the sequence numbers of its commands.
//!
//! The cluster recognizes a repeated command by its session and sequence number, and answers it with the stored reply.
//! A number is *outstanding* until one of two things happens:
//!
//! * It is *completed*: the client knows that the command was executed, or certainly will not be.
//! * It is *given up*: the caller stops waiting while the outcome is unknown.
//!
//! Each request also carries the lowest outstanding number, `first_outstanding`. The cluster deletes the replies below
//! that number, and refuses late copies of these commands (`GivenUp`).
//!
//! A command that was given up may still be on its way, which is dangerous for locks. For example:
//!
//! 1. Command 7 is in flight. Command 8 is an unlock, and its caller gives up.
//! 2. The program wants the lock again. If command 9 acquired it now, a late copy of 8 could release it:
//!    `first_outstanding` is still 7, so the cluster would not refuse that copy.
//! 3. So a lock command first waits until `first_outstanding` is above 8 ([`Session::wait_past_given_up`]).
//!
//! The numbers from `first_outstanding` to the newest one are the *window*. The cluster keeps the replies for all of
//! them, so a new command waits while the window is full.

pub mod current;
pub mod keepalive;
pub mod lock_waits;
pub mod opens;
pub mod shared;

use keelfs_base::limits::SESSION_OUTSTANDING_MAX;
use keelfs_fs::{Command, Credentials, Request, Sequence, SessionId};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;
use tokio::sync::Notify;
use tokio::time::timeout_at;

/// Half of the cluster's limit, so that a client stays well below it.
const WINDOW_MAX: u64 = SESSION_OUTSTANDING_MAX as u64 / 2;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Completed,
    GivenUp,
}

#[derive(Debug)]
struct SequenceWindow {
    next: u64,
    outstanding: BTreeSet<u64>,
    /// The highest number that was given up; 0: none.
    given_up: u64,
}

impl SequenceWindow {
    fn new() -> SequenceWindow {
        SequenceWindow { next: 1, outstanding: BTreeSet::new(), given_up: 0 }
    }

    fn first_outstanding(&self) -> u64 {
        self.outstanding.first().copied().unwrap_or(self.next)
    }

    /// `None`: the window is full.
    fn begin(&mut self) -> Option<u64> {
        if self.next - self.first_outstanding() >= WINDOW_MAX {
            return None;
        }
        let sequence = self.next;
        self.next += 1;
        self.outstanding.insert(sequence);
        Some(sequence)
    }

    fn finish(&mut self, sequence: u64, ending: Ending) {
        self.outstanding.remove(&sequence);
        if ending == Ending::GivenUp {
            self.given_up = self.given_up.max(sequence);
        }
    }
}

pub(super) struct Session {
    pub(super) id: SessionId,
    window: Mutex<SequenceWindow>,
    /// Notified whenever a number stops being outstanding.
    window_moved: Notify,
    /// When the last successful command was sent, as the time since the boot. The session was still alive then.
    pub(super) confirmed: Mutex<std::time::Duration>,
    /// The cluster knows that this is the session of a mount.
    pub(super) is_registered: AtomicBool,
    /// Held by the first command that waits for space in the window, so that one free number does not wake thousands of
    /// commands.
    first_waiter: tokio::sync::Mutex<()>,
}

impl Session {
    pub(super) fn new(id: SessionId) -> Arc<Session> {
        Arc::new(Session {
            id,
            window: Mutex::new(SequenceWindow::new()),
            window_moved: Notify::new(),
            confirmed: Mutex::default(),
            is_registered: AtomicBool::new(false),
            first_waiter: Default::default(),
        })
    }

    /// Take a sequence number, waiting until the window has space. `None`: the deadline has passed.
    pub(super) async fn begin(self: &Arc<Session>, deadline: Instant) -> Option<SequenceGuard> {
        let _first_waiter = timeout_at(deadline.into(), self.first_waiter.lock()).await.ok()?;
        loop {
            // Listen before the test, so that no wake-up is missed.
            let window_moved = self.window_moved.notified();
            let begun = self.try_begin();
            if let Some(guard) = begun {
                return Some(guard);
            }
            timeout_at(deadline.into(), window_moved).await.ok()?;
        }
    }

    pub(super) fn first_outstanding(&self) -> Sequence {
        Sequence(self.window.lock().first_outstanding())
    }

    fn try_begin(self: &Arc<Session>) -> Option<SequenceGuard> {
        let mut window = self.window.lock();
        let sequence = window.begin()?;
        let first_outstanding = Sequence(window.first_outstanding());
        let sequence = Sequence(sequence);
        Some(SequenceGuard { session: self.clone(), sequence, first_outstanding, on_drop: Ending::GivenUp })
    }

    /// Wait until the next request makes the cluster refuse all commands that were given up so far. `None`: the
    /// deadline has passed.
    pub(super) async fn wait_past_given_up(&self, deadline: Instant) -> Option<()> {
        let given_up = self.window.lock().given_up;
        loop {
            let window_moved = self.window_moved.notified();
            if self.window.lock().first_outstanding() > given_up {
                return Some(());
            }
            timeout_at(deadline.into(), window_moved).await.ok()?;
        }
    }
}

/// An outstanding sequence number. Dropping the guard without [`SequenceGuard::complete`] gives the number up.
pub(super) struct SequenceGuard {
    session: Arc<Session>,
    sequence: Sequence,
    /// The lowest outstanding number at the time when `sequence` was taken.
    first_outstanding: Sequence,
    on_drop: Ending,
}

impl SequenceGuard {
    pub(super) fn complete(mut self) {
        self.on_drop = Ending::Completed;
    }

    pub(super) fn request(&self, credentials: Credentials, command: Command) -> Request {
        let SequenceGuard { session, sequence, first_outstanding, .. } = self;
        Request {
            session: session.id,
            sequence: *sequence,
            first_outstanding: *first_outstanding,
            credentials,
            command,
        }
    }
}

impl Drop for SequenceGuard {
    fn drop(&mut self) {
        self.session.window.lock().finish(self.sequence.0, self.on_drop);
        self.session.window_moved.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::time::Duration;

    proptest! {
        /// `None` takes a number, `Some(i)` finishes the i-th number in use.
        #[test]
        fn the_first_outstanding_is_exact_and_never_falls_and_the_window_is_bounded(
            steps in proptest::collection::vec(proptest::option::weighted(0.45, any::<prop::sample::Index>()), 1..6000)
        ) {
            let (mut window, mut out, mut before) = (SequenceWindow::new(), Vec::<u64>::new(), 0);
            for step in steps {
                match step {
                    None => match window.begin() {
                        Some(sequence) => {
                            prop_assert!(!out.contains(&sequence));
                            out.push(sequence);
                        }
                        None => prop_assert_eq!(window.next - window.first_outstanding(), WINDOW_MAX),
                    },
                    Some(index) if !out.is_empty() => {
                        let sequence = out.swap_remove(index.index(out.len()));
                        window.finish(sequence, Ending::Completed);
                    }
                    Some(_) => {}
                }
                let first = window.first_outstanding();
                prop_assert_eq!(first, out.iter().copied().min().unwrap_or(window.next));
                prop_assert!(first >= before && window.next - first <= WINDOW_MAX);
                before = first;
            }
        }
    }

    fn later() -> Instant {
        Instant::now() + Duration::from_secs(20)
    }

    #[tokio::test]
    async fn a_full_window_waits_for_its_oldest_number() {
        let session = Session::new(SessionId(9));
        let oldest = session.begin(later()).await.unwrap();
        let mut rest = Vec::new();
        while let Some(guard) = session.try_begin() {
            rest.push(guard);
        }
        assert_eq!(rest.len() as u64 + 1, WINDOW_MAX);
        rest.clear();
        assert!(session.try_begin().is_none(), "the oldest number is still in use");
        assert!(session.begin(Instant::now()).await.is_none());
        let waiting = tokio::spawn({
            let session = session.clone();
            async move { session.begin(later()).await }
        });
        tokio::task::yield_now().await;
        drop(oldest);
        let guard = waiting.await.unwrap().unwrap();
        let request = guard.request(Credentials::default(), Command::Tick);
        assert_eq!((request.sequence.0, request.first_outstanding.0), (WINDOW_MAX + 1, WINDOW_MAX + 1));
    }

    #[tokio::test]
    async fn a_number_that_was_given_up_is_passed_once_the_lower_ones_are_done() {
        let session = Session::new(SessionId(9));
        let mut guards = Vec::new();
        for _ in 0..4 {
            guards.push(session.begin(later()).await.unwrap());
        }
        guards.remove(2).complete();
        assert!(session.wait_past_given_up(Instant::now()).await.is_some(), "nothing was given up");
        drop(guards.remove(1));
        assert!(session.wait_past_given_up(Instant::now()).await.is_none(), "a lower number is in use");
        let waiting = tokio::spawn({
            let session = session.clone();
            async move { session.wait_past_given_up(later()).await }
        });
        tokio::task::yield_now().await;
        guards.remove(0).complete();
        assert!(waiting.await.unwrap().is_some(), "the number above does not matter");
    }
}
