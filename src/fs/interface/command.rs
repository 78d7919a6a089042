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
    /// The session that sends the request. `SessionId(0)` stands for no session. It is used for
    /// [`Command::OpenSession`], and for the commands that nodes propose, such as [`Command::Expire`].
    pub session: SessionId,
    /// The number of the request within its session. A retry has the same number, and gets the stored reply.
    pub sequence: Sequence,
    /// The lowest sequence number for which the client still awaits a reply. Each earlier request has got its reply, or
    /// the client has abandoned it. So the state machine deletes the stored replies to the earlier requests, and no
    /// longer executes those requests.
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

/// A change of the state.
///
/// A command is encoded by the position of its variant, so new variants must be added at the end. The oldest commands
/// are grouped by subject. Each later group has the commands that one format of the state has added.
///
/// A name such as `user.keelfs.ttl` in a comment is the extended attribute by which programs request the command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    // --- sessions and time
    /// Open a session. `label` is shown to users; it names the client's node and process.
    OpenSession {
        label: String,
    },
    /// Keep the session alive. `closed` lists orphans (inodes without a name) that no program of the session has open.
    /// An orphan is deleted when no session may have it open any more.
    KeepAlive {
        closed: Vec<Ino>,
    },
    /// End the session of this request. That releases its locks and its orphans, and deletes its ephemeral files.
    CloseSession,
    /// Proposed by the leader: end a session that has been silent for longer than its lifetime. `last_seen` is the time
    /// of its last request, as the leader saw it. The command has no effect if the session has been active since.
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
        /// What the proposer saw at `to`. `Some(Some(ino))`: that inode. `Some(None)`: the name was free. `None`: the
        /// comparison is skipped.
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
    /// `user.keelfs.ttl` and `user.keelfs.expires`: change the deadline at which the inode expires.
    SetExpiry {
        ino: Ino,
        expiry: ExpiryChange,
    },
    /// `user.keelfs.default-ttl`: new files in this directory expire after so many nanoseconds. `None` clears that.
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
    /// conflicts, the request is queued, and the reply is `Waiting`. The client can then ask with
    /// [`Query::LockStanding`](crate::Query::LockStanding) whether it has got the lock.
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
    /// Release all locks that this owner of the session holds on the inode.
    ReleaseOwner {
        ino: Ino,
        owner: LockOwner,
    },

    // --- nodes
    /// Change the cluster's records about its nodes. Only nodes send this command, without a session.
    Node(NodeCommand),

    // --- since format 3
    /// Create a regular file without a name, for `O_TMPFILE`. The file is deleted with the session of this request or
    /// when the session closes the file, unless it was given a name. The file gets no entry in `parent`, but inherits
    /// from that directory as with `Make`, and the umask applies in the same way.
    MakeNameless {
        parent: Ino,
        mode: u32,
        umask: u32,
    },
    /// As `Link`, but the inode may be without a name. This is meant for a file from `MakeNameless`, but the state
    /// machine also accepts a deleted file. The proposer must check that the inode is not a deleted one.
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
    /// Exchange the entries and the attributes of `directory` with those of its subdirectory `inner`. Only the entry
    /// for `inner` itself, which has the name `name`, stays in `directory`.
    ///
    /// A tree that was prepared in `inner` thus replaces the old tree in one step. Unlike a rename, this also works for
    /// the root, and `directory` stays the same inode for the programs that use it.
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
    /// One step of a restore. Only for root.
    Restore(RestoreStep),

    // --- since format 7
    /// Set how long the session of this request may be idle, in nanoseconds.
    SetLifetime {
        ns: u64,
    },
    /// Programs have closed these files after changing them. The command changes no file, but tells watchers such as
    /// `keelfs watch` about the closes.
    Closed {
        inodes: Vec<Ino>,
    },
    /// Store the body as a *piece*: a file without a name, which a later command of this session, such as
    /// `Transaction`, makes part of a file's content.
    Stage {
        length: u32,
    },
    /// Execute several steps together, or none. The reply is `Committed` or `Aborted`.
    ///
    /// The transaction may be refused as `Raced` if its files have changed since its pieces were staged.
    /// [`Transaction::spares`] explains why, and how the client then succeeds.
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
    /// The next item from the queue of a client with write-behind.
    Queued(Queued),
    /// Ask the client that holds a delegation to return it. A node proposes this when a query needs a delegated inode.
    Recall(Blocked),

    // --- since format 10
    Snapshot(SnapshotCommand),

    // --- since format 11
    /// An earlier session of this client has ended with a delegation, so its queued changes are lost. The client
    /// reports how many there were.
    ReportLoss {
        session: SessionId,
        changes: u32,
    },

    // --- since format 12
    /// Proposed by the leader: defragment a part of a file. Nothing changes that a client can see.
    Rewrite(Rewrite),

    // --- since format 13
    /// Mark the session of this request as that of a mount. Such a session may outlive its lifetime when the mount is
    /// silent, as long as no other client needs what the session holds, such as a lock.
    RegisterMount(MountProfile),
    /// A mount reports the programs that have lost a lock or changes. `fenced` lists all programs whose calls the mount
    /// now refuses for that reason. `restarted` lists the programs that the mount has restarted since its last report.
    ReportPrograms {
        fenced: Vec<HitProgram>,
        restarted: Vec<HitProgram>,
    },

    // --- since format 15
    /// `user.keelfs.default-ttl` in the form `1h inside`: the directory becomes a folder for temporary files. A file
    /// that is created below it or moved there expires after `ttl_ns` nanoseconds, unless the file is moved out of the
    /// folder.
    SetInsideTtl {
        ino: Ino,
        ttl_ns: u64,
    },
    /// As `Replace`, but the new content is not a body. It is that of these pieces, which `Stage` has stored.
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
///
/// Such a client first gets a delegation of some inodes. It then executes commands on its private copy of these inodes,
/// the *shadow*, and sends the commands to the cluster later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queued {
    /// The position in the queue. The numbers of a session are consecutive, so that the state machine can execute the
    /// items once, and in order.
    pub number: u64,
    pub step: QueuedStep,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueuedStep {
    /// Begin a delegation, or add inodes to it.
    Grant(Grant),
    /// Execute these changes. The body of the entry contains their bodies, one after the other.
    ///
    /// The changes may give a new version to only one file. A new version is the index of the entry, and no two files
    /// may share a version.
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

/// Decode the command of a [`Change`].
///
/// A `Queued` command contains commands. So a malformed message could nest `Queued` so deeply that the decoder's stack
/// overflows. To prevent that, `Queued` is refused before it is decoded, and so are all later variants, none of which
/// can be queued. The last variant before `Queued` is `Barrier`.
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
