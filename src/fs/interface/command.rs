//! Commands: every change that can be made to the state, as plain data.
//!
//! The file data of a command, its *body*, is stored beside it in the log entry; the command holds only its length.
//!
//! A command that removes or replaces a name can name the inode that its proposer saw there, and is refused with
//! [`Refusal::Raced`](crate::Refusal::Raced) if it finds another one. `None` skips the comparison.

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
    /// `SessionId(0)` for [`Command::OpenSession`], and for the commands that nodes propose.
    pub session: SessionId,
    /// A retry has the same number, and gets the stored reply.
    pub sequence: Sequence,
    /// The lowest sequence number for which the client still awaits a reply. The state machine deletes the replies to
    /// earlier requests, and no longer executes those requests.
    pub first_outstanding: Sequence,
    pub credentials: Credentials,
    pub command: Command,
}

impl Request {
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

/// A change of the state. New variants must be added at the end.
///
/// A name such as `user.keelfs.ttl` in a comment is the virtual attribute by which programs request the command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    // --- sessions and time
    /// `label` is shown to users; it names the client's node and process.
    OpenSession {
        label: String,
    },
    /// `closed` lists orphans that no program of the session has open.
    KeepAlive {
        closed: Vec<Ino>,
    },
    CloseSession,
    /// Proposed by the leader: end a session that has been silent for longer than its lifetime. Has no effect if the
    /// session has been active since `last_seen`.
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
    Link {
        ino: Ino,
        parent: Ino,
        name: Name,
    },
    Unlink {
        parent: Ino,
        name: Name,
        expected: Option<Ino>,
    },
    RemoveDirectory {
        parent: Ino,
        name: Name,
        expected: Option<Ino>,
    },
    Rename {
        from: Location,
        to: Location,
        mode: RenameMode,
        /// The inode that the proposer saw at `from`.
        moved: Option<Ino>,
        /// What the proposer saw at `to`. `Some(None)`: the name was free.
        replaced: Option<Option<Ino>>,
    },

    // --- contents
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
    /// snapshot. From format 18 on, a copy with the length `u64::MAX` replies `Done` if it has copied all the rest.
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
    /// Set an access control list, in the kernel's format; `None` removes it. A list of the kind `Access` also sets the
    /// inode's mode, and clears the setgid bit unless `keep_setgid` is set.
    SetAcl {
        ino: Ino,
        kind: AclKind,
        acl: Option<Bytes>,
        keep_setgid: bool,
    },
    /// `user.keelfs.replace-if`: the next rename of this file succeeds only if the file that it replaces has this
    /// version. `None` removes the condition.
    SetReplaceIf {
        ino: Ino,
        version: Option<LogIndex>,
    },
    /// `user.keelfs.ttl` and `user.keelfs.expires`.
    SetExpiry {
        ino: Ino,
        expiry: ExpiryChange,
    },
    /// `user.keelfs.default-ttl`: new files in this directory expire after `ttl_ns`. `None` clears that.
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
    /// Acquire, convert or release a lock. If `wait` is set and another lock conflicts, the request is queued, and the
    /// reply is `Waiting`.
    Lock {
        ino: Ino,
        owner: LockOwner,
        range: LockRange,
        mode: LockMode,
        pid: u32,
        wait: bool,
    },
    /// Cancel a queued request for a lock. If the lock has been granted meanwhile, the reply is `Locked`.
    CancelLock {
        ino: Ino,
        owner: LockOwner,
        range: LockRange,
    },
    ReleaseOwner {
        ino: Ino,
        owner: LockOwner,
    },

    // --- nodes
    /// Only nodes send this command, without a session.
    Node(NodeCommand),

    // --- since format 3
    /// Create a regular file without a name, for `O_TMPFILE`. The file inherits from `parent` as with `Make`.
    MakeNameless {
        parent: Ino,
        mode: u32,
        umask: u32,
    },
    /// As `Link`, but the inode may be without a name. The proposer must check that it is a file from `MakeNameless`,
    /// because the state machine also accepts a deleted file.
    LinkNameless {
        ino: Ino,
        parent: Ino,
        name: Name,
    },

    // --- since format 5
    /// `user.keelfs.quota`. Only for root. A quota without limits removes it.
    SetQuota {
        ino: Ino,
        quota: Quota,
    },
    /// Exchange the entries and the attributes of `directory` with those of its subdirectory `inner`. Only the entry
    /// `name` for `inner` itself stays in `directory`.
    ExchangeEntries {
        directory: Ino,
        name: Name,
        inner: Ino,
    },

    // --- since format 6
    /// As `Write`, but bytes beyond the end of the file are left out. Mounts use this for the pages of a memory
    /// mapping: if the file was truncated meanwhile, writing such a page back must not extend the file again.
    Overwrite {
        ino: Ino,
        offset: u64,
        length: u32,
    },
    /// Only for root.
    Restore(RestoreStep),

    // --- since format 7
    /// Set how long the session of this request may be idle.
    SetLifetime {
        ns: u64,
    },
    /// Tell watchers that programs have closed these files after changing them.
    Closed {
        inodes: Vec<Ino>,
    },
    /// Store the body as a piece, for a later command of this session.
    Stage {
        length: u32,
    },
    /// The reply is `Committed` or `Aborted`. The transaction may also be refused as `Raced`; see
    /// [`Transaction::spares`].
    Transaction(Box<Transaction>),

    // --- since format 8
    /// As `Put`, but the new content comes from another file in `parent` instead of a body. `source` has the name and
    /// the inode of that other file, which is removed.
    PutFile {
        parent: Ino,
        source: (Name, Ino),
        name: Name,
        expected: Expected,
        expiry: ExpiryChange,
        mode: u32,
    },
    /// Make the leader refuse all commands that clients had sent before this one. The state does not change.
    ///
    /// A program that ran under a lock may have given up on a write that is still on its way. The client sends this
    /// command before it releases the lock, so that the write does not take effect under the next holder.
    Barrier,

    // --- since format 9
    Queued(Queued),
    /// A node proposes this when a query needs a delegated inode.
    Recall(Blocked),

    // --- since format 10
    Snapshot(SnapshotCommand),

    // --- since format 11
    /// Report how many queued changes were lost when an earlier session of this client ended.
    ReportLoss {
        session: SessionId,
        changes: u32,
    },

    // --- since format 12
    /// Proposed by the leader. Nothing changes that a client can see.
    Rewrite(Rewrite),

    // --- since format 13
    /// Mark the session of this request as that of a mount, which gets courtesy.
    RegisterMount(MountProfile),
    /// A mount reports all programs that it fences now, and those that it has restarted since its last report.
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
    /// As `Replace`, with the content of these pieces instead of a body.
    ReplaceStaged {
        ino: Ino,
        expected: LogIndex,
        expiry: ExpiryChange,
        pieces: Vec<Ino>,
    },
    /// As `SetExpiry`, but the inode may be without a name. The proposer must check that the inode is a new file from
    /// `MakeNameless`, and not a deleted one.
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

/// One item of the queue of a client with write-behind. It becomes one log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queued {
    /// The numbers of a session are consecutive, so that the state machine can execute the items once, and in order.
    pub number: u64,
    pub step: QueuedStep,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueuedStep {
    /// Begin a delegation, or add inodes to it.
    Grant(Grant),
    /// The body of the entry contains the bodies of these changes, one after the other. The changes may give a new
    /// version to only one file.
    Changes(Vec<Change>),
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

/// A `Queued` command contains commands, so a malformed message could nest it until the decoder's stack overflows.
/// Therefore `Queued` is refused before it is decoded, and so are all later variants, none of which can be queued. The
/// last variant before `Queued` is `Barrier`.
fn decode_nested<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Command, D::Error> {
    let encoded = Bytes::deserialize(deserializer)?;
    let last_allowed = codec::encode("change", &Command::Barrier).map_err(de::Error::custom)?;
    // The first byte of an encoded command is the position of its variant. Empty input passes this check, and fails to
    // decode below.
    let is_later_variant = encoded.first() > last_allowed.first();
    if is_later_variant {
        return Err(de::Error::custom("this command cannot be queued"));
    }
    codec::decode("change", &encoded).map_err(de::Error::custom)
}
