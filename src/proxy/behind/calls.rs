//! What the calls of a proxy share while it writes behind, and how they wait for the [sender](super::sender).
//!
//! The calls share the [`Borrower`] with the sender under one lock. A call that cannot go on wakes the sender, and
//! checks again each time the sender has made progress.

use super::borrower::Borrower;
use super::programs::Programs;
use crate::session::shared::ProxyParts;
use futures_util::future::BoxFuture;
use keelfs_base::bugs::{self, Bug};
use keelfs_fs::{Answer, Ino, SessionId, Shadow};
use keelfs_protocol::Failure;
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::timeout_at;

pub struct WriteBehind {
    /// How long the cluster waits for this client if it falls silent while it has a delegation.
    pub lifetime: Duration,
    /// How long closing the proxy waits for each request of the queue.
    pub close_time: Duration,
    /// Tells whether the front end needs the version that each write gives to this file, as it does to tell which of
    /// the kernel's pages are current. A queued change has no version yet, so the writes to such a file are not queued.
    pub needs_versions: Box<dyn Fn(Ino) -> bool + Send + Sync>,
}

/// The counters of write-behind, for metrics.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct WriteBehindStatus {
    pub borrowed_inodes: usize,
    pub queued_changes: usize,
    /// This and the following counters are totals since the proxy was opened.
    pub lost_changes: usize,
    pub recalls: u64,
    /// How many changes were not queued, for each reason.
    pub synchronous: Vec<(&'static str, u64)>,
}

pub(crate) struct WriteBehindClient {
    pub(super) shared: Arc<ProxyParts>,
    pub(super) options: WriteBehind,
    pub(super) borrower: Mutex<Borrower>,
    /// If this is not set, all callers count as one program.
    pub(crate) programs: OnceLock<Arc<dyn Programs>>,
    /// While there is no delegation, this shadow tells which inodes a command needs.
    pub(super) empty_shadow: Shadow,
    /// Ends the pause of the sender.
    pub(super) wake_sender: Notify,
    /// Tells a sender with requests in flight that the queue has enough data for a further request.
    pub(super) request_filled: Notify,
    /// Tells the waiting calls that the sender may have changed `borrower`.
    pub(super) progress: Notify,
}

pub(super) type PendingAnswer<'a> = BoxFuture<'a, Result<Answer, Failure>>;

impl WriteBehindClient {
    pub fn new(shared: Arc<ProxyParts>, options: WriteBehind) -> WriteBehindClient {
        WriteBehindClient {
            shared,
            options,
            borrower: Mutex::default(),
            programs: OnceLock::new(),
            empty_shadow: Shadow::new(SessionId(0)),
            wake_sender: Notify::new(),
            request_filled: Notify::new(),
            progress: Notify::new(),
        }
    }

    /// `check` runs at once, and again whenever the sender has made progress.
    pub(super) async fn wait_for<T>(
        &self,
        deadline: Instant,
        mut check: impl FnMut(&mut Borrower) -> Poll<T>,
    ) -> Result<T, Failure> {
        loop {
            // Listen before the check, so that no progress is missed.
            let progress = self.progress.notified();
            let checked = check(&mut self.borrower.lock());
            if let Poll::Ready(value) = checked {
                return Ok(value);
            }
            self.wake_sender.notify_one();
            let begun = Instant::now();
            timeout_at(deadline.into(), progress).await.or(Err(Failure::Backlog))?;
            self.exclude_wait(begun);
        }
    }

    /// Do not let the [policy](super::policy) count a wait for the cluster as a pause of the program.
    pub fn exclude_wait(&self, since: Instant) {
        self.borrower.lock().policy.exclude_wait(since.elapsed(), Instant::now());
    }

    pub(super) async fn wait_until(
        &self,
        deadline: Instant,
        is_true: impl Fn(&Borrower) -> bool,
    ) -> Result<(), Failure> {
        self.wait_for(deadline, |borrower| if is_true(borrower) { Poll::Ready(()) } else { Poll::Pending }).await
    }

    /// Wait until the cluster has this entry, or the queue was given up.
    pub(super) async fn wait_confirmed(&self, entry: u64, deadline: Instant) -> Result<(), Failure> {
        self.wait_until(deadline, |borrower| borrower.queue.confirmed >= entry).await
    }

    /// Wait until the cluster has all changes that were queued so far, or the queue was given up.
    pub(super) async fn wait_all_confirmed(&self, deadline: Instant) -> Result<(), Failure> {
        let last = self.borrower.lock().queue.last_change;
        self.wait_confirmed(last, deadline).await
    }

    /// Wait until all completed changes are durable. Fails if the caller may have lost changes.
    pub async fn sync(&self, deadline: Instant) -> Result<(), Failure> {
        self.borrower.lock().policy.charge_for_sync(Instant::now());
        if !bugs::is_enabled(Bug::SyncWithoutWait) {
            // After a timeout the changes stay queued, so their outcome is unknown.
            self.wait_all_confirmed(deadline).await.or(Err(Failure::Unknown))?;
        }
        // The wait also ends if the queue is given up.
        self.check_not_fenced().await.map(drop)
    }

    /// Send the queue, and return the delegation. Waits as long as the cluster keeps confirming entries.
    pub async fn close(&self) {
        let lost_before = self.borrower.lock().lost_changes;
        // Each round waits for one more entry. The last entry is the one that returns the delegation.
        loop {
            let confirmed = {
                let mut borrower = self.borrower.lock();
                borrower.is_closing = true;
                borrower.next_grant = None;
                if borrower.delegation.is_none() && borrower.queue.is_empty() {
                    break;
                }
                if let Some(delegation) = &mut borrower.delegation {
                    delegation.end();
                }
                borrower.queue.confirmed
            };
            let waited = self.wait_confirmed(confirmed + 1, Instant::now() + self.options.close_time).await;
            if waited.is_err() {
                // This empties the queue and drops the delegation, so the next round ends the loop.
                self.give_up(&mut self.borrower.lock(), "no majority has answered before the mount ended");
            }
        }

        let has_lost_nothing = self.borrower.lock().lost_changes == lost_before;
        if has_lost_nothing && let Some(programs) = self.programs.get() {
            programs.note_closed();
        }
    }

    pub fn status(&self) -> WriteBehindStatus {
        let borrower = self.borrower.lock();
        WriteBehindStatus {
            borrowed_inodes: borrower.delegation.as_ref().map_or(0, |delegation| delegation.shadow.inodes()),
            queued_changes: borrower.queue.changes,
            lost_changes: borrower.lost_changes,
            recalls: borrower.recalls,
            synchronous: borrower.synchronous.iter().map(|(why, count)| (why.name(), *count)).collect(),
        }
    }
}
