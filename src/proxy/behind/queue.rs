//! The entries that the cluster has not confirmed yet.
//!
//! Entries have consecutive numbers, and are confirmed in that order. One that was sent never changes, because the
//! cluster recognizes a repetition by the number alone.

use crate::client::changes::Touch;
use bytes::Bytes;
use keelfs_base::bugs::{self, Bug};
use keelfs_base::codec;
use keelfs_base::limits::{BODY_BYTES_MAX, COMMAND_BYTES_MAX, QUEUE_BYTES_MAX, QUEUE_CHANGES_MAX, QUEUED_ITEMS_MAX};
use keelfs_fs::{Change, Command, Ino, Object, Queued, QueuedStep, Reply};
use keelfs_protocol::FileRange;
use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

/// The most that one request has: entries, and bytes of encoded commands. It has as much data as one entry.
const BATCH_ENTRIES_MAX: usize = 256;
const HEADER_BYTES_MAX: usize = COMMAND_BYTES_MAX / 4 * 3;
/// What a change takes beside its command.
const CHANGE_BYTES: usize = 64;
/// The cluster is taken to accept at least so many bytes a second.
const RATE_MIN: usize = 256 << 10;
/// Below this rate the link is the limit, and requests in flight would only delay each other.
const STREAM_RATE_MIN: usize = 4 << 20;
/// A request that takes less says nothing against a higher rate, because it may just have been small.
const SLOW_TIME: Duration = Duration::from_millis(200);

#[derive(Default)]
pub struct Queue {
    unsent: VecDeque<(Queued, Payload)>,
    /// The numbers of the last entry, of the last one with changes, and of the last confirmed one.
    last: u64,
    pub last_change: u64,
    pub confirmed: u64,
    /// The last unconfirmed entry that changes each inode.
    changed: HashMap<Ino, u64>,
    /// What the unconfirmed changes alter of contents, each with its entry, oldest first.
    altered: VecDeque<(u64, Altered)>,
    /// The file that gets a new version from the last entry.
    file: Option<Ino>,
    pub changes: usize,
    pub bytes: usize,
    /// How many bytes the cluster has lately accepted in a second.
    rate: usize,
}

/// The file that may get a new version from a change, and the bytes that may differ then.
pub struct Altered {
    file: Ino,
    bytes: Range<u64>,
}

impl Altered {
    /// `reply`: what the shadow has replied to the command.
    pub fn new(file: Ino, command: &Command, reply: &Reply) -> Altered {
        let bytes = match (command, reply) {
            (Command::Write { offset, length, .. }, _) => *offset..offset + u64::from(*length),
            (Command::Append { length, .. }, Reply::Attributes(after)) => after.size - u64::from(*length)..after.size,
            _ => 0..u64::MAX,
        };
        Altered { file, bytes }
    }
}

/// What belongs to one entry, or to those of one request.
#[derive(Default)]
pub struct Payload {
    pub bodies: Vec<Bytes>,
    pub touched: Vec<Touch>,
    changes: usize,
    body_bytes: usize,
    header_bytes: usize,
}

impl Payload {
    pub fn bytes(&self) -> usize {
        self.body_bytes + self.header_bytes
    }

    fn add(&mut self, more: Payload) {
        self.bodies.extend(more.bodies);
        self.touched.extend(more.touched);
        self.changes += more.changes;
        self.body_bytes += more.body_bytes;
        self.header_bytes += more.header_bytes;
    }

    fn fits(&self, more: &Payload) -> bool {
        self.body_bytes + more.body_bytes <= BODY_BYTES_MAX && self.header_bytes + more.header_bytes <= HEADER_BYTES_MAX
    }
}

impl Queue {
    pub fn is_empty(&self) -> bool {
        self.confirmed == self.last
    }

    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// The queue holds what can be sent in about a second. So on a slow network too, a recall is answered in time.
    pub fn has_space(&self) -> bool {
        let bytes_max = self.rate.clamp(RATE_MIN, QUEUE_BYTES_MAX - BODY_BYTES_MAX - COMMAND_BYTES_MAX);
        self.changes < QUEUE_CHANGES_MAX && self.bytes <= bytes_max
    }

    /// Whether the link is fast, and the next request has the data of a large file, but no grant or return.
    pub fn has_stream(&self) -> bool {
        self.rate >= STREAM_RATE_MIN
            && self.unsent.front().is_some_and(|(_, payload)| payload.body_bytes >= BODY_BYTES_MAX / 2)
            && self.unsent.iter().all(|(entry, _)| matches!(entry.step, QueuedStep::Changes(_)))
            && self.unsent.iter().map(|(_, payload)| payload.body_bytes).sum::<usize>() >= BODY_BYTES_MAX
    }

    /// Whether more than locks and closes is unconfirmed.
    pub fn changes_files(&self) -> bool {
        !self.changed.is_empty()
    }

    pub fn changed_inodes(&self) -> Vec<Ino> {
        self.changed.keys().copied().collect()
    }

    /// The entry for which a read of this inode must wait.
    pub fn last_of(&self, ino: Ino) -> u64 {
        self.changed.get(&ino).copied().unwrap_or(0)
    }

    /// Whether an unconfirmed change may alter any of these bytes.
    pub fn alters(&self, range: FileRange) -> bool {
        let end = if bugs::is_enabled(Bug::ReadPassesWrite) { range.offset + 1 } else { range.end() };
        let mut of_file = self.altered.iter().filter(|(_, altered)| altered.file == range.ino);
        of_file.any(|(_, Altered { bytes, .. })| bytes.start < end && range.offset < bytes.end)
    }

    pub fn push(&mut self, step: QueuedStep) {
        self.last += 1;
        self.file = None;
        self.unsent.push_back((Queued { number: self.last, step }, Payload::default()));
    }

    pub fn push_change(&mut self, change: Change, body: Bytes, altered: Option<Altered>, touched: Vec<Touch>) {
        let file = altered.as_ref().map(|altered| altered.file);
        let header_bytes = CHANGE_BYTES + codec::encode("change", &change.command).map_or(0, |encoded| encoded.len());
        let more = Payload { body_bytes: body.len(), bodies: vec![body], touched, changes: 1, header_bytes };
        let continues = self.unsent.back().is_some_and(|(entry, payload)| {
            matches!(&entry.step, QueuedStep::Changes(changes) if changes.len() < QUEUED_ITEMS_MAX)
                && payload.fits(&more)
                && self.file.zip(file).is_none_or(|(one, other)| one == other)
        });
        if !continues {
            self.push(QueuedStep::Changes(Vec::new()));
        }
        let inodes = more.touched.iter().map(Touch::object).map(|(Object::Inode(ino) | Object::Name(ino, _))| ino);
        self.changed.extend(inodes.chain(file).chain(change.made).map(|ino| (ino, self.last)));
        self.altered.extend(altered.map(|altered| (self.last, altered)));
        self.last_change = self.last;
        self.file = self.file.or(file);
        self.changes += 1;
        self.bytes += more.bytes();
        if let Some((Queued { step: QueuedStep::Changes(changes), .. }, payload)) = self.unsent.back_mut() {
            payload.add(more);
            let is_joined = match changes.last_mut() {
                Some(last) => join(last, &change),
                None => false,
            };
            if !is_joined {
                changes.push(change);
            }
        }
    }

    /// The entries of the next request.
    pub fn take(&mut self) -> (Vec<Queued>, Payload) {
        let (mut entries, mut all) = (Vec::new(), Payload::default());
        while entries.len() < BATCH_ENTRIES_MAX
            && let Some((entry, payload)) = self.unsent.pop_front_if(|(_, payload)| all.fits(payload))
        {
            entries.push(entry);
            all.add(payload);
        }
        (entries, all)
    }

    pub fn confirm(&mut self, through: u64, payload: &Payload, took: Duration) {
        let rate = payload.bytes() * 1000 / (took.as_millis() as usize + 1);
        self.rate = if took < SLOW_TIME { self.rate.max(rate) } else { rate };
        self.confirmed = through;
        self.changed.retain(|_, number| *number > through);
        while self.altered.pop_front_if(|(number, _)| *number <= through).is_some() {}
        self.changes -= payload.changes;
        self.bytes -= payload.bytes();
    }

    /// Returns what the unsent entries have touched.
    pub fn clear(&mut self) -> Vec<Touch> {
        let touched = self.unsent.drain(..).flat_map(|(_, payload)| payload.touched).collect();
        *self = Queue { last: self.last, confirmed: self.last, ..Queue::default() };
        touched
    }
}

/// Make one write of two that follow each other. Each extent takes memory on all nodes.
fn join(last: &mut Change, next: &Change) -> bool {
    match (&mut last.command, &next.command) {
        _ if last.credentials != next.credentials || next.command.body_length() == 0 => return false,
        (Command::Append { ino, length }, Command::Append { ino: same, length: more }) if ino == same => {
            *length += more
        }
        (Command::Write { ino, offset, length }, Command::Write { ino: same, offset: end, length: more })
            if ino == same && *offset + u64::from(*length) == *end =>
        {
            *length += more
        }
        _ => return false,
    }
    last.time = next.time;
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_queue_holds_what_can_be_sent_in_a_second() {
        let (mut queue, body) = (Queue::default(), Bytes::from(vec![0; BODY_BYTES_MAX]));
        let command = Command::Append { ino: Ino(2), length: body.len() as u32 };
        let change = Change { credentials: Default::default(), time: Default::default(), made: None, command };
        let mebibytes = [10, 400, 3000, 10].map(|ms_for_each| {
            while queue.has_space() {
                queue.push_change(change.clone(), body.clone(), None, Vec::new());
            }
            let queued = queue.changes;
            while queue.has_unsent() {
                let (entries, payload) = queue.take();
                queue.confirm(entries[0].number, &payload, Duration::from_millis(ms_for_each));
            }
            queued
        });
        assert_eq!(mebibytes, [1, 15, 3, 1]);
    }
}
