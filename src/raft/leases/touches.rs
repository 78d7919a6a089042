//! The entries that this node has received and not applied yet, and what they touch.
//!
//! The node *examines* each entry: it finds the objects that the entry touches. Most commands name them. But for some,
//! such as an expiry or the end of a session, the objects depend on the state before the entry. For example, entry 41
//! adds a hard link to a file, and entry 42 expires the file, which removes all its names. Waiting for the state after
//! entry 41 would cost one round trip for each such entry, because entry 41 is applied only after all leaseholders have
//! heard it.
//!
//! Instead the node *previews* the state: it applies entry 41 to a copy of the published state, which no reader sees.
//! Cost: entry 41 is applied twice.

use super::clients::{RequestId, Touched, TouchedObjects};
use crate::base::types::{Entry, Stamped, body_length, entry_id};
use keelfs_base::limits::OBJECTS_MAX;
use keelfs_fs::{LogIndex, Object, Stamp, State};
use keelfs_log::EntryId;
use openraft::EntryPayload;
use std::cmp::Ordering;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

const PREVIEW_ENTRIES_MAX: usize = 256;

/// An entry is first *unexamined*, then *pending*, and is forgotten when it is applied. Entries are examined in the
/// order of the log, so the pending ones precede the unexamined ones.
#[derive(Default)]
pub struct Touches {
    /// The last entry in this node's log.
    pub received: Option<EntryId>,
    /// The index of the first entry of the current term. The value is correct on a leader, because a leader begins its
    /// term by appending an entry. On other nodes it is unused, and may be wrong after a restart or a truncation.
    pub first_of_term: u64,
    /// Oldest first. The first entry waits for the state before it.
    unexamined: VecDeque<ReceivedEntry>,
    /// Oldest first.
    pending: VecDeque<ExaminedEntry>,
    /// The last pending entry that touches each object.
    last_touching: HashMap<Object, u64>,
    /// The pending entries whose objects are unknown or too many to list, oldest first. They count as touching
    /// everything.
    unlisted: VecDeque<u64>,
    applied: u64,
    /// The result of the last preview: the state after one of the pending entries.
    previewed: Option<Arc<State>>,
}

#[derive(Clone)]
struct ReceivedEntry {
    id: EntryId,
    /// `None`: the entry is blank or a membership, and touches nothing.
    stamped: Option<Arc<Stamped>>,
    body_length: u32,
}

struct ExaminedEntry {
    entry: ReceivedEntry,
    /// Empty for an unlisted entry.
    objects: Vec<Object>,
}

enum Examination {
    Done(Touched),
    NeedsPreview,
}

/// Which of the received entries that may touch a read's objects are missing from a state.
pub enum Missing {
    Nothing,
    /// The index of the last missing entry.
    UpTo(u64),
    /// The state is older than the published one, and the entries between the two are forgotten here.
    StateTooOld,
}

/// A copy of a state, and the entries that follow it.
pub struct Preview {
    state: State,
    entries: Vec<ReceivedEntry>,
}

impl Preview {
    pub fn apply(&mut self) {
        for entry in &self.entries {
            let index = LogIndex(entry.id.index);
            match entry.stamped.as_deref() {
                Some(Stamped { cluster, wall, request }) => {
                    let stamp = Stamp { index, cluster: *cluster, wall: *wall };
                    let _ = self.state.apply(stamp, request, entry.body_length.into());
                }
                None => self.state.skip(index),
            }
        }
    }
}

impl Touches {
    /// The entries up to `received`, the end of the log at the node's start, are never examined, although some may be
    /// unapplied. That is safe, because the node needs a new lease, and applies them before it answers under that
    /// lease.
    pub fn starting_after(received: Option<EntryId>) -> Touches {
        Touches { received, ..Touches::default() }
    }

    pub fn examined(&self) -> u64 {
        match self.unexamined.front() {
            Some(entry) => entry.id.index.saturating_sub(1),
            None => self.received.map_or(0, |id| id.index),
        }
    }

    pub fn receive(&mut self, entries: &[Entry]) {
        for entry in entries {
            let id = entry_id(entry.log_id);
            if self.received.is_none_or(|last| last.term != id.term) {
                self.first_of_term = id.index;
            }
            self.received = Some(id);
            let (stamped, body_length) = match &entry.payload {
                EntryPayload::Normal(proposal) => (Some(proposal.stamped.clone()), body_length(&proposal.body)),
                EntryPayload::Blank | EntryPayload::Membership(_) => (None, 0),
            };
            self.unexamined.push_back(ReceivedEntry { id, stamped, body_length });
        }
    }

    /// Examine entries in order, until one needs a state that is neither published nor previewed yet. Returns the newly
    /// examined entries that touch something.
    pub fn examine(&mut self, published: &Arc<State>) -> Vec<Touched> {
        let state = self.newest_state(published).clone();
        let mut found = Vec::new();
        while let Some(entry) = self.unexamined.front().cloned()
            && let Examination::Done(touched) = entry.examine(&state)
        {
            self.unexamined.pop_front();
            self.add_pending(entry, &touched.objects);
            let touches_nothing = matches!(&touched.objects, TouchedObjects::Listed(objects) if objects.is_empty());
            if !touches_nothing {
                found.push(touched);
            }
        }
        found
    }

    fn add_pending(&mut self, entry: ReceivedEntry, touched: &TouchedObjects) {
        let index = entry.id.index;
        let objects = match touched {
            TouchedObjects::Listed(objects) => {
                self.last_touching.extend(objects.iter().map(|object| (object.clone(), index)));
                objects.clone()
            }
            TouchedObjects::Anything => {
                self.unlisted.push_back(index);
                Vec::new()
            }
        };
        self.pending.push_back(ExaminedEntry { entry, objects });
    }

    fn newest_state<'a>(&'a self, published: &'a Arc<State>) -> &'a Arc<State> {
        self.previewed.as_ref().filter(|previewed| previewed.applied() > published.applied()).unwrap_or(published)
    }

    pub fn needs_preview(&self) -> bool {
        !self.unexamined.is_empty()
    }

    /// `None`: no entry waits for a preview, or the entry that follows the newest known state is not pending, because
    /// it was received before the start of this node.
    pub fn next_preview(&self, published: &Arc<State>) -> Option<Preview> {
        if !self.needs_preview() {
            return None;
        }
        let state = self.newest_state(published);
        let first = state.applied().0 + 1;
        let following = self.pending.range(self.position(first)?..).take(PREVIEW_ENTRIES_MAX);
        let mut entries = Vec::new();
        for (ExaminedEntry { entry, .. }, expected_index) in following.zip(first..) {
            if entry.id.index != expected_index {
                break;
            }
            entries.push(entry.clone());
        }
        Some(Preview { state: State::clone(state), entries })
    }

    /// Store the state of a finished preview, unless its entries have been applied or truncated meanwhile. It is enough
    /// to check that the last entry is still pending: in Raft, an entry's id also determines all entries before it.
    pub fn store_preview(&mut self, Preview { state, entries }: Preview) {
        let is_pending = |id: EntryId| self.position(id.index).is_some_and(|at| self.pending[at].entry.id == id);
        if entries.last().is_some_and(|last| is_pending(last.id)) {
            self.previewed = Some(Arc::new(state));
        }
    }

    fn position(&self, index: u64) -> Option<usize> {
        self.pending.binary_search_by_key(&index, |pending| pending.entry.id.index).ok()
    }

    pub fn forget_applied(&mut self, applied: u64) {
        self.applied = applied;
        self.previewed.take_if(|previewed| previewed.applied().0 <= applied);
        while self.unlisted.front().is_some_and(|index| *index <= applied) {
            self.unlisted.pop_front();
        }
        let is_applied = |pending: &mut ExaminedEntry| pending.entry.id.index <= applied;
        while let Some(ExaminedEntry { entry, objects }) = self.pending.pop_front_if(is_applied) {
            for object in objects {
                if self.last_touching.get(&object) == Some(&entry.id.index) {
                    self.last_touching.remove(&object);
                }
            }
        }
    }

    pub fn truncate(&mut self, last: Option<EntryId>) {
        self.received = last;
        self.previewed = None;
        let end = last.map_or(0, |id| id.index);
        self.unexamined.retain(|entry| entry.id.index <= end);
        self.pending.retain(|pending| pending.entry.id.index <= end);
        self.unlisted.retain(|index| *index <= end);
        // A removed entry may have replaced an earlier one in `last_touching`, so build that map again.
        self.last_touching.clear();
        for ExaminedEntry { entry, objects } in &self.pending {
            self.last_touching.extend(objects.iter().map(|object| (object.clone(), entry.id.index)));
        }
    }

    pub fn skip_to_snapshot(&mut self, last: EntryId) {
        if self.received.is_none_or(|received| received.index < last.index) {
            self.received = Some(last);
        }
        self.previewed = None;
        self.unexamined.retain(|entry| entry.id.index > last.index);
        self.forget_applied(last.index);
    }

    /// `applied` is the last entry of the state in question.
    pub fn missing(&self, applied: u64, objects: &[Object]) -> Missing {
        if applied < self.applied {
            return Missing::StateTooOld;
        }
        // Unexamined and unlisted entries may touch anything.
        let last_unexamined = self.unexamined.back().map(|entry| entry.id.index);
        let last_unlisted = self.unlisted.back().copied();
        let last_touching = objects.iter().filter_map(|object| self.last_touching.get(object).copied()).max();
        match last_unexamined.max(last_unlisted).max(last_touching) {
            Some(last) if last > applied => Missing::UpTo(last),
            _ => Missing::Nothing,
        }
    }
}

impl ReceivedEntry {
    /// `state` is the newest known state.
    fn examine(&self, state: &State) -> Examination {
        let index = self.id.index;
        let Some(Stamped { request, .. }) = self.stamped.as_deref() else {
            return Examination::Done(Touched { index, objects: TouchedObjects::Listed(Vec::new()), request: None });
        };
        if let Some(objects) = request.command.touched() {
            let id = RequestId { session: request.session, sequence: request.sequence };
            return Examination::Done(Touched { index, objects: TouchedObjects::Listed(objects), request: Some(id) });
        }

        let next_to_apply = state.applied().0 + 1;
        let objects = match index.cmp(&next_to_apply) {
            Ordering::Greater => return Examination::NeedsPreview,
            Ordering::Equal => match state.touched_up_to(request, OBJECTS_MAX) {
                Some(objects) => TouchedObjects::Listed(objects),
                None => TouchedObjects::Anything,
            },
            // The entry was applied before it could be examined, so the state before it is gone.
            Ordering::Less => TouchedObjects::Anything,
        };
        Examination::Done(Touched { index, objects, request: None })
    }
}
