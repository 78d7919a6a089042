//! Recognizes recurring bursts of changes, so that write-behind can begin at the first change of the next burst. This
//! affects only the speed, not the results.
//!
//! A client can queue its changes only after it has *borrowed* the inodes, which takes a log entry, the *grant*. The
//! [policy](super::policy) normally borrows only for a client that has kept making changes for a while. But a quiet web
//! site, for example, makes a few changes for each page, a *burst*, and is then idle again. By that rule alone, its
//! changes would rarely be queued.
//!
//! So the client watches each burst. A burst *pays* if a grant at its start would have saved time: it has several
//! changes in quick succession, and no call that had to wait for the cluster anyway. The client remembers at which
//! inode a paying burst began. When the next burst begins at that inode, the client borrows at once, and also asks for
//! the inodes that the last two bursts there both used.

use keelfs_fs::Ino;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A burst lasts this long from the first change of an idle client. The time that the client waits for the cluster is
/// added, so that a burst has the same changes on a slow cluster as on a fast one.
const BURST_TIME: Duration = Duration::from_millis(500);
/// A burst pays if `QUICK_CHANGES` of its changes follow another change within `QUICK_PAUSE`.
const QUICK_CHANGES: u32 = 3;
const QUICK_PAUSE: Duration = Duration::from_millis(50);
/// How long a burst that has paid is remembered.
const REMEMBERED_TIME: Duration = Duration::from_secs(10 * 60);
/// The most bursts that are remembered.
const BURSTS_MAX: usize = 1024;
/// The most inodes that are remembered of one burst.
const INODES_MAX: usize = 64;

/// The latest burst of a client, and the earlier ones that are worth remembering.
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
    /// When the burst ends. Each wait for the cluster makes this later.
    end: Instant,
    /// The inodes that its changes have used.
    used: Vec<Ino>,
    /// How many changes have followed another one within `QUICK_PAUSE`.
    quick_changes: u32,
    /// The burst does not pay, however quick its changes are. Either it had a sync or a command that cannot be queued,
    /// which wait for the cluster in spite of any grant, or another client had to wait for the borrowed inodes.
    is_spoiled: bool,
    /// The previous burst that began at the same inode, if that burst has paid.
    previous: Option<PreviousBurst>,
}

/// What a burst knows of its predecessor.
struct PreviousBurst {
    /// The inodes that the predecessor has used.
    used: Vec<Ino>,
    /// Those of them that the burst before the predecessor has used too. This leaves out what differs each time, such
    /// as the file of a visitor's session.
    used_twice: Vec<Ino>,
}

impl Bursts {
    /// Begin a burst, because an idle client needs this inode for a change. Does nothing during a burst.
    pub fn begin(&mut self, first: Ino, now: Instant) {
        if self.running(now).is_some() {
            return;
        }

        // Remember the burst that has ended, if it has paid. When the memory for that is full, start afresh.
        if self.paid.len() >= BURSTS_MAX {
            self.paid.clear();
        }
        let ended = self.latest.take();
        if let Some(ended) = ended.filter(Burst::has_paid) {
            self.paid.insert(ended.first, ended);
        }

        // The new burst's predecessor is the last burst that began at the same inode. It is removed from `paid`, and
        // the new burst takes its place only if it pays too. So one burst that does not pay ends the early borrowing
        // there.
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

    /// The inodes that the running burst will probably use; the list may be empty. `None`: no burst is running, or the
    /// burst is not expected to pay, because it is spoiled or has no predecessor that has paid.
    pub fn expected(&self, now: Instant) -> Option<&[Ino]> {
        let burst = self.latest.as_ref().filter(|burst| now < burst.end && !burst.is_spoiled)?;
        Some(&burst.previous.as_ref()?.used_twice)
    }

    /// Add an inode that a change has used to the running burst.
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

    /// Extend the burst by the time that a call has just waited for the cluster, if that wait began during the burst.
    /// The burst ends at most `BURST_TIME` from now.
    pub fn extend_by_wait(&mut self, time: Duration, now: Instant) {
        let Some(burst) = &mut self.latest else { return };
        let extended_end = burst.end + time;
        // The wait began at `now - time`. So this is `now - time < burst.end`, with `time` added to both sides.
        let has_begun_during_burst = now < extended_end;
        if has_begun_during_burst {
            burst.end = extended_end.min(now + BURST_TIME);
        }
    }

    /// Mark the running burst as one that does not pay.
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

    /// What the next burst at the same inode needs to know of this one. `used_twice` gets the inodes that both this
    /// burst and its own predecessor have used.
    fn into_previous(self) -> PreviousBurst {
        let mut used_twice = self.previous.map(|before| before.used).unwrap_or_default();
        used_twice.retain(|ino| self.used.contains(ino));
        PreviousBurst { used: self.used, used_twice }
    }
}
