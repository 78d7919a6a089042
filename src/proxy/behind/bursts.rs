//! Recognizes recurring bursts of changes, so that write-behind can begin at the first change of the next burst. This
//! affects only the speed.
//!
//! The [policy](super::policy) normally borrows only for a client that has kept making changes for a while. But a quiet
//! web site, for example, makes a few changes for each page, a *burst*, and is then idle again.
//!
//! A burst *pays* if a grant at its start would have saved time: it has several changes in quick succession, and no
//! call that had to wait for the cluster anyway. When the next burst begins at the same inode, the client borrows at
//! once, and also asks for the inodes that the last two bursts there both used.

use keelfs_fs::Ino;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A burst lasts this long from the first change of an idle client. The time that the client waits for the cluster is
/// added, so that a burst has the same changes on a slow cluster as on a fast one.
const BURST_TIME: Duration = Duration::from_millis(500);
/// A burst pays if `QUICK_CHANGES` of its changes follow another change within `QUICK_PAUSE`.
const QUICK_CHANGES: u32 = 3;
const QUICK_PAUSE: Duration = Duration::from_millis(50);
const REMEMBERED_TIME: Duration = Duration::from_secs(10 * 60);
const BURSTS_MAX: usize = 1024;
const INODES_MAX: usize = 64;

#[derive(Default)]
pub struct Bursts {
    /// The latest burst, which may have ended.
    latest: Option<Burst>,
    /// The earlier bursts that have paid, by the inode at which each began.
    paid: HashMap<Ino, Burst>,
}

struct Burst {
    /// The inode at which the burst began.
    first: Ino,
    end: Instant,
    used: Vec<Ino>,
    quick_changes: u32,
    /// The burst does not pay: a call had to wait for the cluster in spite of any grant, or another client had to wait
    /// for the borrowed inodes.
    is_spoiled: bool,
    /// The previous burst that began at the same inode, if that burst has paid.
    previous: Option<PreviousBurst>,
}

struct PreviousBurst {
    used: Vec<Ino>,
    /// The inodes that the burst before has used too. This leaves out what differs each time, such as the file of a
    /// visitor's session.
    used_twice: Vec<Ino>,
}

impl Bursts {
    /// Does nothing during a burst.
    pub fn begin(&mut self, first: Ino, now: Instant) {
        if self.running(now).is_some() {
            return;
        }

        if self.paid.len() >= BURSTS_MAX {
            self.paid.clear();
        }
        let ended = self.latest.take();
        if let Some(ended) = ended.filter(Burst::has_paid) {
            self.paid.insert(ended.first, ended);
        }

        // The new burst replaces its predecessor in `paid` only if it pays too. So one burst that does not pay ends the
        // early borrowing there.
        let earlier = self.paid.remove(&first).filter(|burst| now < burst.end + REMEMBERED_TIME);
        self.latest = Some(Burst {
            first,
            end: now + BURST_TIME,
            used: Vec::new(),
            quick_changes: 0,
            is_spoiled: false,
            previous: earlier.map(Burst::into_previous),
        });
    }

    /// The inodes that the running burst will probably use. `None`: no burst is running, or it is not expected to pay.
    pub fn expected(&self, now: Instant) -> Option<&[Ino]> {
        let burst = self.latest.as_ref().filter(|burst| now < burst.end && !burst.is_spoiled)?;
        Some(&burst.previous.as_ref()?.used_twice)
    }

    pub fn add_used_inode(&mut self, ino: Ino, now: Instant) {
        let Some(burst) = self.running(now) else { return };
        if burst.used.len() < INODES_MAX && !burst.used.contains(&ino) {
            burst.used.push(ino);
        }
    }

    /// Count a change that was queued, or could have been. `pause` is the time since the previous change.
    pub fn count_change(&mut self, pause: Duration, now: Instant) {
        if let Some(burst) = self.running(now)
            && pause < QUICK_PAUSE
        {
            burst.quick_changes = burst.quick_changes.saturating_add(1);
        }
    }

    /// A call has just waited `time` for the cluster.
    pub fn extend_by_wait(&mut self, time: Duration, now: Instant) {
        let Some(burst) = &mut self.latest else { return };
        let extended_end = burst.end + time;
        // This is `now - time < burst.end`.
        let has_begun_during_burst = now < extended_end;
        if has_begun_during_burst {
            burst.end = extended_end.min(now + BURST_TIME);
        }
    }

    pub fn spoil(&mut self, now: Instant) {
        if let Some(burst) = self.running(now) {
            burst.is_spoiled = true;
        }
    }

    fn running(&mut self, now: Instant) -> Option<&mut Burst> {
        self.latest.as_mut().filter(|burst| now < burst.end)
    }
}

impl Burst {
    fn has_paid(&self) -> bool {
        self.quick_changes >= QUICK_CHANGES && !self.is_spoiled
    }

    fn into_previous(self) -> PreviousBurst {
        let mut used_twice = self.previous.map(|before| before.used).unwrap_or_default();
        used_twice.retain(|ino| self.used.contains(ino));
        PreviousBurst { used: self.used, used_twice }
    }
}
