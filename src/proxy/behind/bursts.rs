//! A quiet web site makes a few changes for each page, and then rests. It is never busy for long enough to borrow. So a
//! client remembers where such a burst would have paid for a grant, and borrows at once when the next one begins there.

use keelfs_fs::Ino;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A burst is what follows a change of an idle client within this time. Waits for the cluster do not count.
const BURST_TIME: Duration = Duration::from_millis(500);
/// A burst pays if so many of its changes follow another one within this pause.
const QUICK_CHANGES: u32 = 3;
const QUICK_PAUSE: Duration = Duration::from_millis(50);
const REMEMBERED_TIME: Duration = Duration::from_secs(10 * 60);
const BURSTS_MAX: usize = 1024;
const INODES_MAX: usize = 64;

#[derive(Default)]
pub struct Bursts {
    current: Option<Burst>,
    /// By the inode at which each began.
    paid: HashMap<Ino, Burst>,
}

struct Burst {
    first: Ino,
    end: Instant,
    used: Vec<Ino>,
    quick_changes: u32,
    /// A program had to wait in spite of any grant, or another client because of one.
    is_spoiled: bool,
    /// Of the previous burst at this inode, if that has paid.
    previous: Option<PreviousBurst>,
}

struct PreviousBurst {
    used: Vec<Ino>,
    /// What the burst before that has used too. The file of a visitor's session is not among these.
    used_twice: Vec<Ino>,
}

impl Bursts {
    /// An idle client needs this inode for a change. That begins a burst, unless one lasts.
    pub fn begin(&mut self, first: Ino, now: Instant) {
        if self.lasting(now).is_some() {
            return;
        }
        if self.paid.len() >= BURSTS_MAX {
            self.paid.clear();
        }
        if let Some(ended) = self.current.take().filter(Burst::has_paid) {
            self.paid.insert(ended.first, ended);
        }
        let earlier = self.paid.remove(&first).filter(|burst| now < burst.end + REMEMBERED_TIME);
        self.current = Some(Burst {
            first,
            end: now + BURST_TIME,
            used: Vec::new(),
            quick_changes: 0,
            is_spoiled: false,
            previous: earlier.map(Burst::into_previous),
        });
    }

    /// The inodes that the current burst will probably use. `None`: no burst lasts that will probably pay.
    pub fn expected(&self, now: Instant) -> Option<&[Ino]> {
        let burst = self.current.as_ref().filter(|burst| now < burst.end && !burst.is_spoiled)?;
        Some(&burst.previous.as_ref()?.used_twice)
    }

    pub fn note_used(&mut self, ino: Ino, now: Instant) {
        if let Some(burst) = self.lasting(now)
            && burst.used.len() < INODES_MAX
            && !burst.used.contains(&ino)
        {
            burst.used.push(ino);
        }
    }

    /// `pause`: the time since the previous change.
    pub fn note_change(&mut self, pause: Duration, now: Instant) {
        if let Some(burst) = self.lasting(now)
            && pause < QUICK_PAUSE
        {
            burst.quick_changes = burst.quick_changes.saturating_add(1);
        }
    }

    pub fn note_waited(&mut self, time: Duration, now: Instant) {
        if let Some(burst) = self.current.as_mut().filter(|burst| now < burst.end + time) {
            burst.end = (now + BURST_TIME).min(burst.end + time);
        }
    }

    pub fn spoil(&mut self, now: Instant) {
        if let Some(burst) = self.lasting(now) {
            burst.is_spoiled = true;
        }
    }

    fn lasting(&mut self, now: Instant) -> Option<&mut Burst> {
        self.current.as_mut().filter(|burst| now < burst.end)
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
