//! Programs that use the library keep compiling: these names have been released. Never remove one from here.

#![allow(unused_imports)]

use keelfs::fs::{
    AclKind, AllocateMode, Answer, AttributeChanges, Attributes, BadName, Broken, CAPABILITIES, ClusterTime, Command,
    Content, Credentials, DirectoryEntry, Expected, ExpiryChange, FileKind, Importer, Ino, Item, LockHolder, LockMode,
    LockOwner, LockRange, LockStanding, LogIndex, Name, NewNode, NodeCommand, NodeHolds, NodeStart, Outcome, Piece,
    Place, Query, Refusal, RenameMode, Reply, Request, Sequence, SessionId, Stamp, State, TimeChange, Timestamp, Unfit,
    Usage, XattrMode, words,
};
use keelfs::net::{
    Caller, Dialer, Expulsion, Handler, Identity, Judge, Link, Listener, Message, NetError, NodeId, PROTOCOL, Purpose,
    Start, Wire, dial_through, keys,
};
use keelfs::raft::{Becomes, CHANGE_IN_PROGRESS, Remains, remains};
use keelfs::volume::{
    Capacity, Client, Failure, Freshness, Head, KIND_FIRST, NoAddress, NodeStatus, Server, Volume, sessionless,
};
use keelfs::{fs::Room, log::Room as FreeSpace, log::simulated::SimulatedDisk, log::untouched::ReadOnlyDisk};
use keelfs::{fuse::kernel, fuse::table, node::upkeep, pauses, repeated, seeded::Bug, seeded::planted, timings};
use std::future::{Future, ready};

/// Whoever implements a trait depends on the names of its methods.
struct Doorkeeper;

impl Judge for Doorkeeper {
    fn admit(&self, _: NodeId, _: &Start) -> Result<(), Expulsion> {
        Ok(())
    }

    fn expelled(&self, _: Expulsion) {}
}

impl Handler for Doorkeeper {
    fn handle(&self, _: &Caller, message: Message) -> impl Future<Output = Message> + Send + 'static {
        ready(message)
    }

    fn answer_bytes(&self, _: &Message) -> usize {
        0
    }

    fn expelled(&self, _: Expulsion) {}

    fn admit(&self, _: NodeId, _: &Start) -> Result<(), Expulsion> {
        Err(Expulsion { removed: true, why: String::new() })
    }
}

#[test]
fn a_node_is_judged_and_a_request_is_made_without_a_session() {
    let start = NodeStart { instance: 1, incarnation: 1, run: 1, log_end: LogIndex(0) };
    assert_eq!(State::default().fit(0, &start), Err(Unfit::Removed { node: 0 }));
    assert_eq!(sessionless(Command::Tick).session, SessionId(0));
    assert_eq!(Judge::admit(&Doorkeeper, 1, &Start::default()), Ok(()));
    let _ = (Volume::keep_answers, Volume::hold_answers, keelfs::log::Log::room, keelfs::monitor::health::Watch::look);
    assert!(Purpose::Pulse < Purpose::Append);
}
