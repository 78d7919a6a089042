//! The limits that users can meet, with their units. Assertions at the end check at compile time that the limits fit
//! together: for example, the largest extended attribute must fit into one command.
//!
//! The sizes of internal buffers and batches are not here, but beside their code.

use rustix::process::{Resource, getrlimit};
use std::ops::RangeInclusive;

// Files and their attributes

/// Longest name of a directory entry, in bytes (`NAME_MAX`).
pub const NAME_BYTES_MAX: usize = 255;
/// Longest target of a symbolic link, in bytes (`PATH_MAX` without its NUL).
pub const SYMLINK_BYTES_MAX: usize = 4095;
/// Longest extended attribute name, in bytes (`XATTR_NAME_MAX`).
pub const XATTR_NAME_BYTES_MAX: usize = 255;
/// Largest extended attribute value, in bytes (`XATTR_SIZE_MAX`).
pub const XATTR_VALUE_BYTES_MAX: usize = 65_536;
/// Largest total of all extended attributes of one inode, names and values, in bytes.
pub const XATTRS_BYTES_MAX: usize = 131_072;
/// Largest list of the extended attribute names of one inode, each with a NUL, in bytes. The kernel could not return a
/// longer list (`XATTR_LIST_MAX`).
pub const XATTR_LIST_BYTES_MAX: usize = 65_536;
/// Largest access control list in the kernel's format, in bytes. The kernel requests at most one page.
pub const ACL_BYTES_MAX: usize = 4096;
/// Largest file, in bytes: 16 TiB, as on ext4. The kernel would allow 8 EiB − 4 KiB.
pub const FILE_BYTES_MAX: u64 = 16 << 40;
/// Highest number of names of one inode (`LINK_MAX` of ext4).
pub const LINKS_MAX: u32 = 65_000;
/// Highest number of names of one inode while there are quotas. It is lower than [`LINKS_MAX`], because with quotas,
/// each write to a file updates the totals of all directories above each of the file's names.
pub const LINKS_WITH_QUOTAS_MAX: u32 = 1000;

// Commands

/// Largest *body* of one log entry, in bytes: the file data that accompanies the entry's command. This is also the most
/// that one write request carries.
pub const BODY_BYTES_MAX: usize = 1 << 20;
/// Largest encoded command without its body, in bytes. It must hold the largest attribute value with its name.
pub const COMMAND_BYTES_MAX: usize = 256 * 1024;
/// Largest file that one command can replace as a whole, in bytes.
pub const PUT_BYTES_MAX: usize = BODY_BYTES_MAX;
/// Largest file that the client library reads into memory as a whole, in bytes. Larger ones are streamed.
pub const WHOLE_READ_BYTES_MAX: u64 = 1 << 30;

// Sessions, and the work of one entry or one answer

/// Highest number of replies that the state keeps for one session, because the client may still retry their commands.
pub const SESSION_OUTSTANDING_MAX: usize = 4096;
/// Highest number of concurrent sessions.
pub const SESSIONS_MAX: usize = 10_000;
/// Longest label of a session, in bytes.
pub const SESSION_LABEL_BYTES_MAX: usize = 255;
/// Longest path of the directory to which a certificate is scoped, in bytes. The certificate contains the path.
pub const SCOPE_PATH_BYTES_MAX: usize = 1024;
/// Longest name of a member, in bytes.
pub const MEMBER_NAME_BYTES_MAX: usize = 255;
/// *Ephemeral* inodes are removed when their session ends. The entry that ends the session removes at most so many of
/// their names; an inode counts with its link count. The remaining inodes expire afterwards, each by an entry of its
/// own.
pub const EPHEMERAL_NAMES_AT_ONCE_MAX: u32 = 1000;
/// Highest number of extents that one `copy_file_range` copies. A longer copy is cut short, and the caller continues
/// it. Extents take memory on every node. Without this limit, each copy of a file to its own end would double that
/// memory.
pub const COPY_EXTENTS_MAX: usize = 4096;
/// Highest number of entries of one directory that the status page lists.
pub const PAGE_ENTRIES_MAX: usize = 5000;
/// Highest number of entries in one answer to `ReadDirectory`. The client asks again for the following entries.
pub const DIRECTORY_ANSWER_ENTRIES_MAX: usize = 4096;
/// Highest number of quotas in one answer. The client asks again for the following quotas.
pub const QUOTAS_ANSWER_MAX: usize = 256;
/// Longest path in an answer, in bytes (`PATH_MAX` without its NUL). An answer names a directory with a longer path by
/// its inode.
pub const PATH_BYTES_MAX: usize = 4095;
/// Largest total of the names that a restore moves in its last step, in bytes. That step makes the restored tree
/// visible: a directory *exchanges* its entries with those of a subdirectory, so one log entry moves all names in both.
/// Each name counts with its length plus [`EXCHANGED_NAME_BYTES`].
pub const RESTORED_BYTES_MAX: usize = 8 << 20;
/// The same limit for the older command `ExchangeEntries`, which a restore uses if the cluster's format is below 6.
pub const EXCHANGED_BYTES_MAX: usize = 1 << 20;
/// What each name adds to these totals besides its own length, in bytes.
pub const EXCHANGED_NAME_BYTES: usize = 16;
/// Highest number of *objects*, which are inodes and names, in one list for the cache of a mount. A node sends two
/// kinds of such lists:
///
/// * The objects that log entries have touched. If there are more, the mount drops its whole cache.
/// * The *dependencies* of an answer: the objects whose change would outdate it. If there are more, the mount does not
///   cache the answer.
pub const OBJECTS_MAX: usize = 8192;
/// An answer about a file depends on each of the file's names. This is the highest number of names that it lists. Each
/// further name is represented by its directory, because a log entry that touches a name also touches its directory.
///
/// The number must not be below 16. A mount of an earlier release must keep such a shortened answer out of the kernel's
/// cache, but does so only for answers with more than 16 dependencies.
pub const DEPENDENT_NAMES_MAX: usize = 16;
/// Highest number of directories that stand for a file's further names. If a file has names in more directories, mounts
/// cache no answers about the file.
pub const DEPENDENT_DIRECTORIES_MAX: usize = 500;
/// Highest number of locks held and waited for on one inode.
pub const LOCKS_PER_INODE_MAX: usize = 10_000;
/// Highest number of entries in one answer to `Sessions`.
pub const SESSION_ANSWER_ENTRIES_MAX: usize = 1000;
/// An answer to `Sessions` counts a session's locked files, its ephemeral files, and the files without a name that it
/// may have open. Each count stops at this number.
pub const SESSION_FILES_COUNTED_MAX: usize = 1000;
/// An answer to `Locks` ends with the inode that reaches this number of locks …
pub const LOCK_ANSWER_ENTRIES_MAX: usize = 1000;
/// … or this size of all paths, in bytes …
pub const LOCK_ANSWER_PATH_BYTES_MAX: usize = 1 << 20;
/// … or this amount of work: one step for each examined inode, and one for each name on the inode's paths.
pub const LOCK_ANSWER_STEPS_MAX: usize = 200_000;

/// How long a silent session lives, in nanoseconds of cluster time.
pub const SESSION_TTL_NS: u64 = 30_000_000_000;
/// The lifetimes that a session may choose instead, as the holder of a lock does: from two seconds to an hour.
pub const SESSION_LIFETIMES_NS: RangeInclusive<u64> = 2_000_000_000..=3_600_000_000_000;

// Write-behind, outages, and reports on clients
//
// A mount with *write-behind* changes inodes in its own memory, queues the changes, and sends them in the background.
// The cluster must first *delegate* these inodes to the mount, which reserves them for that mount.

/// Highest number of mounts that write behind at the same time.
pub const DELEGATIONS_MAX: usize = 32;
/// Highest number of inodes that are delegated to one mount, including the directories above them.
pub const DELEGATED_INODES_MAX: usize = 16_384;
/// Highest number of inodes that a mount asks for in one *grant*, the log entry that delegates inodes to it.
pub const GRANT_INODES_MAX: usize = 256;
/// Highest number of a mount's queued changes in one log entry.
pub const QUEUED_ITEMS_MAX: usize = 256;
/// Highest number of changes that a mount with write-behind has not made durable yet.
pub const QUEUE_CHANGES_MAX: usize = 8192;
/// Largest total of these changes, in bytes.
pub const QUEUE_BYTES_MAX: usize = 16 << 20;
/// The cluster remembers so many cases in which a mount has lost queued changes.
pub const LOSSES_MAX: usize = 32;
/// Highest number of paths that the cluster remembers for one such loss.
pub const LOSS_PATHS_MAX: usize = 8;
/// Longest such path, in bytes.
pub const LOSS_PATH_BYTES_MAX: usize = 512;
/// Highest number of expired sessions of mounts for which the cluster still keeps the replies to commands. From these
/// replies, a mount that returns learns which of its commands were executed.
pub const ENDED_SESSIONS_MAX: usize = 256;
/// The cluster remembers so many programs that mounts have restarted or *fenced*: a mount refuses the changes of a
/// program that has lost a lock or queued changes.
pub const INCIDENTS_MAX: usize = 256;
/// One report of a mount has at most so many fenced programs, and as many restarted ones.
pub const REPORTED_PROGRAMS_MAX: usize = 64;
/// Longest name of a program in such a report, in bytes.
pub const PROGRAM_NAME_BYTES_MAX: usize = 255;
/// Largest total of the release and the options that a mount reports about itself, in bytes.
pub const MOUNT_PROFILE_BYTES_MAX: usize = 512;
/// A report of the cluster's activity lists so many of the busiest clients.
pub const ACTIVE_CLIENTS_MAX: usize = 500;
/// A report of the cluster's activity lists so many of the busiest paths.
pub const ACTIVE_PATHS_MAX: usize = 30;
/// The files that a restore has replaced become *orphans*: they have no name, but mounts may still have them open. To
/// tell which mounts may still use such a file, a node examines at most so many orphans for each mount.
pub const ORPHANS_EXAMINED_MAX: usize = 10_000;
/// A mount that is silent for too long loses its delegation. The mount chooses that time from this range, in
/// nanoseconds: from ten seconds to an hour. A shorter time could pass during an election.
pub const DELEGATION_LIFETIMES_NS: RangeInclusive<u64> = 10_000_000_000..=3_600_000_000_000;

// Snapshots of the tree

/// Highest number of snapshots of the tree.
pub const SNAPSHOTS_MAX: usize = 64;
/// The memory that all snapshots together may take, in bytes, unless the cluster has another limit.
pub const SNAPSHOTS_MEMORY_BYTES: u64 = 1 << 30;
/// Longest name of a schedule of snapshots, in bytes. The name of each snapshot is this name and a time.
pub const SCHEDULE_NAME_BYTES_MAX: usize = 200;
/// The intervals of a schedule, in nanoseconds: from a second to ten years.
pub const SCHEDULE_INTERVALS_NS: RangeInclusive<u64> = 1_000_000_000..=316_000_000_000_000_000;
/// Highest number of inodes and names that one answer to `Differences` examines.
pub const DIFFERENCES_ANSWER_STEPS_MAX: usize = 8192;
/// Largest total of the paths in that answer, in bytes.
pub const DIFFERENCES_ANSWER_PATH_BYTES_MAX: usize = 1 << 20;

// Transactions and large compare-and-swaps

/// Highest number of checks of one transaction, and of its steps.
pub const TRANSACTION_STEPS_MAX: usize = 128;
/// Largest total of the contents that one transaction writes, in bytes.
pub const TRANSACTION_BYTES_MAX: usize = 1 << 30;
/// Highest number of *pieces* of one transaction. A client uploads the contents before the transaction, each piece as
/// the body of an entry of its own. Beyond the full pieces, each step may need two more:
///
/// * A short piece for the end of its file.
/// * An empty piece, uploaded only to use up a log index. A file's version is a log index, and no two files may have
///   the same version. The transaction's own index serves one changed file, so each other file takes that of a piece.
pub const TRANSACTION_PIECES_MAX: usize = TRANSACTION_BYTES_MAX / BODY_BYTES_MAX + 2 * TRANSACTION_STEPS_MAX;

/// Largest content of one compare-and-swap on a mount, in bytes. A program passes such a content in parts, which the
/// mount *stages*: it collects them in memory until the swap.
pub const STAGED_CONTENT_BYTES_MAX: usize = 64 << 20;
/// The most memory that a mount uses for all such contents, in bytes.
pub const STAGED_BYTES_MAX: usize = 4 * STAGED_CONTENT_BYTES_MAX;

// Events, which `keelfs watch` prints

/// A change of a file has an event for each of its names, up to this number. If the file has more names, watchers get
/// an event that tells them to scan the tree again.
pub const EVENT_NAMES_MAX: usize = 16;
/// Largest total of the events of one entry, in bytes. With more, watchers are told to scan the tree again too.
pub const ENTRY_EVENTS_BYTES_MAX: usize = 1 << 20;
/// Memory in which a node keeps the latest events, in bytes.
pub const HISTORY_BYTES_MAX: usize = 16 << 20;
/// A watcher may begin with a listing of all existing names. This is the most memory for that listing, in bytes. Each
/// name counts with the length of its path plus [`INITIAL_EVENT_BYTES`].
pub const INITIAL_EVENTS_BYTES_MAX: usize = 1 << 30;
/// What each name adds to that listing besides its path, in bytes.
pub const INITIAL_EVENT_BYTES: usize = 100;
/// Highest number of files whose close one entry reports.
pub const CLOSED_FILES_MAX: usize = 1000;

// Mounts

/// Highest number of concurrent requests of one mount. To bound the memory too, a request that holds data, such as a
/// write, counts once more for every [`FUSE_REQUEST_DATA_BYTES`] of that data. A waiting read holds no data.
pub const FUSE_REQUESTS_MAX: usize = 8192;
/// So many bytes of data count as one request for [`FUSE_REQUESTS_MAX`].
pub const FUSE_REQUEST_DATA_BYTES: usize = 32 << 10;
/// The reads that one mount serves at a time ask for at most so many bytes. Further reads wait for their turn.
pub const FUSE_READ_BYTES_MAX: usize = 64 << 20;
/// Highest number of concurrent waits for locks in one mount.
pub const FUSE_LOCK_WAITS_MAX: usize = 16_384;

// Storage on a node

/// Size of a segment file of the log, in bytes.
pub const SEGMENT_BYTES: u64 = 64 << 20;
/// Bytes of a body covered by one checksum.
pub const BODY_CHECKSUM_BYTES: usize = 16 << 10;
/// A node writes the next Raft snapshot when its log has grown by so many bytes. With a large state, it waits longer.
pub const SNAPSHOT_AFTER_BYTES: u64 = 128 << 20;

/// Default read rate of the scrub, which verifies a node's stored data, in bytes per second. It applies while no
/// requests are waiting.
pub const SCRUB_BYTES_PER_SECOND: u64 = 4 << 20;

/// Highest number of *views* that a node keeps at the same time. A view is the state as of one log entry, from which a
/// backup reads. It takes memory for what has changed since that entry.
pub const VIEWS_MAX: usize = 8;
/// How long a node keeps a view after its last use, in seconds.
pub const VIEW_IDLE_SECONDS: u64 = 60;

// Connections. A *frame* is one message on a connection.

/// Largest header of a frame between nodes or from a client, in bytes.
pub const FRAME_HEADER_BYTES_MAX: usize = 4 << 20;
/// Largest body of a frame, in bytes.
pub const FRAME_BODY_BYTES_MAX: usize = 8 << 20;
/// Largest total of entries in one AppendEntries request, in bytes.
pub const APPEND_BYTES_MAX: usize = 4 << 20;
/// Highest number of concurrent clients of a node's own protocol, mounts included. Other nodes do not count.
pub const CLIENTS_MAX: usize = 10_000;
/// A node accepts one client for every so many files that its process may open. The remaining files are for its log,
/// its peers and its ports.
pub const OPEN_FILES_PER_CLIENT: usize = 4;

// The gateway for the cs733 protocol, a simple text protocol for files

/// Longest first line of a cs733 request, in bytes, without its CRLF. The original specifies "less than 500".
pub const CS733_LINE_BYTES_MAX: usize = 499;
/// Highest number of concurrent cs733 clients of one node.
pub const CS733_CONNECTIONS_MAX: usize = 10_000;
/// A cs733 request or part of a response above this size, in bytes, counts as large …
pub const CS733_SMALL_BYTES: usize = 16 << 10;
/// … and waits until all large ones of the node together fit into this many bytes.
pub const CS733_LARGE_BYTES_MAX: usize = 256 << 20;
/// How long a cs733 client may be idle between requests, in seconds.
pub const CS733_IDLE_SECONDS_MAX: u64 = 600;
/// How long a cs733 client must have been idle before it can be disconnected in favour of a new one, in seconds.
pub const CS733_IDLE_CROWDED_SECONDS: u64 = 10;
/// Longest transfer of one cs733 request, and of its response, in seconds.
pub const CS733_TRANSFER_SECONDS_MAX: u64 = 60;
/// How long one cs733 request may wait for the cluster, in seconds.
pub const CS733_OPERATION_SECONDS_MAX: u64 = 30;

// Metrics

/// Highest number of concurrent connections to the metrics of one node or mount.
pub const MONITOR_CONNECTIONS_MAX: usize = 128;
/// Largest header of an HTTP request for metrics, in bytes.
pub const MONITOR_HEADER_BYTES_MAX: usize = 16 << 10;

/// How many file descriptors one use, such as the connections of clients, may take: `wanted`, but at most the process's
/// limit of open files divided by `divisor`. No use may take all descriptors, because a node stops if its log cannot
/// open a file.
pub fn within_open_files(wanted: usize, divisor: usize) -> usize {
    let files_max = getrlimit(Resource::Nofile).current.map_or(usize::MAX, |files| files as usize);
    wanted.min(files_max / divisor)
}

// The cs733 gateway has room for two contents of the largest size at once, and such a content counts as large.
const _: () = assert!(CS733_LARGE_BYTES_MAX >= 2 * BODY_BYTES_MAX && CS733_SMALL_BYTES < BODY_BYTES_MAX);
const _: () = assert!(COMMAND_BYTES_MAX > XATTR_VALUE_BYTES_MAX + XATTR_NAME_BYTES_MAX);
const _: () = assert!(XATTR_VALUE_BYTES_MAX <= XATTRS_BYTES_MAX);
// A new inode inherits up to two access control lists. Both fit into its attributes, so they cannot make a creation
// fail.
const _: () = assert!(2 * (ACL_BYTES_MAX + XATTR_NAME_BYTES_MAX) <= XATTRS_BYTES_MAX);
// The longest listing fits into a frame with its dependencies. Besides its name, an entry takes less than 160 bytes,
// and a dependency less than 16.
const _: () = assert!(
    DIRECTORY_ANSWER_ENTRIES_MAX * (NAME_BYTES_MAX + 160) + OBJECTS_MAX * (NAME_BYTES_MAX + 16)
        < FRAME_HEADER_BYTES_MAX
);
// A mount has room for the largest write.
const _: () = assert!(FUSE_REQUESTS_MAX > BODY_BYTES_MAX / FUSE_REQUEST_DATA_BYTES + 1);
// The body of a frame has room for a full AppendEntries request, with a margin of one entry's body.
const _: () = assert!(APPEND_BYTES_MAX + BODY_BYTES_MAX <= FRAME_BODY_BYTES_MAX);
// A segment has room for eight entries of the largest size.
const _: () = assert!((BODY_BYTES_MAX + COMMAND_BYTES_MAX) as u64 * 8 < SEGMENT_BYTES);
