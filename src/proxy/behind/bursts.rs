//! Recognizes recurring bursts of changes, so that a client can borrow at the first change of the next burst. This
//! decides only the speed.
//!
//! For example, a quiet web site makes a few changes for each page, and is then idle. It is never busy for long enough
//! for the [policy](super::policy) to borrow. So the client watches each such *burst*. A burst *pays* if a grant at its
//! start would have saved time: it has several quick changes, and nothing that had to wait anyway. The client remembers
//! at which inode a paying burst began, and borrows at once when the next burst begins there. It then also asks for the
//! inodes that the last two bursts both used.

use keelfs_fs::Ino;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A burst lasts this long from the first change of an idle client. Waits for the cluster do not count.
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
    /// The inodes that its changes have used.
    used: Vec<Ino>,
    quick_changes: u32,
    /// The burst does not pay: a sync or a synchronous command had to wait in spite of any grant, or another client had
    /// to wait because of a grant.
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

        if self.paid.len() >= BURSTS_MAX {
            self.paid.clear();
        }
        let ended = self.latest.take();
        if let Some(ended) = ended.filter(Burst::has_paid) {
            self.paid.insert(ended.first, ended);
        }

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

    /// Note that a change has used this inode.
    pub fn note_used(&mut self, ino: Ino, now: Instant) {
        let Some(burst) = self.running(now) else { return };
        if burst.used.len() < INODES_MAX && !burst.used.contains(&ino) {
            burst.used.push(ino);
        }
    }

    /// Note a change that was queued, or could have been. `pause` is the time since the previous change.
    pub fn note_change(&mut self, pause: Duration, now: Instant) {
        if let Some(burst) = self.running(now)
            && pause < QUICK_PAUSE
        {
            burst.quick_changes = burst.quick_changes.saturating_add(1);
        }
    }

    /// Note that a call has just waited for the cluster for this time. If the wait began during a burst, it extends the
    /// burst.
    pub fn note_waited(&mut self, time: Duration, now: Instant) {
        if let Some(burst) = self.latest.as_mut().filter(|burst| now < burst.end + time) {
            burst.end = (now + BURST_TIME).min(burst.end + time);
        }
    }

    /// Note that the running burst does not pay.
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
