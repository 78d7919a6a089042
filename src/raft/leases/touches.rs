//! The entries that this node has received and not applied yet, and what they touch.
//!
//! What an expiry, the end of a session or an exchange touches depends on the state before it. The entries before it
//! are applied only when everyone has heard them, so to wait for that state would take one round trip for each such
//! entry. Instead the node applies them to a copy of its state, which no reader sees ([`Preview`]). Cost: these entries
//! are applied twice.

use super::clients::Touched;
use crate::base::types::{Entry, Stamped, body_length, entry_id};
use keelfs_base::limits::OBJECTS_MAX;
use keelfs_fs::{LogIndex, Object, Stamp, State};
use keelfs_log::EntryId;
use openraft::EntryPayload;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

/// The most entries that one preview applies.
const PREVIEW_ENTRIES_MAX: usize = 256;

#[derive(Default)]
pub struct Touches {
    /// The last entry in this node's log.
    pub received: Option<EntryId>,
    /// From this entry on, all entries in the log are of the same term. Exact only for a leader, who begins its term
    /// with an entry.
    pub term_began: u64,
    /// Entries of which it is not known yet what they touch: the first one depends on the state before it. The others
    /// wait behind it, because entries are heard in order.
    unexamined: VecDeque<ReceivedEntry>,
    /// The entries before these, oldest first, with what they touch.
    pending: VecDeque<(ReceivedEntry, Vec<Object>)>,
    /// The last pending entry that touches each object.
    latest: HashMap<Object, u64>,
    /// The pending entries that touch too much to list it, oldest first.
    unlisted: VecDeque<u64>,
    /// `latest` no longer contains entries up to here.
    applied: u64,
    /// The state after one of the pending entries.
    ahead: Option<Arc<State>>,
}

#[derive(Clone)]
struct ReceivedEntry {
    id: EntryId,
    /// `None`: a blank or a membership. What later entries touch does not depend on it.
    stamped: Option<Arc<Stamped>>,
    body_length: u32,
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
                    // A refusal leads to the next state as well.
                    let _ = self.state.apply(stamp, request, entry.body_length.into());
                }
                None => self.state.skip(index),
            }
        }
    }
}

impl Touches {
    /// The log already contains these entries at the start. A lease begins with everything that the leader has by then,
    /// so they need no examination.
    pub fn after(received: Option<EntryId>) -> Touches {
        Touches { received, ..Touches::default() }
    }

    /// The last entry of which it is known what it touches.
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

    /// Find out what entries touch, as far as the known states allow it. Returns those that touch something.
    pub fn examine(&mut self, published: &Arc<State>) -> Vec<Touched> {
        let (state, mut found) = (self.newest(published).clone(), Vec::new());
        while let Some(entry) = self.unexamined.front().cloned() {
            let index = entry.id.index;
            let request = entry.stamped.as_ref().map(|stamped| &stamped.request);
            let named = request.map(|request| (request, request.command.touched()));
            let sender = named.as_ref().and_then(|(it, objects)| objects.as_ref().map(|_| (it.session, it.sequence)));
            let objects = match named {
                None => Some(Vec::new()),
                Some((_, Some(objects))) => Some(objects),
                Some((request, None)) if state.applied().0 + 1 == index => state.touched_up_to(request, OBJECTS_MAX),
                Some(_) if state.applied().0 < index => break,
                Some(_) => None,
            };
            self.unexamined.pop_front();
            match &objects {
                Some(objects) => self.latest.extend(objects.iter().map(|object| (object.clone(), index))),
                None => self.unlisted.push_back(index),
            }
            self.pending.push_back((entry, objects.clone().unwrap_or_default()));
            if objects.as_ref().is_none_or(|objects| !objects.is_empty()) {
                found.push(Touched { index, objects, request: sender });
            }
        }
        found
    }

    fn newest<'a>(&'a self, published: &'a Arc<State>) -> &'a Arc<State> {
        self.ahead.as_ref().filter(|ahead| ahead.applied() > published.applied()).unwrap_or(published)
    }

    /// Whether an entry waits for the state before it.
    pub fn is_waiting(&self) -> bool {
        !self.unexamined.is_empty()
    }

    /// The next step towards that state. `None`: no entry waits, or only for entries from before the start of this
    /// node.
    pub fn preview(&self, published: &Arc<State>) -> Option<Preview> {
        self.is_waiting().then_some(())?;
        let state = self.newest(published);
        let first = state.applied().0 + 1;
        let following = self.pending.range(self.position(first)?..).zip(first..).take(PREVIEW_ENTRIES_MAX);
        let entries = following.map_while(|((entry, _), index)| (entry.id.index == index).then(|| entry.clone()));
        Some(Preview { state: State::clone(state), entries: entries.collect() })
    }

    /// Use the state of a preview that was applied, unless its entries have been applied or truncated meanwhile. Logs
    /// that have one entry in common have the same entries before it, so the last one decides.
    pub fn advance(&mut self, Preview { state, entries }: Preview) {
        let is_pending = |id: EntryId| self.position(id.index).is_some_and(|at| self.pending[at].0.id == id);
        if entries.last().is_some_and(|last| is_pending(last.id)) {
            self.ahead = Some(Arc::new(state));
        }
    }

    fn position(&self, index: u64) -> Option<usize> {
        self.pending.binary_search_by_key(&index, |(entry, _)| entry.id.index).ok()
    }

    /// Entries up to here are applied, and readers find the new state.
    pub fn apply(&mut self, applied: u64) {
        self.applied = applied;
        self.ahead.take_if(|ahead| ahead.applied().0 <= applied);
        while self.unlisted.pop_front_if(|index| *index <= applied).is_some() {}
        while let Some((entry, objects)) = self.pending.pop_front_if(|(entry, _)| entry.id.index <= applied) {
            for object in objects {
                if self.latest.get(&object) == Some(&entry.id.index) {
                    self.latest.remove(&object);
                }
            }
        }
    }

    /// The log ends with this entry. Later ones were never committed.
    pub fn truncate(&mut self, last: Option<EntryId>) {
        self.received = last;
        self.ahead = None;
        let end = last.map_or(0, |id| id.index);
        self.unexamined.retain(|entry| entry.id.index <= end);
        self.pending.retain(|(entry, _)| entry.id.index <= end);
        self.unlisted.retain(|index| *index <= end);
        self.latest.clear();
        for (entry, objects) in &self.pending {
            self.latest.extend(objects.iter().map(|object| (object.clone(), entry.id.index)));
        }
    }

    /// A snapshot replaces the log up to this entry.
    pub fn replace(&mut self, last: EntryId) {
        if self.received.is_none_or(|received| received.index < last.index) {
            self.received = Some(last);
        }
        self.ahead = None;
        self.unexamined.retain(|entry| entry.id.index > last.index);
        self.apply(last.index);
    }

    /// The last entry that may touch one of these objects, and is missing in a state at `applied`. `Err`: that state is
    /// too old to tell.
    pub fn missing(&self, applied: u64, objects: &[Object]) -> Result<Option<u64>, ()> {
        if applied < self.applied {
            return Err(());
        }
        let unknown = self.unexamined.back().map(|entry| entry.id.index).max(self.unlisted.back().copied());
        let touching = objects.iter().filter_map(|object| self.latest.get(object).copied()).max();
        Ok(unknown.max(touching).filter(|index| *index > applied))
    }
}
