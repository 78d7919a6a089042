//! Commands: every change that can be made to the state, as plain data.
//!
//! A command that removes or replaces a name can name the inode that its proposer saw there. If the name refers to
//! another inode when the command is applied, the command is refused with
//! [`Refusal::Raced`](crate::Refusal::Raced). The data bytes of a command (its *body*) are stored beside it; the
//! command holds only their length.

use super::activity::MountProfile;
use super::arguments::{
    AclKind, AllocateMode, AttributeChanges, Expected, ExpiryChange, LockMode, LockOwner, LockRange, NewNode, Quota,
    RenameMode, XattrMode,
};
use super::delegation::{Blocked, Grant};
use super::node::NodeCommand;
use super::outage::HitProgram;
use super::restore::RestoreStep;
use super::rewrite::Rewrite;
use super::snapshot::SnapshotCommand;
use super::transaction::Transaction;
use super::types::{ClusterTime, Credentials, Ino, Location, LogIndex, Name, Sequence, SessionId, Timestamp};
use bytes::Bytes;
use keelfs_base::codec;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

/// A command and what is needed to execute it exactly once (Ongaro's thesis, section 6.3).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// `SessionId(0)` for [`Command::OpenSession`] and for the commands of nodes: [`Command::Expire`],
    /// [`Command::EndSession`], [`Command::Tick`], [`Command::Node`]. All others need a session.
    pub session: SessionId,
    pub sequence: Sequence,
    /// The client has a reply to every request with a lower sequence number, or has abandoned the request. The state
    /// machine deletes the replies to those requests, and no longer executes them.
    pub first_outstanding: Sequence,
    pub credentials: Credentials,
    pub command: Command,
}

impl Request {
    /// A request outside any session.
    pub fn sessionless(command: Command) -> Request {
        Request {
            session: SessionId(0),
            sequence: Sequence(0),
            first_outstanding: Sequence(0),
            credentials: Credentials::default(),
            command,
        }
    }
}

/// A change of the state. Commands are encoded by their position, so the groups at the end follow the formats that have
/// added them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    // --- sessions and time
    /// Open a session. `label` is shown to users; it names the client's node and process.
    OpenSession {
        label: String,
    },
    /// Keep the session alive, and release the orphans in `closed`: the session does not have them open.
    KeepAlive {
        closed: Vec<Ino>,
    },
    /// End the session of this request. Its locks, orphans and ephemeral files are deleted.
    CloseSession,
    /// Proposed by the leader: end a session whose last request is older than the time to live. Has no effect if the
    /// session was active after `last_seen`.
    EndSession {
        session: SessionId,
        last_seen: ClusterTime,
    },
    /// Proposed by the leader: remove all names of an inode whose deadline has passed. Has no effect if the deadline
    /// was changed.
    Expire {
        ino: Ino,
        deadline: ClusterTime,
    },
    /// Proposed by the leader: advance cluster time.
    Tick,

    // --- names
    /// Create an inode at a free name. The umask applies only if the directory has no default access control list.
    Make {
        parent: Ino,
        name: Name,
        node: NewNode,
        mode: u32,
        umask: u32,
    },
    /// Give the inode a further name.
    Link {
        ino: Ino,
        parent: Ino,
        name: Name,
    },
    /// Remove a name of a file. `expected` is the inode that the proposer saw at the name; `None` skips the comparison.
    Unlink {
        parent: Ino,
        name: Name,
        expected: Option<Ino>,
    },
    /// Remove an empty directory. `expected` is as in `Unlink`.
    RemoveDirectory {
        parent: Ino,
        name: Name,
        expected: Option<Ino>,
    },
    Rename {
        from: Location,
        to: Location,
        mode: RenameMode,
        /// The inode that the proposer saw at `from`. `None` skips the comparison.
        moved: Option<Ino>,
        /// What the proposer saw at `to`: an inode, or `Some(None)` for a free name. `None` skips the comparison.
        replaced: Option<Option<Ino>>,
    },

    // --- contents
    /// Write the body at `offset`.
    Write {
        ino: Ino,
        offset: u64,
        length: u32,
    },
    /// Write the body at the end of the file, as of when the command is applied.
    Append {
        ino: Ino,
        length: u32,
    },
    /// Replace the whole content by the body if the file has the expected version.
    Replace {
        ino: Ino,
        expected: LogIndex,
        expiry: ExpiryChange,
        length: u32,
    },
    /// Create a file or replace its whole content, by name. Used by `write` and `cas` of the CLI and by the cs733
    /// protocol. No umask applies.
    Put {
        parent: Ino,
        name: Name,
        expected: Expected,
        expiry: ExpiryChange,
        mode: u32,
        length: u32,
    },
    /// `fallocate(2)`.
    Allocate {
        ino: Ino,
        mode: AllocateMode,
        offset: u64,
        length: u64,
    },
    /// `copy_file_range(2)`: the target shares the extents of the source, no data is copied. The source may be in a
    /// snapshot.
    CopyRange {
        from: Ino,
        from_offset: u64,
        to: Ino,
        to_offset: u64,
        length: u64,
    },

    // --- attributes
    SetAttributes {
        ino: Ino,
        changes: AttributeChanges,
    },
    SetXattr {
        ino: Ino,
        name: Bytes,
        value: Bytes,
        mode: XattrMode,
    },
    RemoveXattr {
        ino: Ino,
        name: Bytes,
    },
    /// Set an access control list, in the kernel's format; `None` removes it. An access list also sets the mode, and
    /// clears the setgid bit unless `keep_setgid` is set.
    SetAcl {
        ino: Ino,
        kind: AclKind,
        acl: Option<Bytes>,
        keep_setgid: bool,
    },
    /// `user.keelfs.replace-if`; `None` clears it.
    SetReplaceIf {
        ino: Ino,
        version: Option<LogIndex>,
    },
    /// `user.keelfs.ttl` and `user.keelfs.expires`.
    SetExpiry {
        ino: Ino,
        expiry: ExpiryChange,
    },
    /// `user.keelfs.default-ttl`, in nanoseconds; `None` clears it.
    SetDefaultTtl {
        ino: Ino,
        ttl_ns: Option<u64>,
    },
    /// `user.keelfs.ephemeral`: the inode is removed when the session of this request ends; `false` clears it.
    SetEphemeral {
        ino: Ino,
        ephemeral: bool,
    },

    // --- locks
    /// Acquire, convert or (with `LockMode::Unlock`) release a lock on a range. If `wait` is set and another lock
    /// conflicts, the request is queued: the reply is `Waiting`, and
    /// [`Query::LockStanding`](crate::Query::LockStanding) shows the grant.
    Lock {
        ino: Ino,
        owner: LockOwner,
        range: LockRange,
        mode: LockMode,
        pid: u32,
        wait: bool,
    },
    /// Cancel a queued request. Returns `Locked` if it was granted before.
    CancelLock {
        ino: Ino,
        owner: LockOwner,
        range: LockRange,
    },
    /// Release all locks that this owner of the session holds on the inode.
    ReleaseOwner {
        ino: Ino,
        owner: LockOwner,
    },

    // --- nodes
    /// Only outside sessions, and never from a client.
    Node(NodeCommand),

    // --- since format 3
    /// Create a regular file without a name, for `O_TMPFILE`. It is deleted with the session of this request or when
    /// the session closes it, unless it was given a name. The umask applies as with `Make`.
    MakeNameless {
        parent: Ino,
        mode: u32,
        umask: u32,
    },
    /// As `Link`, but the inode may be without a name. The proposer checks whether it may get one.
    LinkNameless {
        ino: Ino,
        parent: Ino,
        name: Name,
    },

    // --- since format 5
    /// `user.keelfs.quota`: limit what is below a directory. Only for root. A quota without limits removes it.
    SetQuota {
        ino: Ino,
        quota: Quota,
    },
    /// Exchange the entries and the attributes of `directory` with those of its subdirectory `inner`, which is at
    /// `name` and keeps that name. In this way a new tree can replace the tree of the root, which cannot be renamed,
    /// and `directory` stays the same inode for everybody who uses it.
    ExchangeEntries {
        directory: Ino,
        name: Name,
        inner: Ino,
    },

    // --- since format 6
    /// As `Write`, but bytes beyond the end of the file are left out. Mounts write the pages of a mapping in this way,
    /// because such a page must not undo a truncation.
    Overwrite {
        ino: Ino,
        offset: u64,
        length: u32,
    },
    /// One step of a restore. Only for root.
    Restore(RestoreStep),

    // --- since format 7
    /// Set how long the session of this request may be idle, in nanoseconds.
    SetLifetime {
        ns: u64,
    },
    /// Programs have closed these files after changing them. The command only produces events.
    Closed {
        inodes: Vec<Ino>,
    },
    /// Keep the body for a transaction of this session, as a *piece*: a file without a name.
    Stage {
        length: u32,
    },
    /// Execute several steps together, or none. The reply is `Committed` or `Aborted`. The transaction is refused as
    /// `Raced` if the versions of its pieces are too old.
    Transaction(Box<Transaction>),

    // --- since format 8
    /// As `Put`, with the content of the file `source` in the same directory, which is removed.
    PutFile {
        parent: Ino,
        source: (Name, Ino),
        name: Name,
        expected: Expected,
        expiry: ExpiryChange,
        mode: u32,
    },
    /// Changes nothing. The leader proposes no later command that was sent before this one.
    Barrier,

    // --- since format 9
    /// An entry of the queue of a client that writes behind. [`Queued::number`] ensures that the entries are executed
    /// once, and in order.
    Queued(Queued),
    /// Proposed by a node for a query that waits: ask the holder of this delegation to return it.
    Recall(Blocked),

    // --- since format 10
    Snapshot(SnapshotCommand),

    // --- since format 11
    /// A client tells how many changes it had queued when its earlier session lost a delegation.
    ReportLoss {
        session: SessionId,
        changes: u32,
    },

    // --- since format 12
    /// Proposed by the leader: defragment a part of a file. Nothing changes that a client can see.
    Rewrite(Rewrite),

    // --- since format 13
    /// Mark the session of this request as that of a mount. Such a session may outlive its lifetime while no other
    /// client needs what the session holds.
    RegisterMount(MountProfile),
    /// A mount reports all programs that it fences now, and the programs that it has restarted since its last report.
    ReportPrograms {
        fenced: Vec<HitProgram>,
        restarted: Vec<HitProgram>,
    },

    // --- since format 15
    /// `user.keelfs.default-ttl` in the form `1h inside`: the directory becomes a folder for temporary files.
    SetInsideTtl {
        ino: Ino,
        ttl_ns: u64,
    },
    /// As `Replace`, with the content of these [pieces](Command::Stage).
    ReplaceStaged {
        ino: Ino,
        expected: LogIndex,
        expiry: ExpiryChange,
        pieces: Vec<Ino>,
    },
    /// As `SetExpiry`, but the inode may be without a name. The proposer checks that it has never had one.
    SetNamelessExpiry {
        ino: Ino,
        expiry: ExpiryChange,
    },

    // --- since format 16
    /// As `SetInsideTtl`, in the form `1h unchanged`: each change of a temporary file renews its deadline.
    SetUnchangedTtl {
        ino: Ino,
        ttl_ns: u64,
    },
}

/// One entry of the queue of a client that writes behind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queued {
    /// The position in the queue. The numbers of a session are consecutive.
    pub number: u64,
    pub step: QueuedStep,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueuedStep {
    /// Begin a delegation, or add inodes to it.
    Grant(Grant),
    /// Execute these changes. The body of the entry contains their bodies, one after the other. At most one file gets a
    /// new version (invariant I18 of [`State`](crate::State)).
    Changes(Vec<Change>),
    /// End the delegation.
    Return,
}

/// A command that has succeeded in the client's [`Shadow`](crate::Shadow).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub credentials: Credentials,
    /// The wall time that the shadow has given to the changed inodes.
    pub time: Timestamp,
    /// The inode that the command creates, if any.
    pub made: Option<Ino>,
    #[serde(serialize_with = "encode_nested", deserialize_with = "decode_nested")]
    pub command: Command,
}

/// Encode the command of a [`Change`] as a byte string, so that [`decode_nested`] can inspect it before decoding it.
fn encode_nested<S: Serializer>(command: &Command, serializer: S) -> Result<S::Ok, S::Error> {
    let encoded = codec::encode("change", command).map_err(ser::Error::custom)?;
    serializer.serialize_bytes(&encoded)
}

/// Decode the command of a [`Change`]. Deeply nested `Queued` commands would overflow the stack of the decoder. So all
/// variants after `Barrier` are refused before they are decoded; `Queued` is the first of them.
fn decode_nested<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Command, D::Error> {
    let encoded = Bytes::deserialize(deserializer)?;
    let last_allowed = codec::encode("change", &Command::Barrier).map_err(de::Error::custom)?;
    // The first byte of an encoded command is the position of its variant.
    if encoded.first() > last_allowed.first() {
        return Err(de::Error::custom("this command cannot be queued"));
    }
    codec::decode("change", &encoded).map_err(de::Error::custom)
}
