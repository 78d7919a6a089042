//! What the calls of a proxy share while it writes behind, and how they wait for the sender.

use super::holder::Holder;
use super::programs::Programs;
use crate::session::shared::ProxyParts;
use futures_util::future::BoxFuture;
use keelfs_base::bugs::{self, Bug};
use keelfs_base::telemetry::repeated::Repeated;
use keelfs_fs::{Answer, Ino, SessionId, Shadow};
use keelfs_protocol::Failure;
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::timeout_at;

/// How a proxy writes behind.
pub struct WriteBehind {
    /// How long the cluster waits for this client if it falls silent with borrowed inodes.
    pub lifetime: Duration,
    /// How long closing the proxy waits for each request of the queue.
    pub close_time: Duration,
    /// Whether changes of this file's content must return their real versions.
    pub needs_versions: Box<dyn Fn(Ino) -> bool + Send + Sync>,
}

#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct WriteBehindStatus {
    pub borrowed_inodes: usize,
    pub queued_changes: usize,
    /// Since the proxy was opened.
    pub lost_changes: usize,
    pub recalls: u64,
    /// How many changes were synchronous, by the reason.
    pub synchronous: Vec<(&'static str, u64)>,
}

pub(crate) struct WriteBehindClient {
    pub(super) shared: Arc<ProxyParts>,
    pub(super) options: WriteBehind,
    pub(super) holder: Mutex<Holder>,
    /// Unset: all callers count as one program.
    pub(crate) programs: OnceLock<Arc<dyn Programs>>,
    /// Tells what a command needs while there is no delegation.
    pub(super) empty: Shadow,
    /// To the sender: somebody waits.
    pub(super) urgent: Notify,
    /// To the sender: the queue has enough data for a request.
    pub(super) filled: Notify,
    /// From the sender: the holder has changed.
    pub(super) progress: Notify,
    pub(super) warnings: Repeated,
}

pub(super) type PendingAnswer<'a> = BoxFuture<'a, Result<Answer, Failure>>;

impl WriteBehindClient {
    pub fn new(shared: Arc<ProxyParts>, options: WriteBehind) -> WriteBehindClient {
        WriteBehindClient {
            shared,
            options,
            holder: Mutex::default(),
            programs: OnceLock::new(),
            empty: Shadow::new(SessionId(0)),
            urgent: Notify::new(),
            filled: Notify::new(),
            progress: Notify::new(),
            warnings: Repeated::default(),
        }
    }

    /// Wait until the sender has made `check` succeed.
    pub(super) async fn until<T>(
        &self,
        deadline: Instant,
        mut check: impl FnMut(&mut Holder) -> Option<T>,
    ) -> Result<T, Failure> {
        loop {
            let progress = self.progress.notified();
            let checked = check(&mut self.holder.lock());
            if let Some(value) = checked {
                return Ok(value);
            }
            self.urgent.notify_one();
            let begun = Instant::now();
            timeout_at(deadline.into(), progress).await.or(Err(Failure::Backlog))?;
            self.note_waited(begun);
        }
    }

    pub fn note_waited(&self, since: Instant) {
        self.holder.lock().policy.note_waited(since.elapsed(), Instant::now());
    }

    /// Wait until the sender has made this condition true.
    pub(super) async fn until_true(&self, deadline: Instant, is_true: impl Fn(&Holder) -> bool) -> Result<(), Failure> {
        self.until(deadline, |holder| if is_true(holder) { Some(()) } else { None }).await
    }

    /// Wait until the cluster has this entry of the queue, or the queue was given up.
    pub(super) async fn confirmed(&self, entry: u64, deadline: Instant) -> Result<(), Failure> {
        self.until_true(deadline, |holder| holder.queue.confirmed >= entry).await
    }

    /// The same for all changes so far.
    pub(super) async fn all_confirmed(&self, deadline: Instant) -> Result<(), Failure> {
        let last = self.holder.lock().queue.last_change;
        self.confirmed(last, deadline).await
    }

    pub async fn sync(&self, deadline: Instant) -> Result<(), Failure> {
        self.holder.lock().policy.note_sync(Instant::now());
        if !bugs::is_enabled(Bug::SyncWithoutWait) {
            // After a timeout the changes stay queued, so their outcome is unknown.
            self.all_confirmed(deadline).await.or(Err(Failure::Unknown))?;
        }
        // A loss ends that wait too.
        self.admit_caller().await.map(drop)
    }

    /// Send the queue, and return the delegation. Waits as long as the cluster keeps confirming entries.
    pub async fn close(&self) {
        let lost_before = self.holder.lock().lost;
        loop {
            let confirmed = {
                let mut holder = self.holder.lock();
                holder.is_closing = true;
                holder.wanted = None;
                if holder.delegation.is_none() && holder.queue.is_empty() {
                    break;
                }
                if let Some(delegation) = &mut holder.delegation {
                    delegation.end();
                }
                holder.queue.confirmed
            };
            let progress = self.confirmed(confirmed + 1, Instant::now() + self.options.close_time).await;
            if progress.is_err() {
                self.give_up(&mut self.holder.lock(), "no majority has answered before the mount ended");
            }
        }
        if self.holder.lock().lost == lost_before
            && let Some(programs) = self.programs.get()
        {
            programs.note_closed();
        }
    }

    pub fn status(&self) -> WriteBehindStatus {
        let holder = self.holder.lock();
        WriteBehindStatus {
            borrowed_inodes: holder.delegation.as_ref().map_or(0, |delegation| delegation.shadow.inodes()),
            queued_changes: holder.queue.changes,
            lost_changes: holder.lost,
            recalls: holder.recalls,
            synchronous: holder.synchronous.iter().map(|(why, count)| (why.name(), *count)).collect(),
        }
    }
}
