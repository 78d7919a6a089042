//! The history: what clients did and saw. The black-box invariants know nothing else.
//!
//! Times are milliseconds of the simulation's clock. A machine executes a whole tick at once, so a call counts from the
//! start of its first tick to the end of its last one. Two calls are ordered only if they certainly were.

use crate::linearizability::Call;
use crate::linearizability::register;
use crate::network::TICK_MS;
use crate::os;
use crate::trace::Trace;
use keelfs_fs::{Ino, LockOwner, LockRange, LogIndex, SessionId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The register that the watchers read.
pub const WATCHED: u64 = 0;

/// All calls of one kind, each with the number of its object.
pub struct Calls<I, O> {
    calls: Vec<(u64, Option<Call<I, O>>)>,
}

impl<I, O> Default for Calls<I, O> {
    fn default() -> Calls<I, O> {
        Calls { calls: Vec::new() }
    }
}

/// A call that has begun.
#[derive(Clone, Copy, Debug)]
pub struct Begun(usize);

impl<I: Clone, O: Clone> Calls<I, O> {
    pub fn begin(&mut self, object: u64, client: u64, input: I) -> Begun {
        let call = Call { client, begin: os::now_ms(), input, end: None };
        self.calls.push((object, Some(call)));
        Begun(self.calls.len() - 1)
    }

    pub fn end(&mut self, begun: Begun, output: O) {
        if let Some((_, Some(call))) = self.calls.get_mut(begun.0) {
            call.end = Some((os::now_ms() + TICK_MS, output));
        }
    }

    /// The call certainly had no effect.
    pub fn void(&mut self, begun: Begun) {
        if let Some((_, call)) = self.calls.get_mut(begun.0) {
            *call = None;
        }
    }

    pub fn by_object(&self) -> BTreeMap<u64, Vec<Call<I, O>>> {
        let mut objects: BTreeMap<u64, Vec<Call<I, O>>> = BTreeMap::new();
        for (object, call) in &self.calls {
            if let Some(call) = call {
                objects.entry(*object).or_default().push(call.clone());
            }
        }
        objects
    }

    pub fn len(&self) -> usize {
        self.calls.len()
    }

    pub fn answered(&self) -> u64 {
        self.calls.iter().filter(|(_, call)| call.as_ref().is_some_and(|call| call.end.is_some())).count() as u64
    }
}

/// How many responses clients got, by kind of operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Answered {
    pub registers: u64,
    pub names: u64,
    pub appends: u64,
    pub append_reads: u64,
    pub walks: u64,
    pub renewals: u64,
    pub expiries: u64,
    pub held_locks: u64,
    pub transactions: u64,
    pub events: u64,
}

impl Answered {
    pub fn since(self, before: Answered) -> Answered {
        Answered {
            registers: self.registers - before.registers,
            names: self.names - before.names,
            appends: self.appends - before.appends,
            append_reads: self.append_reads - before.append_reads,
            walks: self.walks - before.walks,
            renewals: self.renewals - before.renewals,
            expiries: self.expiries - before.expiries,
            held_locks: self.held_locks - before.held_locks,
            transactions: self.transactions - before.transactions,
            events: self.events - before.events,
        }
    }

    pub fn by_kind(self) -> BTreeMap<String, u64> {
        let kinds = [
            ("registers", self.registers),
            ("names", self.names),
            ("appends", self.appends),
            ("reads of appends", self.append_reads),
            ("directory listings", self.walks),
            ("renewals", self.renewals),
            ("expiries", self.expiries),
            ("locks", self.held_locks),
            ("transactions", self.transactions),
            ("events", self.events),
        ];
        kinds.map(|(kind, count)| (kind.to_owned(), count)).into()
    }

    pub fn sum(self) -> u64 {
        // An event is no response to a client that has changed something.
        self.by_kind().values().sum::<u64>() - self.events
    }
}

/// An acknowledged change: the index of its entry, and a checksum of its body.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledged {
    pub client: u64,
    pub index: u64,
    pub body_sum: u32,
}

/// A lock, and the time during which it was certainly held.
#[derive(Clone, Copy, Debug)]
pub struct HeldLock {
    pub file: u64,
    pub owner: LockOwner,
    pub range: LockRange,
    pub exclusive: bool,
    pub generation: u64,
    /// It was not granted before this time.
    pub asked_ms: u64,
    /// It was granted at this time or before.
    pub from_ms: u64,
    /// It was neither released nor lost with its session before this time.
    pub until_ms: u64,
}

/// What a watcher of the root has got for the entries in `after + 1..=through`.
pub struct Watch {
    pub after: u64,
    pub through: u64,
    pub events: Vec<keelfs_client::Event>,
}

/// A file that must expire between two times.
#[derive(Clone, Debug)]
pub struct ShortLived {
    pub name: String,
    /// The index of the entry that created it.
    pub made: LogIndex,
    pub earliest_ms: u64,
    pub latest_ms: u64,
}

/// An operation on a name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum NameInput {
    Make,
    Look,
    /// Only if the name belongs to this inode.
    Unlink(u64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameOutput {
    Inode(u64),
    Absent,
    Taken,
    Removed,
    Raced,
}

#[derive(Default)]
pub struct Records {
    pub registers: Calls<register::Input, register::Output>,
    /// The newest version of the watched register that any client has seen.
    pub newest_watched: u64,
    pub names: Calls<NameInput, NameOutput>,
    /// Numbers appended to one file, and the contents that its readers saw.
    pub appends: Calls<u64, ()>,
    pub append_reads: Calls<(), Vec<u64>>,
    pub acknowledged: Vec<Acknowledged>,
    /// When each expiring file may expire at the earliest, by name.
    pub expiring: BTreeMap<String, u64>,
    /// Files that are created to expire while no node runs, and not used again.
    pub short_lived: Vec<ShortLived>,
    /// Whether this run creates such files.
    pub wants_short_lived: bool,
    /// Whether this run has folders for temporary files.
    pub has_temporaries: bool,
    /// The files that were left in such a folder, and must expire.
    pub temporary: Vec<Ino>,
    /// The latest session of each lock client, by its number.
    pub sessions: BTreeMap<u64, SessionId>,
    pub expiries_seen: u64,
    pub renewals: u64,
    pub walks: u64,
    /// Whether this run uses locks.
    pub locks: bool,
    pub held_locks: Vec<HeldLock>,
    /// Whether this run has the programs of `coordinators`.
    pub coordinates: bool,
    /// The same for `borrowers`.
    pub writes_behind: bool,
    pub journals: Vec<crate::borrowers::Journal>,
    pub watches: Vec<Watch>,
    pub transactions: u64,
    /// How often the session of a lock holder ended.
    pub sessions_lost: u64,
    /// What clients saw and must not see.
    pub violations: Vec<String>,
    /// Clients that are running, and those that have finished their last operations.
    pub clients: BTreeSet<u64>,
    pub finished: BTreeSet<u64>,
    pub ending: bool,
}

#[derive(Clone, Default)]
pub struct History {
    records: Arc<Mutex<Records>>,
    pub trace: Trace,
}

impl History {
    pub fn new(trace: Trace) -> History {
        History { records: Arc::default(), trace }
    }

    pub fn with<T>(&self, look: impl FnOnce(&mut Records) -> T) -> T {
        look(&mut self.records.lock())
    }

    /// A client has read or written this version of a register.
    pub fn saw(&self, register: u64, version: u64) {
        if register == WATCHED {
            self.with(|records| records.newest_watched = records.newest_watched.max(version));
        }
    }

    pub fn operations(&self) -> u64 {
        self.with(|records| {
            let Records { registers, names, appends, append_reads, .. } = records;
            let others = (records.expiries_seen + records.renewals + records.walks + records.transactions) as usize
                + records.held_locks.len();
            (registers.len() + names.len() + appends.len() + append_reads.len() + others) as u64
        })
    }

    pub fn answered(&self) -> Answered {
        self.with(|records| Answered {
            registers: records.registers.answered(),
            names: records.names.answered(),
            appends: records.appends.answered(),
            append_reads: records.append_reads.answered(),
            walks: records.walks,
            renewals: records.renewals,
            expiries: records.expiries_seen,
            held_locks: records.held_locks.len() as u64,
            transactions: records.transactions,
            events: records.watches.iter().map(|watch| watch.events.len() as u64).sum(),
        })
    }
}
