//! Follows this node's log and state, to tell the clients what each entry touches. The storage calls this file for each
//! change of either.

use super::Leases;
use super::clients::Touched;
use super::table::LeaseTable;
use crate::base::blocking::compute;
use crate::base::types::Entry;
use keelfs_log::EntryId;
use std::time::{Duration, Instant};

/// The response to an append can carry the report, which saves a message. But the response waits for the disk, and a
/// leaseholder's slow disk must not delay changes. So after this time, the report is sent by itself.
const CARRY_TIME: Duration = Duration::from_millis(1);

impl Leases {
    /// Add and examine entries that the log is about to write.
    pub fn receive(&self, entries: &[Entry]) {
        {
            let mut table = self.table.lock();
            table.touches.receive(entries);
            if table.lease.is_some_and(|lease| lease.until > Instant::now()) {
                let LeaseTable { cost, clients, .. } = &mut *table;
                cost.count(entries, |session| clients.has_session(session));
            }
            table.report_by.get_or_insert_with(|| Instant::now() + CARRY_TIME);
        }
        self.examine();
    }

    /// Forget the entries after `last`, which the log removes.
    pub fn truncate(&self, last: Option<EntryId>) {
        let mut table = self.table.lock();
        table.touches.truncate(last);
        table.clients.truncate(last.map_or(0, |id| id.index));
    }

    /// A Raft snapshot that ends with `last` has replaced this node's state.
    pub fn skip_to_snapshot(&self, last: EntryId) {
        {
            let mut table = self.table.lock();
            if table.touches.examined() < last.index {
                table.clients.add(vec![Touched::anything(last.index)], Instant::now());
            }
            table.touches.skip_to_snapshot(last);
        }
        self.examine();
    }

    /// Forget the applied entries, and examine the later ones that needed the new state.
    pub fn forget_applied(&self) {
        {
            let mut table = self.table.lock();
            table.touches.forget_applied(self.published.applied().0);
            // Only a leader gives leases to nodes, and it announces entries before it applies them. So the leaseholders
            // may apply these entries too.
            let has_leaseholders = table.leaseholders.nodes(Instant::now()).next().is_some();
            if has_leaseholders {
                self.announcement_wanted.notify_one();
            }
        }
        self.examine();
    }

    fn examine(&self) {
        {
            let mut table = self.table.lock();
            let now = Instant::now();
            let touched = table.touches.examine(&self.published.state());
            table.clients.add(touched, now);
            // Without clients that have a lease, an entry is heard as soon as it arrives.
            if table.touches.needs_preview() && table.clients.any_has_lease(now) {
                self.preview_wanted.notify_one();
            }
        }
        self.wake_waiters();
    }

    /// The task that computes [previews](super::touches). That may take long, so it is not done in the task that
    /// receives the entries, which also sends heartbeats.
    pub async fn run_previews(&self) -> ! {
        loop {
            self.preview_wanted.notified().await;
            compute(|| self.preview());
        }
    }

    /// The table is not locked while the entries are applied.
    pub(super) fn preview(&self) {
        loop {
            let Some(mut preview) = self.table.lock().touches.next_preview(&self.published.state()) else { return };
            preview.apply();
            self.table.lock().touches.store_preview(preview);
            self.examine();
        }
    }
}
