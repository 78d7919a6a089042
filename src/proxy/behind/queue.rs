//! The queue: the entries that the cluster has not confirmed yet.
//!
//! An entry becomes one log entry, and is a grant, a list of changes, or the return. A request carries one or more
//! entries, a [`Batch`].
//!
//! An entry may write only one file, because a written file gets the index of the log entry as its version. If two
//! files had the same version, and one were renamed over the other, a compare-and-swap on that name would miss the
//! change.
//!
//! Invariants:
//!
//! * Entries have consecutive numbers, and are confirmed in that order.
//! * An entry that was sent never changes, because the cluster recognizes a repetition by the number alone.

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

const BATCH_ENTRIES_MAX: usize = 256;
/// The most bytes of encoded commands in one entry, and also in one request. A quarter of the node's limit is left for
/// the rest of the request, such as grants.
const HEADER_BYTES_MAX: usize = COMMAND_BYTES_MAX / 4 * 3;
/// The bytes that an encoded change needs in addition to its command.
const CHANGE_BYTES: usize = 64;
/// The cluster is assumed to accept at least so many bytes a second.
const RATE_MIN: usize = 256 << 10;
/// Below this rate, in bytes a second, the network is the limit, and several requests in flight would only delay each
/// other.
const STREAM_RATE_MIN: usize = 4 << 20;
/// Only a request that takes this long can lower the estimated rate. A quicker request may show a low rate just because
/// it had few bytes.
const SLOW_TIME: Duration = Duration::from_millis(200);

/// The unsent entries, and a summary of all unconfirmed ones. The sender keeps the entries that are in flight.
#[derive(Default)]
pub struct Queue {
    unsent: VecDeque<(Queued, Payload)>,
    /// The number of the last entry. Entries are numbered from 1, so here and below 0 means that there is none.
    last: u64,
    /// The number of the last entry with changes.
    pub last_change: u64,
    /// The number of the last confirmed entry.
    pub confirmed: u64,
    /// For each inode with unconfirmed changes: the number of the last entry that changes it.
    changed: HashMap<Ino, u64>,
    /// The bytes that unconfirmed changes alter, each range with the number of its entry, the oldest first.
    altered: VecDeque<(u64, AlteredBytes)>,
    /// The file that gets a new version from the last entry, if any.
    versioned_file: Option<Ino>,
    /// The number of unconfirmed changes.
    pub changes: usize,
    /// The bytes of the unconfirmed changes, with their data.
    pub bytes: usize,
    /// How many bytes the cluster has lately accepted in a second.
    rate: usize,
}

/// The bytes of a file that a change may alter.
pub struct AlteredBytes {
    file: Ino,
    bytes: Range<u64>,
}

impl AlteredBytes {
    /// For an append, only the new size in the shadow's `reply` tells the offset.
    pub fn new(file: Ino, command: &Command, reply: &Reply) -> AlteredBytes {
        let bytes = match (command, reply) {
            (Command::Write { offset, length, .. }, _) => *offset..offset + u64::from(*length),
            (Command::Append { length, .. }, Reply::Attributes(after)) => after.size - u64::from(*length)..after.size,
            _ => 0..u64::MAX,
        };
        AlteredBytes { file, bytes }
    }
}

#[derive(Default)]
pub struct Batch {
    pub entries: Vec<Queued>,
    pub payload: Payload,
}

/// The data and the sizes of the changes in one entry, or in one request.
#[derive(Default)]
pub struct Payload {
    pub bodies: Vec<Bytes>,
    /// What the changes touch. The cache treats that as outdated until they are confirmed.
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

    fn has_room_for(&self, more: &Payload) -> bool {
        self.body_bytes + more.body_bytes <= BODY_BYTES_MAX && self.header_bytes + more.header_bytes <= HEADER_BYTES_MAX
    }
}

impl Queue {
    pub fn is_empty(&self) -> bool {
        self.confirmed == self.last
    }

    pub(crate) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// A recalling client waits until the whole queue is sent. So the queue holds only what can be sent in about a
    /// second, even on a slow network.
    pub fn has_space(&self) -> bool {
        // The next change may be as large as a whole command with its body.
        let bytes_max = QUEUE_BYTES_MAX - BODY_BYTES_MAX - COMMAND_BYTES_MAX;
        let bytes_of_one_second = self.rate.clamp(RATE_MIN, bytes_max);
        self.changes < QUEUE_CHANGES_MAX && self.bytes <= bytes_of_one_second
    }

    pub(crate) fn fills_request(&self) -> bool {
        self.bytes >= BODY_BYTES_MAX
    }

    /// Whether it pays to send the next request while others are in flight.
    pub(crate) fn is_worth_streaming(&self) -> bool {
        let is_link_fast = self.rate >= STREAM_RATE_MIN;
        is_link_fast && self.has_data_of_large_file()
    }

    fn has_data_of_large_file(&self) -> bool {
        let is_next_large = self.unsent.front().is_some_and(|(_, payload)| payload.body_bytes >= BODY_BYTES_MAX / 2);
        if !is_next_large {
            return false;
        }
        let has_only_changes = self.unsent.iter().all(|(entry, _)| matches!(entry.step, QueuedStep::Changes(_)));
        has_only_changes && self.unsent_body_bytes() >= BODY_BYTES_MAX
    }

    fn unsent_body_bytes(&self) -> usize {
        self.unsent.iter().map(|(_, payload)| payload.body_bytes).sum()
    }

    /// Locks and closes do not count.
    pub(crate) fn changes_files(&self) -> bool {
        !self.changed.is_empty()
    }

    pub(crate) fn changed_inodes(&self) -> Vec<Ino> {
        self.changed.keys().copied().collect()
    }

    pub(crate) fn last_entry_changing(&self, ino: Ino) -> Option<u64> {
        self.changed.get(&ino).copied()
    }

    pub(crate) fn alters(&self, range: FileRange) -> bool {
        let end = if bugs::is_enabled(Bug::ReadPassesWrite) { range.offset + 1 } else { range.end() };
        let mut of_file = self.altered.iter().filter(|(_, altered)| altered.file == range.ino);
        of_file.any(|(_, AlteredBytes { bytes, .. })| bytes.start < end && range.offset < bytes.end)
    }

    pub fn push(&mut self, step: QueuedStep) {
        self.last += 1;
        self.versioned_file = None;
        self.unsent.push_back((Queued { number: self.last, step }, Payload::default()));
    }

    /// `altered` is `None` if the change gives no file a new version.
    pub(crate) fn push_change(
        &mut self,
        change: Change,
        body: Bytes,
        altered: Option<AlteredBytes>,
        touched: Vec<Touch>,
    ) {
        let file = altered.as_ref().map(|altered| altered.file);
        let header_bytes = CHANGE_BYTES + codec::encode("change", &change.command).map_or(0, |encoded| encoded.len());
        let more = Payload { body_bytes: body.len(), bodies: vec![body], touched, changes: 1, header_bytes };
        if !self.last_entry_can_take(&more, file) {
            self.push(QueuedStep::Changes(Vec::new()));
        }
        self.record_in_summary(&change, &more, altered);
        self.append_to_last_entry(change, more);
    }

    fn record_in_summary(&mut self, change: &Change, payload: &Payload, altered: Option<AlteredBytes>) {
        let versioned_file = altered.as_ref().map(|altered| altered.file);
        let created_inode = change.made;
        // The change of a name counts as a change of its directory.
        let touched_inodes = payload.touched.iter().map(|touch| match touch.object() {
            Object::Inode(ino) | Object::Name(ino, _) => ino,
        });
        for ino in touched_inodes.chain(versioned_file).chain(created_inode) {
            self.changed.insert(ino, self.last);
        }
        if let Some(altered) = altered {
            self.altered.push_back((self.last, altered));
        }
        self.last_change = self.last;
        self.versioned_file = self.versioned_file.or(versioned_file);
        self.changes += 1;
        self.bytes += payload.bytes();
    }

    /// The last entry must be an unsent list of changes.
    fn append_to_last_entry(&mut self, change: Change, more: Payload) {
        let Some((Queued { step: QueuedStep::Changes(changes), .. }, payload)) = self.unsent.back_mut() else { return };
        payload.add(more);
        let is_merged = changes.last_mut().is_some_and(|last| merge_writes(last, &change));
        if !is_merged {
            changes.push(change);
        }
    }

    /// The change gives `file` a new version.
    fn last_entry_can_take(&self, more: &Payload, file: Option<Ino>) -> bool {
        let Some((Queued { step: QueuedStep::Changes(changes), .. }, payload)) = self.unsent.back() else {
            return false;
        };
        let has_room = changes.len() < QUEUED_ITEMS_MAX && payload.has_room_for(more);
        let versions_second_file = matches!((self.versioned_file, file), (Some(first), Some(next)) if first != next);
        has_room && !versions_second_file
    }

    /// Take as many unsent entries as fit into one request.
    pub fn take_batch(&mut self) -> Batch {
        let mut batch = Batch::default();
        while batch.entries.len() < BATCH_ENTRIES_MAX {
            let next = self.unsent.pop_front_if(|(_, payload)| batch.payload.has_room_for(payload));
            let Some((entry, payload)) = next else { break };
            batch.entries.push(entry);
            batch.payload.add(payload);
        }
        batch
    }

    /// The cluster has confirmed the entries up to `through`. `payload` is that of their request, which `took` this
    /// long.
    pub fn confirm(&mut self, through: u64, payload: &Payload, took: Duration) {
        // The added millisecond avoids a division by zero.
        let rate = payload.bytes() * 1000 / (took.as_millis() as usize + 1);
        self.rate = if took < SLOW_TIME { self.rate.max(rate) } else { rate };

        self.confirmed = through;
        self.changed.retain(|_, number| *number > through);
        while self.altered.front().is_some_and(|(number, _)| *number <= through) {
            self.altered.pop_front();
        }
        self.changes -= payload.changes;
        self.bytes -= payload.bytes();
    }

    /// Give up all entries. They count as confirmed, so that nobody waits for them any more. Returns what the unsent
    /// entries have touched.
    pub(crate) fn discard_all(&mut self) -> Vec<Touch> {
        let touched = self.unsent.drain(..).flat_map(|(_, payload)| payload.touched).collect();
        *self = Queue { last: self.last, confirmed: self.last, ..Queue::default() };
        touched
    }
}

/// Extend the write `last` by the write `next` if possible, and return whether that was done. Merging saves memory on
/// all nodes, because each write makes an extent.
fn merge_writes(last: &mut Change, next: &Change) -> bool {
    if last.credentials != next.credentials || next.command.body_length() == 0 {
        return false;
    }
    match (&mut last.command, &next.command) {
        (Command::Append { ino, length }, Command::Append { ino: next_ino, length: more }) if ino == next_ino => {
            *length += more
        }
        (
            Command::Write { ino, offset, length },
            Command::Write { ino: next_ino, offset: next_offset, length: more },
        ) if ino == next_ino && *offset + u64::from(*length) == *next_offset => *length += more,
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
                let Batch { entries, payload } = queue.take_batch();
                queue.confirm(entries[0].number, &payload, Duration::from_millis(ms_for_each));
            }
            queued
        });
        assert_eq!(mebibytes, [1, 15, 3, 1]);
    }
}
