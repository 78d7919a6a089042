//! The calls that change a log: appends, votes, truncations, purges and imports.
//!
//! A change is visible at once, and reaches the disk in the order of the calls. A *truncation* removes entries from the
//! end of the Raft log, with their bodies. A *purge* removes entries that a Raft snapshot covers from its beginning,
//! but keeps their bodies, because files may still use them.

use bytes::Bytes;

use super::entry::{Body, Entry, EntryId};
use super::error::StorageError;
use super::memory::queue::{Done, Job, Memory};
use super::{Log, VOTE_BYTES_MAX};

impl Log {
    /// Queue entries that continue the log. The writer thread calls `done`, in order, when they are durable. If the
    /// first index exists already, the log is truncated before it.
    pub fn append(&self, entries: Vec<Entry>, done: Done) {
        self.shared.submit(done, |memory| {
            self.check_entries(memory, &entries)?;
            if let Some(first) = entries.first().filter(|first| first.id.index < memory.index.next()) {
                memory.truncate(first.id.index);
            }
            for entry in entries {
                memory.append(entry);
            }
            Ok(())
        });
    }

    fn check_entries(&self, memory: &Memory, entries: &[Entry]) -> Result<(), StorageError> {
        let Some(first) = entries.first() else { return Ok(()) };
        let next = memory.index.next();
        let continues_log = (memory.index.first()..=next).contains(&first.id.index);
        for (entry, index) in entries.iter().zip(first.id.index..) {
            if !continues_log || entry.id.index != index {
                return Err(self.shared.invalid_call(format!("entry {}, but {next} is next", entry.id.index)));
            }
            match &entry.body {
                Body::Bytes(body) => self.shared.check_size("an entry", entry.command.len(), body.len())?,
                Body::Absent(0) => self.shared.check_size("an entry", entry.command.len(), 0)?,
                Body::Absent(_) => return Err(self.shared.invalid_call(format!("entry {index} has no body"))),
            }
        }
        Ok(())
    }

    /// Record a vote of at most 1 KiB. `done` is called when it is durable.
    pub fn save_vote(&self, vote: Bytes, done: Done) {
        self.shared.submit(done, |memory| {
            if vote.len() > VOTE_BYTES_MAX {
                let why = format!("a vote of {} bytes, at most {VOTE_BYTES_MAX} are allowed", vote.len());
                return Err(self.shared.invalid_call(why));
            }
            memory.vote = Some(vote.clone());
            memory.push(Job::Vote(vote));
            Ok(())
        });
    }

    /// Record how far the log is known to be committed. Becomes durable with a later sync.
    pub fn save_committed(&self, committed: Option<EntryId>) {
        let mut memory = self.shared.memory.lock();
        memory.set_committed(committed);
        // A writer that is not idle reads the value by itself. A needless wake-up for each entry would take time from
        // other work.
        if memory.is_writer_idle {
            self.shared.wake();
        }
    }

    /// Remove all entries after `last`, or all if it is `None`.
    pub fn truncate_after(&self, last: Option<EntryId>, done: Done) {
        self.shared.submit(done, |memory| {
            keep_only_up_to(memory, last);
            Ok(())
        });
    }

    /// Remove the entries up to and including `upto` from the Raft log. `upto` may be after the last entry, when a
    /// snapshot was installed: then the log is empty and continues after `upto`.
    ///
    /// A snapshot from another node may contradict this log. For example:
    ///
    /// 1. This log ends with entry 42, and knows that 41 is committed.
    /// 2. A new leader commits another entry 42, and later sends a snapshot up to entry 50.
    /// 3. A plain purge up to 50 would keep this log's body 42, and files would read it in place of the committed body.
    ///
    /// So if the log does not hold the entry `upto`, all entries that are not known to be committed are truncated
    /// first.
    pub fn purge(&self, upto: EntryId, done: Done) {
        self.shared.submit(done, |memory| {
            if memory.index.purged.is_some_and(|purged| purged.index >= upto.index) {
                return Ok(());
            }

            // `upto` can precede the first entry only after `begin_at`. Such a purge contradicts no entry of the log.
            let lacks_upto = upto.index >= memory.index.first() && memory.index.id(upto.index) != Some(upto);
            if lacks_upto {
                // An entry that is not durable yet is removed too, even if Raft has reported it as committed.
                let last_certain = memory.durable_committed();
                keep_only_up_to(memory, last_certain);
            }

            memory.index.purge(upto);
            // A snapshot covers the purged entries, so they count as durable.
            memory.durable_next = memory.durable_next.max(upto.index + 1);
            memory.push(Job::Purge { upto });
            Ok(())
        });
    }

    /// Let an empty log begin at this index. Only the storage tests of openraft write such logs.
    #[doc(hidden)]
    pub fn begin_at(&self, index: u64) {
        let mut memory = self.shared.memory.lock();
        memory.index.begin_at(index);
        memory.durable_next = index;
    }

    /// Store a body from a peer. Either this node lacks the body of an entry that is purged or soon will be, or its own
    /// copy is damaged.
    pub fn import_body(&self, index: u64, body: Bytes, done: Done) {
        self.shared.submit(done, |memory| {
            self.shared.check_size("a body", 0, body.len())?;
            // An empty body counts as no body.
            if !body.is_empty() {
                memory.import(index, body);
            }
            Ok(())
        });
    }

    /// Run `change` on the log in memory, and block until everything that is queued by then is durable.
    pub(crate) fn submit_and_wait(&self, change: impl FnOnce(&mut Memory)) -> Result<(), StorageError> {
        let (send, receive) = std::sync::mpsc::channel();
        let done: Done = Box::new(move |result| drop(send.send(result)));
        self.shared.submit(done, |memory| {
            change(memory);
            Ok(())
        });

        // If the writer has no thread of its own, the wait below would never end.
        while self.pump() {}
        match receive.recv() {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(error.duplicate()),
            Err(_) => Err(self.shared.invalid_call("the log is closed".into())),
        }
    }
}

fn keep_only_up_to(memory: &mut Memory, last: Option<EntryId>) {
    let first_removed = last.map_or(0, |last| last.index + 1).max(memory.index.first());
    if first_removed < memory.index.next() {
        memory.truncate(first_removed);
    }
}
