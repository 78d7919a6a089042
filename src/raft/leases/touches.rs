//! The entries that this node has received and not applied yet, and what they touch.
//!
//! A node needs this to tell its clients what to drop, and to find the answers that its state is too old for. To
//! *examine* an entry is to find the objects that it touches. Most commands name them: a write touches its inode.
//!
//! But what an expiry, the end of a session or an exchange touches depends on the state before it. For example, an
//! expiry removes all names of a file, including one that the previous entry has added. That previous entry is applied
//! only when everyone has heard it, so to wait for its state would take one round trip for each such entry. Instead the
//! node applies the earlier entries to a copy of its state, which no reader sees ([`Preview`]). Cost: these entries are
//! applied twice.

use super::clients::{RequestId, Touched};
use crate::base::types::{Entry, Stamped, body_length, entry_id};
use keelfs_base::limits::OBJECTS_MAX;
use keelfs_fs::{LogIndex, Object, Stamp, State};
use keelfs_log::EntryId;
use openraft::EntryPayload;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

/// The most entries that one preview applies.
const PREVIEW_ENTRIES_MAX: usize = 256;

/// The unapplied entries of this node. In the order of the log, the `pending` ones come first, then the `unexamined`
/// ones.
#[derive(Default)]
pub struct Touches {
    /// The last entry in this node's log.
    pub received: Option<EntryId>,
    /// From this entry on, all entries in the log are of the same term. Exact only for a leader, who begins its term
    /// with an entry.
    pub term_began: u64,
    /// The entries that are not examined yet, because the first of them depends on the state before it. The others wait
    /// behind it, because entries are heard in order.
    unexamined: VecDeque<ReceivedEntry>,
    /// The entries that are examined and not applied yet, oldest first.
    pending: VecDeque<ExaminedEntry>,
    /// The last pending entry that touches each object.
    latest: HashMap<Object, u64>,
    /// The pending entries whose objects are not listed, oldest first. They count as touching everything.
    unlisted: VecDeque<u64>,
    /// The last applied entry. The entries up to it are forgotten here.
    applied: u64,
    /// The result of the last preview: the state after one of the pending entries.
    ahead: Option<Arc<State>>,
}

#[derive(Clone)]
struct ReceivedEntry {
    id: EntryId,
    /// `None`: a blank or a membership. What later entries touch does not depend on it.
    stamped: Option<Arc<Stamped>>,
    body_length: u32,
}

struct ExaminedEntry {
    entry: ReceivedEntry,
    /// What the entry touches. Empty for an unlisted entry.
    objects: Vec<Object>,
}

/// The error of [`Touches::missing`]: entries that the state lacks are applied and forgotten by now.
#[derive(Debug)]
pub struct StateTooOld;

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
                    // A refusal leads to the next state as well.
                    let _ = self.state.apply(stamp, request, entry.body_length.into());
                }
                None => self.state.skip(index),
            }
        }
    }
}

impl Touches {
    /// Begin with a log that ends with `received`. The entries up to there need no examination, because a lease begins
    /// after everything that the leader has by then.
    pub fn after(received: Option<EntryId>) -> Touches {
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
                self.term_began = id.index;
            }
            self.received = Some(id);
            let (stamped, body_length) = match &entry.payload {
                EntryPayload::Normal(proposal) => (Some(proposal.stamped.clone()), body_length(&proposal.body)),
                EntryPayload::Blank | EntryPayload::Membership(_) => (None, 0),
            };
            self.unexamined.push_back(ReceivedEntry { id, stamped, body_length });
        }
    }

    /// Examine entries in order, as far as the known states allow it. Returns those that touch something.
    pub fn examine(&mut self, published: &Arc<State>) -> Vec<Touched> {
        let state = self.newest(published).clone();
        let mut found = Vec::new();
        while let Some(entry) = self.unexamined.front().cloned() {
            let Some(touched) = entry.touched(&state) else { break };
            self.unexamined.pop_front();
            match &touched.objects {
                Some(objects) => self.latest.extend(objects.iter().map(|object| (object.clone(), touched.index))),
                None => self.unlisted.push_back(touched.index),
            }
            self.pending.push_back(ExaminedEntry { entry, objects: touched.objects.clone().unwrap_or_default() });

            let touches_nothing = touched.objects.as_ref().is_some_and(Vec::is_empty);
            if !touches_nothing {
                found.push(touched);
            }
        }
        found
    }

    /// The newer of the published state and the previewed one.
    fn newest<'a>(&'a self, published: &'a Arc<State>) -> &'a Arc<State> {
        self.ahead.as_ref().filter(|ahead| ahead.applied() > published.applied()).unwrap_or(published)
    }

    /// Whether an entry waits for the state before it.
    pub fn is_waiting(&self) -> bool {
        !self.unexamined.is_empty()
    }

    /// Prepare the next step towards the state that an entry waits for. `None`: no entry waits, or it waits for entries
    /// from before the start of this node, which are not kept here.
    pub fn preview(&self, published: &Arc<State>) -> Option<Preview> {
        if !self.is_waiting() {
            return None;
        }
        let state = self.newest(published);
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

    /// Keep the state of a finished preview, unless its entries have been applied or truncated meanwhile. It is enough
    /// to check the last entry, because logs that have one entry in common have the same entries before it.
    pub fn advance(&mut self, Preview { state, entries }: Preview) {
        let is_pending = |id: EntryId| self.position(id.index).is_some_and(|at| self.pending[at].entry.id == id);
        if entries.last().is_some_and(|last| is_pending(last.id)) {
            self.ahead = Some(Arc::new(state));
        }
    }

    /// The position of an entry in `pending`.
    fn position(&self, index: u64) -> Option<usize> {
        self.pending.binary_search_by_key(&index, |pending| pending.entry.id.index).ok()
    }

    /// Forget the entries up to `applied`, which the published state contains now.
    pub fn apply(&mut self, applied: u64) {
        self.applied = applied;
        self.ahead.take_if(|ahead| ahead.applied().0 <= applied);
        while self.unlisted.front().is_some_and(|index| *index <= applied) {
            self.unlisted.pop_front();
        }
        let is_applied = |pending: &mut ExaminedEntry| pending.entry.id.index <= applied;
        while let Some(ExaminedEntry { entry, objects }) = self.pending.pop_front_if(is_applied) {
            for object in objects {
                if self.latest.get(&object) == Some(&entry.id.index) {
                    self.latest.remove(&object);
                }
            }
        }
    }

    /// Forget the entries after `last`, which were never committed, and which the log has removed.
    pub fn truncate(&mut self, last: Option<EntryId>) {
        self.received = last;
        self.ahead = None;
        let end = last.map_or(0, |id| id.index);
        self.unexamined.retain(|entry| entry.id.index <= end);
        self.pending.retain(|pending| pending.entry.id.index <= end);
        self.unlisted.retain(|index| *index <= end);
        self.latest.clear();
        for ExaminedEntry { entry, objects } in &self.pending {
            self.latest.extend(objects.iter().map(|object| (object.clone(), entry.id.index)));
        }
    }

    /// Forget the entries up to `last`, which a snapshot has replaced.
    pub fn replace(&mut self, last: EntryId) {
        if self.received.is_none_or(|received| received.index < last.index) {
            self.received = Some(last);
        }
        self.ahead = None;
        self.unexamined.retain(|entry| entry.id.index > last.index);
        self.apply(last.index);
    }

    /// The last entry that may touch one of these objects, and is missing in the state after the entry `applied`.
    pub fn missing(&self, applied: u64, objects: &[Object]) -> Result<Option<u64>, StateTooOld> {
        if applied < self.applied {
            return Err(StateTooOld);
        }
        let last_unexamined = self.unexamined.back().map(|entry| entry.id.index);
        let last_unlisted = self.unlisted.back().copied();
        let last_touching = objects.iter().filter_map(|object| self.latest.get(object).copied()).max();
        let last = last_unexamined.max(last_unlisted).max(last_touching);
        Ok(last.filter(|index| *index > applied))
    }
}

impl ReceivedEntry {
    /// What this entry touches, given the newest known state. `None`: the entry must wait for the state before it.
    fn touched(&self, state: &State) -> Option<Touched> {
        let index = self.id.index;
        let Some(Stamped { request, .. }) = self.stamped.as_deref() else {
            return Some(Touched { index, objects: Some(Vec::new()), request: None });
        };
        if let Some(objects) = request.command.touched() {
            let id = RequestId { session: request.session, sequence: request.sequence };
            return Some(Touched { index, objects: Some(objects), request: Some(id) });
        }

        // The command alone does not tell. Only the state directly before the entry does.
        let applied = state.applied().0;
        if applied + 1 == index {
            Some(Touched { index, objects: state.touched_up_to(request, OBJECTS_MAX), request: None })
        } else if applied < index {
            None
        } else {
            // The state contains the entry already, so it is too late to find out.
            Some(Touched::anything(index))
        }
    }
}
