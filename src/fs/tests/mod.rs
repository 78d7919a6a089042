//! Tests of single rules of the state machine. In addition, `anything` applies arbitrary commands, and `bytes` checks
//! extents against plain byte vectors.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::arithmetic_side_effects
)]

mod acl;
mod anything;
mod bytes;
mod clocks;
mod delegations;
mod drafts;
mod endings;
mod events;
mod exactly_once;
mod exchange;
mod formats;
mod fragmentation;
mod listings;
mod nodes;
mod outages;
mod samples;
mod scale;
mod snapshots;
mod subtree;
mod temporary;
mod tokens;
mod transactions;
mod tree;
mod versions;
mod virtuals;

use super::*;
use ::bytes::Bytes;

pub(super) const SECOND: u64 = 1_000_000_000;
const USER: Credentials = Credentials { uid: 1000, gid: 1000 };

/// A state, with what is needed to create the next entry. All invariants are checked after every entry.
#[derive(Clone)]
struct TestFs {
    state: State,
    index: u64,
    /// Cluster time in nanoseconds. Wall time is 1,000,000 seconds ahead of it.
    now: u64,
    /// By how many seconds the leader's wall clock is ahead.
    clock_error: i64,
    session: SessionId,
    sequence: u64,
    who: Credentials,
}

impl TestFs {
    fn with_oldest_format() -> TestFs {
        let mut fs = TestFs {
            state: State::new(),
            index: 0,
            now: 0,
            clock_error: 0,
            session: SessionId(0),
            sequence: 0,
            who: Credentials::default(),
        };
        fs.session = fs.open_session();
        fs
    }

    fn new() -> TestFs {
        let mut fs = TestFs::with_oldest_format();
        fs.propose(Command::Node(NodeCommand::Raise { format: FORMAT })).unwrap();
        fs
    }

    fn open_session(&mut self) -> SessionId {
        match self.propose(Command::OpenSession { label: "test".into() }) {
            Ok(Reply::Session(id)) => id,
            other => panic!("no session: {other:?}"),
        }
    }

    fn stamp(&mut self) -> Stamp {
        self.index += 1;
        self.now += 1000;
        let seconds = (1_000_000 + self.now / SECOND) as i64 + self.clock_error;
        let wall = Timestamp { seconds, nanos: (self.now % SECOND) as u32 };
        Stamp { index: LogIndex(self.index), cluster: ClusterTime(self.now), wall }
    }

    fn apply(&mut self, request: &Request, body_length: u64) -> Outcome {
        let stamp = self.stamp();
        let outcome = self.state.apply(stamp, request, body_length);
        self.state.check().unwrap_or_else(|broken| panic!("{broken} after {request:?}"));
        outcome
    }

    /// Apply a command outside any session, as proposed by a leader.
    fn propose(&mut self, command: Command) -> Outcome {
        self.apply(&request(SessionId(0), 0, 0, self.who, command), 0)
    }

    /// Apply a command of the session's client. All earlier requests are acknowledged.
    fn run(&mut self, command: Command) -> Outcome {
        let (request, length) = self.next_request(command);
        self.apply(&request, length)
    }

    /// As `run`, without the check of all invariants, for tests with thousands of entries.
    fn run_unchecked(&mut self, command: Command) -> Outcome {
        let (request, length) = self.next_request(command);
        let stamp = self.stamp();
        self.state.apply(stamp, &request, length)
    }

    /// The next request of the session, and the length of its body.
    fn next_request(&mut self, command: Command) -> (Request, u64) {
        self.sequence += 1;
        let length = command.body_length();
        (request(self.session, self.sequence, self.sequence, self.who, command), length)
    }

    fn due(&self, now: ClusterTime) -> Vec<Command> {
        self.state.due(now).take(10).collect()
    }

    /// Advance cluster time, and apply all due commands as a leader would.
    fn expire_until(&mut self, now: u64) {
        self.now = self.now.max(now);
        loop {
            let due = self.due(ClusterTime(self.now));
            if due.is_empty() {
                return;
            }
            due.into_iter().for_each(|command| drop(self.propose(command)));
        }
    }

    fn make_in(&mut self, parent: Ino, at: &str, node: NewNode) -> Ino {
        let made = self.run(Command::Make { parent, name: name(at), node, mode: 0o755, umask: 0 });
        attributes(made).ino
    }

    fn file(&mut self, at: &str) -> Ino {
        self.make_in(Ino::ROOT, at, NewNode::File)
    }

    fn directory(&mut self, at: &str) -> Ino {
        self.make_in(Ino::ROOT, at, NewNode::Directory)
    }

    /// Checks that the reply contains the current attributes of the moved inode.
    fn rename(&mut self, from: (Ino, &str), to: (Ino, &str), mode: RenameMode) -> Result<(), Refusal> {
        match self.run(Command::Rename { from: location(from), to: location(to), mode, moved: None, replaced: None })? {
            Reply::Attributes(moved) => assert_eq!(moved, self.stat(moved.ino)),
            other => panic!("a rename was answered with {other:?}"),
        }
        Ok(())
    }

    fn unlink(&mut self, at: &str) -> Outcome {
        self.run(Command::Unlink { parent: Ino::ROOT, name: name(at), expected: None })
    }

    fn write(&mut self, ino: Ino, offset: u64, length: u32) -> Attributes {
        attributes(self.run(Command::Write { ino, offset, length }))
    }

    fn set(&mut self, ino: Ino, changes: AttributeChanges) -> Attributes {
        attributes(self.run(Command::SetAttributes { ino, changes }))
    }

    fn at(&self, path: &str) -> Result<Attributes, Refusal> {
        match self.state.answer(&Query::Resolve { path: Bytes::copy_from_slice(path.as_bytes()) })? {
            Answer::Attributes(attributes) => Ok(attributes),
            other => panic!("{other:?}"),
        }
    }

    fn stat(&self, ino: Ino) -> Attributes {
        self.state.attributes(ino).unwrap()
    }

    fn xattr(&self, ino: Ino, name: &str) -> Result<String, Refusal> {
        match self.state.answer(&Query::Xattr { ino, name: Bytes::copy_from_slice(name.as_bytes()) })? {
            Answer::Bytes(bytes) => Ok(String::from_utf8(bytes.to_vec()).unwrap()),
            other => panic!("{other:?}"),
        }
    }

    fn names(&self, ino: Ino) -> Vec<(String, u64)> {
        match self.state.answer(&Query::ReadDirectory { ino, after: 0, limit: 1000 }).unwrap() {
            Answer::Directory { entries, .. } => entries.iter().map(|e| (e.name.to_string(), e.cookie)).collect(),
            other => panic!("{other:?}"),
        }
    }
}

fn request(
    session: SessionId,
    sequence: u64,
    first_outstanding: u64,
    credentials: Credentials,
    command: Command,
) -> Request {
    let (sequence, first_outstanding) = (Sequence(sequence), Sequence(first_outstanding));
    Request { session, sequence, first_outstanding, credentials, command }
}

fn name(text: &str) -> Name {
    Name::new(text.as_bytes()).unwrap()
}

fn location((parent, at): (Ino, &str)) -> Location {
    Location { parent, name: name(at) }
}

fn attributes(outcome: Outcome) -> Attributes {
    match outcome {
        Ok(Reply::Attributes(attributes)) => attributes,
        other => panic!("{other:?}"),
    }
}

/// Everything that a refusal must leave unchanged: all but times, applied index and sessions.
fn tree(state: &State) -> impl PartialEq + std::fmt::Debug + use<> {
    let digests = [
        state.inodes.digest(),
        state.dentries.digest(),
        state.extents.digest(),
        state.xattrs.digest(),
        state.orphans.digest(),
        state.holds.digest(),
        state.quotas.digest(),
    ];
    (digests, crate::state::hash::hash_of(&state.snapshots.digest()), state.locks.hash(), state.next_ino)
}
