//! Following this node's log and state, to tell the clients what each entry touches.
//!
//! A client with a [lease](super) caches answers, and must drop those that an entry *touches* (may invalidate) before
//! the entry becomes visible. So the storage calls this file for each change of the log and of the state. For example:
//!
//! 1. The log *receives* entry 42, which appends to a file.
//! 2. This node *examines* the entry: [`touches`](super::touches) finds that it touches the file, and
//!    [`clients`](super::clients) queues that for the clients with a lease.
//! 3. When the clients have dropped the file, this node has *heard* the entry, and sends the leader a *report* of that.
//! 4. When all nodes with a lease, the *holders*, have reported the entry and it is committed, the leader *announces*
//!    it, which lets all nodes apply it.

use super::Leases;
use super::clients::Touched;
use super::table::LeaseTable;
use crate::base::blocking::compute;
use crate::base::types::Entry;
use keelfs_log::EntryId;
use std::time::{Duration, Instant};

/// A follower responds to the leader's append anyway, and that response can carry the report, which saves a message.
/// But the response waits for the disk, and a holder's slow disk must not delay changes. So after this time, the report
/// is sent by itself.
const CARRY_TIME: Duration = Duration::from_millis(1);

impl Leases {
    /// Add and examine entries that the log is about to write.
    pub fn receive(&self, entries: &[Entry]) {
        {
            let mut table = self.table.lock();
            table.touches.receive(entries);
            // Changes wait for this node while it has a lease. Add up that delay: a far node returns an unused lease.
            if table.lease.is_some_and(|lease| lease.until > Instant::now()) {
                let LeaseTable { cost, clients, .. } = &mut *table;
                cost.count(entries, |session| clients.has_session(session));
            }
            // The report of these entries waits a moment for the response to their append, which can carry it.
            table.report_by.get_or_insert_with(|| Instant::now() + CARRY_TIME);
        }
        self.examine();
    }

    /// Forget the entries after `last`, which the log removes. Other entries will get their indexes.
    pub fn truncate(&self, last: Option<EntryId>) {
        let mut table = self.table.lock();
        table.touches.truncate(last);
        table.clients.truncate(last.map_or(0, |id| id.index));
    }

    /// Forget the entries up to `last`, because a Raft snapshot that ends with `last` has replaced this node's state.
    pub fn skip_to_snapshot(&self, last: EntryId) {
        {
            let mut table = self.table.lock();
            // If the Raft snapshot covers entries that this node has not examined, they may have touched anything. So
            // clients must drop everything.
            if table.touches.examined() < last.index {
                table.clients.add(vec![Touched::anything(last.index)], Instant::now());
            }
            table.touches.skip_to_snapshot(last);
        }
        self.examine();
    }

    /// This node has applied entries, and has a new state. Forget these entries, and examine the later ones whose
    /// examination needed that state.
    pub fn forget_applied(&self) {
        {
            let mut table = self.table.lock();
            table.touches.forget_applied(self.published.applied().0);
            // Only a leader gives leases to nodes, and it announces entries before it applies them. So the holders may
            // apply these entries too. Wake the task that tells them.
            let has_leaseholders = table.leaseholders.nodes(Instant::now()).next().is_some();
            if has_leaseholders {
                self.announcement_wanted.notify_one();
            }
        }
        self.examine();
    }

    /// Examine the received entries: find out what they touch, and queue that for the clients.
    fn examine(&self) {
        {
            let mut table = self.table.lock();
            let now = Instant::now();
            let touched = table.touches.examine(&self.published.state());
            table.clients.add(touched, now);
            // A preview is needed only for clients with a lease: without them, an entry is heard as soon as it arrives.
            if table.touches.needs_preview() && table.clients.any_has_lease(now) {
                self.preview_wanted.notify_one();
            }
        }
        self.wake_waiters();
    }

    /// The task that computes *previews*. What some entries touch depends on the state before them, so this node
    /// applies the earlier entries to a private copy of its state ([`touches`](super::touches)). That may take long,
    /// so it is not done in the task that receives the entries, which also sends heartbeats.
    pub async fn run_previews(&self) -> ! {
        loop {
            self.preview_wanted.notified().await;
            compute(|| self.preview());
        }
    }

    /// Compute previews until no entry waits for one. The table is not locked while the entries are applied.
    pub(super) fn preview(&self) {
        loop {
            let Some(mut preview) = self.table.lock().touches.next_preview(&self.published.state()) else { return };
            preview.apply();
            self.table.lock().touches.store_preview(preview);
            self.examine();
        }
    }
}
