//! The entries that this node has received and not applied yet, and what they touch.
//!
//! An entry *touches* the inodes and names, here called *objects*, that it may change. A node needs to know them to
//! tell its clients what to drop from their caches, and to recognize the reads for which its own state is too old. So
//! the node *examines* each entry: it finds those objects. Most commands name them: a write touches its inode.
//!
//! But for some commands, such as an expiry or the end of a session, the objects depend on the state before the entry.
//! For example, entry 41 adds a hard link to a file, and entry 42 expires the file, which removes all its names. So
//! entry 42 can be examined only with the state after entry 41. Waiting for that state would cost one round trip for
//! each such entry, because entry 41 is applied only after all nodes with a lease have confirmed it to the leader.
//!
//! Instead the node *previews* the state: it applies entry 41 to a copy of the *published* state, the one that queries
//! read. No reader sees the copy ([`Preview`]). Cost: entry 41 is applied twice.

use super::clients::{RequestId, Touched, TouchedObjects};
use crate::base::types::{Entry, Stamped, body_length, entry_id};
use keelfs_base::limits::OBJECTS_MAX;
use keelfs_fs::{LogIndex, Object, Stamp, State};
use keelfs_log::EntryId;
use openraft::EntryPayload;
use std::cmp::Ordering;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

/// The most entries that one preview applies.
const PREVIEW_ENTRIES_MAX: usize = 256;

/// The unapplied entries of this node. An entry is first *unexamined*, then *pending*, and is forgotten when it is
/// applied. Entries are examined in the order of the log, so the pending ones precede the unexamined ones.
#[derive(Default)]
pub struct Touches {
    /// The last entry in this node's log.
    pub received: Option<EntryId>,
    /// The index of the first entry of the current term. The value is correct on a leader, because a leader begins its
    /// term by appending an entry. On other nodes it is unused, and may be wrong after a restart or a truncation.
    pub first_of_term: u64,
    /// The entries that are not examined yet, oldest first. The first of them waits for the state before it, and the
    /// later ones wait for their turn.
    unexamined: VecDeque<ReceivedEntry>,
    /// The entries that are examined and not applied yet, oldest first.
    pending: VecDeque<ExaminedEntry>,
    /// The last pending entry that touches each object.
    last_touching: HashMap<Object, u64>,
    /// The pending entries whose objects are unknown or too many to list, oldest first. They count as touching
    /// everything.
    unlisted: VecDeque<u64>,
    /// The last applied entry. The entries up to it are forgotten here.
    applied: u64,
    /// The result of the last preview: the state after one of the pending entries.
    previewed: Option<Arc<State>>,
}

#[derive(Clone)]
struct ReceivedEntry {
    id: EntryId,
    /// The entry's request and times. `None`: the entry is blank or a membership, and touches nothing.
    stamped: Option<Arc<Stamped>>,
    body_length: u32,
}

struct ExaminedEntry {
    entry: ReceivedEntry,
    /// What the entry touches. Empty for an unlisted entry.
    objects: Vec<Object>,
}

/// The result of an attempt to examine an entry.
enum Examination {
    Done(Touched),
    /// What the entry touches depends on the state before it, which is not known yet.
    NeedsPreview,
}

/// Whether a state is new enough to answer a read. Only the received entries that may touch the read's objects matter.
pub enum Missing {
    /// The state has all those entries.
    Nothing,
    /// The state lacks some of those entries. This is the index of the last one.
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
    /// Apply the entries to the copy.
    pub fn apply(&mut self) {
        for entry in &self.entries {
            let index = LogIndex(entry.id.index);
            match entry.stamped.as_deref() {
                Some(Stamped { cluster, wall, request }) => {
                    let stamp = Stamp { index, cluster: *cluster, wall: *wall };
                    // Only the new state matters here, not whether the command was refused.
                    let _ = self.state.apply(stamp, request, entry.body_length.into());
                }
                None => self.state.skip(index),
            }
        }
    }
}

impl Touches {
    /// Begin at the start of the node, whose log ends with `received`. The entries up to `received` are never examined,
    /// although some may be unapplied. That is safe, because a node that has just started needs a new lease. Before it
    /// answers under that lease, the node applies all entries that the leader had when it gave the lease.
    pub fn starting_after(received: Option<EntryId>) -> Touches {
        Touches { received, ..Touches::default() }
    }

    /// The last entry that is examined.
    pub fn examined(&self) -> u64 {
        match self.unexamined.front() {
            Some(entry) => entry.id.index.saturating_sub(1),
            None => self.received.map_or(0, |id| id.index),
        }
    }

    /// Add new entries of the log, as unexamined ones.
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

    /// The newer of the published state and the previewed one.
    fn newest_state<'a>(&'a self, published: &'a Arc<State>) -> &'a Arc<State> {
        self.previewed.as_ref().filter(|previewed| previewed.applied() > published.applied()).unwrap_or(published)
    }

    /// Whether an entry waits for the state before it.
    pub fn needs_preview(&self) -> bool {
        !self.unexamined.is_empty()
    }

    /// If an entry waits for the state before it, prepare a preview: a copy of the newest known state, with the pending
    /// entries that follow that state. `None`: no entry waits, or the entry that follows the state is not pending,
    /// because it was received before the start of this node.
    pub fn next_preview(&self, published: &Arc<State>) -> Option<Preview> {
        if !self.needs_preview() {
            return None;
        }
        let state = self.newest_state(published);
        let first = state.applied().0 + 1;
        let following = self.pending.range(self.position(first)?..).take(PREVIEW_ENTRIES_MAX);
        let mut entries = Vec::new();
        // Entries must be applied without a gap in their indexes.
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

    /// The position of an entry in `pending`.
    fn position(&self, index: u64) -> Option<usize> {
        self.pending.binary_search_by_key(&index, |pending| pending.entry.id.index).ok()
    }

    /// Forget the entries up to `applied`, which the published state contains now.
    pub fn forget_applied(&mut self, applied: u64) {
        self.applied = applied;
        self.previewed.take_if(|previewed| previewed.applied().0 <= applied);
        while self.unlisted.front().is_some_and(|index| *index <= applied) {
            self.unlisted.pop_front();
        }
        let is_applied = |pending: &mut ExaminedEntry| pending.entry.id.index <= applied;
        while let Some(ExaminedEntry { entry, objects }) = self.pending.pop_front_if(is_applied) {
            for object in objects {
                // If a later pending entry touches the object too, the map has that entry's index, which must stay.
                if self.last_touching.get(&object) == Some(&entry.id.index) {
                    self.last_touching.remove(&object);
                }
            }
        }
    }

    /// Forget the entries after `last`, which were never committed, and which the log has removed.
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

    /// Forget the entries up to `last`, because a Raft snapshot that ends with `last` has replaced the state.
    pub fn skip_to_snapshot(&mut self, last: EntryId) {
        if self.received.is_none_or(|received| received.index < last.index) {
            self.received = Some(last);
        }
        self.previewed = None;
        self.unexamined.retain(|entry| entry.id.index > last.index);
        self.forget_applied(last.index);
    }

    /// Which entries that may touch these objects are missing from the state after the entry `applied`.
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
    /// Find out what this entry touches, given the newest known state.
    fn examine(&self, state: &State) -> Examination {
        let index = self.id.index;
        let Some(Stamped { request, .. }) = self.stamped.as_deref() else {
            return Examination::Done(Touched { index, objects: TouchedObjects::Listed(Vec::new()), request: None });
        };
        // The command alone tells what it touches, so the client that sent it knows these objects already. `request`
        // identifies that client, so that it is not told again.
        if let Some(objects) = request.command.touched() {
            let id = RequestId { session: request.session, sequence: request.sequence };
            return Examination::Done(Touched { index, objects: TouchedObjects::Listed(objects), request: Some(id) });
        }

        // The command alone does not tell what it touches. Only the state directly before the entry does.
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
        // The client that sent the command cannot know these objects. Without a `request`, it is told of them like any
        // other client.
        Examination::Done(Touched { index, objects, request: None })
    }
}
