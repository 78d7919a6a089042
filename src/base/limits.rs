//! The limits that users can meet. Assertions at the end check at compile time that the limits fit together.
//!
//! The sizes of internal buffers and batches are not here, but beside their code.

use rustix::process::{Resource, getrlimit};
use std::ops::RangeInclusive;

// Files and their attributes

/// `NAME_MAX`.
pub const NAME_BYTES_MAX: usize = 255;
/// `PATH_MAX` without its NUL.
pub const SYMLINK_BYTES_MAX: usize = 4095;
/// `XATTR_NAME_MAX`.
pub const XATTR_NAME_BYTES_MAX: usize = 255;
/// `XATTR_SIZE_MAX`.
pub const XATTR_VALUE_BYTES_MAX: usize = 65_536;
/// Largest total of the names and values of one inode's extended attributes.
pub const XATTRS_BYTES_MAX: usize = 131_072;
/// Largest list of the attribute names of one inode, each with a NUL. The kernel could not return a longer list
/// (`XATTR_LIST_MAX`).
pub const XATTR_LIST_BYTES_MAX: usize = 65_536;
/// Largest ACL in the kernel's format. The kernel requests at most one page.
pub const ACL_BYTES_MAX: usize = 4096;
/// 16 TiB, as on ext4. The kernel would allow 8 EiB − 4 KiB.
pub const FILE_BYTES_MAX: u64 = 16 << 40;
/// `LINK_MAX` of ext4.
pub const LINKS_MAX: u32 = 65_000;
/// With quotas, each write to a file updates the totals of all directories above each of the file's names.
pub const LINKS_WITH_QUOTAS_MAX: u32 = 1000;

// Commands

/// Largest body of one log entry, and the most that one write request carries.
pub const BODY_BYTES_MAX: usize = 1 << 20;
/// Largest encoded command without its body. It must hold the largest attribute value with its name.
pub const COMMAND_BYTES_MAX: usize = 256 * 1024;
/// Largest file that one command can replace as a whole.
pub const PUT_BYTES_MAX: usize = BODY_BYTES_MAX;
/// Largest file that the client library reads into memory as a whole. Larger ones are streamed.
pub const WHOLE_READ_BYTES_MAX: u64 = 1 << 30;

// Sessions, and the work of one entry or one answer

/// Highest number of replies that the state keeps for one session, because the client may still retry their commands.
pub const SESSION_OUTSTANDING_MAX: usize = 4096;
pub const SESSIONS_MAX: usize = 10_000;
pub const SESSION_LABEL_BYTES_MAX: usize = 255;
/// Longest path of the directory to which a certificate is scoped. The certificate contains the path.
pub const SCOPE_PATH_BYTES_MAX: usize = 1024;
pub const MEMBER_NAME_BYTES_MAX: usize = 255;
/// The entry that ends a session removes at most so many names of ephemeral inodes; an inode counts with its link
/// count. The remaining inodes expire afterwards, each by an entry of its own.
pub const EPHEMERAL_NAMES_AT_ONCE_MAX: u32 = 1000;
/// Highest number of extents that one `copy_file_range` copies; the caller continues a longer copy. Extents take memory
/// on every node. Without this limit, each copy of a file to its own end would double that memory.
pub const COPY_EXTENTS_MAX: usize = 4096;
/// Highest number of entries of one directory that the status page lists.
pub const PAGE_ENTRIES_MAX: usize = 5000;
/// The client asks again for the following entries.
pub const DIRECTORY_ANSWER_ENTRIES_MAX: usize = 4096;
/// The client asks again for the following quotas.
pub const QUOTAS_ANSWER_MAX: usize = 256;
/// Longest path in an answer (`PATH_MAX` without its NUL). An answer names a directory with a longer path by its inode.
pub const PATH_BYTES_MAX: usize = 4095;
/// Largest total of the names that a restore exchanges in its last step, in one log entry. Each name counts with its
/// length plus [`EXCHANGED_NAME_BYTES`].
pub const RESTORED_BYTES_MAX: usize = 8 << 20;
/// The same limit for the older command `ExchangeEntries`, which a restore uses if the cluster's format is below 6.
pub const EXCHANGED_BYTES_MAX: usize = 1 << 20;
pub const EXCHANGED_NAME_BYTES: usize = 16;
/// Highest number of objects in one list for the cache of a mount. If log entries have touched more, the mount drops
/// its whole cache. If an answer has more dependencies, the mount does not cache the answer.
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
pub const SESSION_ANSWER_ENTRIES_MAX: usize = 1000;
/// An answer to `Sessions` counts a session's locked files, its ephemeral files, and its orphans. Each count stops at
/// this number.
pub const SESSION_FILES_COUNTED_MAX: usize = 1000;
/// An answer to `Locks` ends with the inode that reaches this number of locks …
pub const LOCK_ANSWER_ENTRIES_MAX: usize = 1000;
/// … or this size of all paths …
pub const LOCK_ANSWER_PATH_BYTES_MAX: usize = 1 << 20;
/// … or this amount of work: one step for each examined inode, and one for each name on the inode's paths.
pub const LOCK_ANSWER_STEPS_MAX: usize = 200_000;

/// How long a silent session lives, in cluster time.
pub const SESSION_TTL_NS: u64 = 30_000_000_000;
/// The lifetimes that a session may choose instead, as the holder of a lock does: from two seconds to an hour.
pub const SESSION_LIFETIMES_NS: RangeInclusive<u64> = 2_000_000_000..=3_600_000_000_000;

// Write-behind, outages, and reports on clients

/// Highest number of mounts that write behind at the same time.
pub const DELEGATIONS_MAX: usize = 32;
/// Highest number of inodes that are delegated to one mount, including the directories above them.
pub const DELEGATED_INODES_MAX: usize = 16_384;
/// Highest number of inodes that a mount asks for in one grant.
pub const GRANT_INODES_MAX: usize = 256;
/// Highest number of a mount's queued changes in one log entry.
pub const QUEUED_ITEMS_MAX: usize = 256;
/// Highest number of changes that a mount with write-behind has not made durable yet.
pub const QUEUE_CHANGES_MAX: usize = 8192;
/// Largest total of these changes.
pub const QUEUE_BYTES_MAX: usize = 16 << 20;
/// The cluster remembers so many cases in which a mount has lost queued changes.
pub const LOSSES_MAX: usize = 32;
/// Highest number of paths that the cluster remembers for one such loss.
pub const LOSS_PATHS_MAX: usize = 8;
pub const LOSS_PATH_BYTES_MAX: usize = 512;
/// Highest number of expired sessions of mounts for which the cluster still keeps the replies to commands. From these
/// replies, a mount that returns learns which of its commands were executed.
pub const ENDED_SESSIONS_MAX: usize = 256;
/// The cluster remembers so many programs that mounts have restarted or fenced.
pub const INCIDENTS_MAX: usize = 256;
/// One report of a mount has at most so many fenced programs, and as many restarted ones.
pub const REPORTED_PROGRAMS_MAX: usize = 64;
pub const PROGRAM_NAME_BYTES_MAX: usize = 255;
/// Largest total of the release and the options that a mount reports about itself.
pub const MOUNT_PROFILE_BYTES_MAX: usize = 512;
/// A report of the cluster's activity lists so many of the busiest clients.
pub const ACTIVE_CLIENTS_MAX: usize = 500;
/// A report of the cluster's activity lists so many of the busiest paths.
pub const ACTIVE_PATHS_MAX: usize = 30;
/// To tell which mounts may still use a file that a restore has replaced, a node examines at most so many orphans for
/// each mount.
pub const ORPHANS_EXAMINED_MAX: usize = 10_000;
/// The lifetimes that a mount may choose for its delegation: from ten seconds to an hour. A shorter time could pass
/// during an election.
pub const DELEGATION_LIFETIMES_NS: RangeInclusive<u64> = 10_000_000_000..=3_600_000_000_000;

// Snapshots of the tree

pub const SNAPSHOTS_MAX: usize = 64;
/// The memory that all snapshots together may take, unless the cluster has another limit.
pub const SNAPSHOTS_MEMORY_BYTES: u64 = 1 << 30;
/// The name of each snapshot is this name and a time.
pub const SCHEDULE_NAME_BYTES_MAX: usize = 200;
/// From a second to ten years.
pub const SCHEDULE_INTERVALS_NS: RangeInclusive<u64> = 1_000_000_000..=316_000_000_000_000_000;
/// Highest number of inodes and names that one answer to `Differences` examines.
pub const DIFFERENCES_ANSWER_STEPS_MAX: usize = 8192;
/// Largest total of the paths in that answer.
pub const DIFFERENCES_ANSWER_PATH_BYTES_MAX: usize = 1 << 20;

// Transactions and large compare-and-swaps

/// Highest number of checks of one transaction, and of its steps.
pub const TRANSACTION_STEPS_MAX: usize = 128;
/// Largest total of the contents that one transaction writes.
pub const TRANSACTION_BYTES_MAX: usize = 1 << 30;
/// Beyond the full pieces, each step may need two more:
///
/// * A short piece for the end of its file.
/// * An empty piece, uploaded only to use up a log index, because no two files may have the same version. The
///   transaction's own index serves one changed file, so each other file takes that of a piece.
pub const TRANSACTION_PIECES_MAX: usize = TRANSACTION_BYTES_MAX / BODY_BYTES_MAX + 2 * TRANSACTION_STEPS_MAX;

/// Largest content of one compare-and-swap on a mount, which collects the parts in memory until the swap.
pub const STAGED_CONTENT_BYTES_MAX: usize = 64 << 20;
/// The most memory that a mount uses for all such contents.
pub const STAGED_BYTES_MAX: usize = 4 * STAGED_CONTENT_BYTES_MAX;

// Events, which `keelfs watch` prints

/// A change of a file has an event for each of its names, up to this number. With more names, watchers are told to scan
/// the tree again.
pub const EVENT_NAMES_MAX: usize = 16;
/// With more events in one entry, watchers are told to scan the tree again too.
pub const ENTRY_EVENTS_BYTES_MAX: usize = 1 << 20;
/// Memory in which a node keeps the latest events.
pub const HISTORY_BYTES_MAX: usize = 16 << 20;
/// The most memory for the listing with which a watcher may begin. Each name counts with the length of its path plus
/// [`INITIAL_EVENT_BYTES`].
pub const INITIAL_EVENTS_BYTES_MAX: usize = 1 << 30;
pub const INITIAL_EVENT_BYTES: usize = 100;
/// Highest number of files whose close one entry reports.
pub const CLOSED_FILES_MAX: usize = 1000;

// Mounts

/// Highest number of concurrent requests of one mount. To bound the memory too, a request counts once more for every
/// [`FUSE_REQUEST_DATA_BYTES`] of data that it holds. A waiting read holds no data.
pub const FUSE_REQUESTS_MAX: usize = 8192;
pub const FUSE_REQUEST_DATA_BYTES: usize = 32 << 10;
/// The reads that one mount serves at a time ask for at most so many bytes. Further reads wait.
pub const FUSE_READ_BYTES_MAX: usize = 64 << 20;
/// Highest number of concurrent waits for locks in one mount.
pub const FUSE_LOCK_WAITS_MAX: usize = 16_384;

// Storage on a node

pub const SEGMENT_BYTES: u64 = 64 << 20;
/// Bytes of a body covered by one checksum.
pub const BODY_CHECKSUM_BYTES: usize = 16 << 10;
/// A node writes the next Raft snapshot when its log has grown by so many bytes. With a large state, it waits longer.
pub const SNAPSHOT_AFTER_BYTES: u64 = 128 << 20;

/// Default read rate of the scrub. It applies while no requests are waiting.
pub const SCRUB_BYTES_PER_SECOND: u64 = 4 << 20;

/// Highest number of views that a node keeps at the same time. Each takes memory for what has changed since its log
/// entry.
pub const VIEWS_MAX: usize = 8;
/// How long a node keeps a view after its last use.
pub const VIEW_IDLE_SECONDS: u64 = 60;

// Connections

pub const FRAME_HEADER_BYTES_MAX: usize = 4 << 20;
pub const FRAME_BODY_BYTES_MAX: usize = 8 << 20;
/// Largest total of entries in one AppendEntries request.
pub const APPEND_BYTES_MAX: usize = 4 << 20;
/// Highest number of concurrent clients of a node's own protocol, mounts included. Other nodes do not count.
pub const CLIENTS_MAX: usize = 10_000;
/// A node accepts one client for every so many files that its process may open. The remaining files are for its log,
/// its peers and its ports.
pub const OPEN_FILES_PER_CLIENT: usize = 4;

// The gateway for the cs733 protocol, a simple text protocol for files

/// Longest first line of a request, without its CRLF. The original specifies "less than 500".
pub const CS733_LINE_BYTES_MAX: usize = 499;
/// For each node.
pub const CS733_CONNECTIONS_MAX: usize = 10_000;
/// A request or part of a response above this size counts as large …
pub const CS733_SMALL_BYTES: usize = 16 << 10;
/// … and waits until all large ones of the node together fit into this many bytes.
pub const CS733_LARGE_BYTES_MAX: usize = 256 << 20;
/// How long a client may be idle between requests.
pub const CS733_IDLE_SECONDS_MAX: u64 = 600;
/// How long a client must have been idle before it can be disconnected in favour of a new one.
pub const CS733_IDLE_CROWDED_SECONDS: u64 = 10;
/// Longest transfer of one request, and of its response.
pub const CS733_TRANSFER_SECONDS_MAX: u64 = 60;
/// How long one request may wait for the cluster.
pub const CS733_OPERATION_SECONDS_MAX: u64 = 30;

// Metrics

/// Highest number of concurrent connections to the metrics of one node or mount.
pub const MONITOR_CONNECTIONS_MAX: usize = 128;
pub const MONITOR_HEADER_BYTES_MAX: usize = 16 << 10;

/// How many file descriptors one use, such as the connections of clients, may take. No use may take all descriptors,
/// because a node stops if its log cannot open a file.
pub fn within_open_files(wanted: usize, divisor: usize) -> usize {
    let files_max = getrlimit(Resource::Nofile).current.map_or(usize::MAX, |files| files as usize);
    wanted.min(files_max / divisor)
}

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
const _: () = assert!((BODY_BYTES_MAX + COMMAND_BYTES_MAX) as u64 * 8 < SEGMENT_BYTES);
