//! The tree by path, for Rust programs: files, directories, compare-and-swap, expiry, locks, events,
//! transactions and snapshots, without a mount.
//!
//! ```no_run
//! use keelfs_client::Client;
//!
//! #[tokio::main]
//! async fn main() -> std::io::Result<()> {
//!     let client = Client::from_env().await?; // KEELFS_NODES, and KEELFS_TLS if the cluster uses TLS
//!     let version = client.write("/greeting", "hello").await?;
//!     client.compare_and_swap("/greeting", version, "goodbye").await?;
//!     assert_eq!(client.read("/greeting").await?.bytes, b"goodbye");
//!     Ok(())
//! }
//! ```
//!
//! [`Client`] has all operations, and [`Error`] is their only error. Every operation is linearizable: it sees all
//! changes that completed before it began, through any client or mount. A change that has returned is durable on a
//! majority of the nodes.
//!
//! Paths begin at the root of the tree, or at the directory of a scoped certificate. Symbolic links are never followed:
//! a target such as `/srv/shared/app` has a meaning only on a machine that mounts the tree. No permissions are checked:
//! the client may do all that its certificate allows. New files belong to the user who runs the program, and obey
//! the umask that the program had when it connected.
//!
//! For example, [`Client::read`] returns the contents of a file with its version, and [`Client::compare_and_swap`]
//! replaces the contents only if the file still has that version.

// | layer | modules | contents |
// |---|---|---|
// | 1 | `error` `path` `metadata` | the types of arguments and results |
// | 2 | `queues` `calls` `modes` | the client, its calls by inode, and the modes of new files |
// | 3 | `probe` `connect` `upgrade` | which nodes, which certificate, which cluster; which nodes lack a feature |
// | 4 | `expiry` `read` `write` `names` `remove` | the operations by path |
// | 5 | `view` `links` `transaction` `watch` `lock` | coordination: several files in one step, events, locks |
// | 6 | `snapshot` `schedule` `diff` | snapshots |
// | 7 | `restore` | the restore from a snapshot, and from archives |
//
// The subcommands, backups, the status page and the cs733 protocol are built on this module. Mounts are not, because
// the kernel names inodes and not paths.

mod calls;
mod connect;
mod diff;
mod error;
mod expiry;
mod links;
mod lock;
mod metadata;
mod modes;
mod names;
mod path;
mod probe;
mod queues;
mod read;
mod remove;
#[doc(hidden)]
pub mod restore;
mod schedule;
mod snapshot;
mod transaction;
mod upgrade;
mod view;
mod watch;
mod write;

pub use calls::Client;
pub use connect::ConnectOptions;
pub use diff::{Difference, DifferenceKind};
pub use error::{Error, ErrorKind, Result};
#[doc(inline)]
pub use keelfs_fs::FileKind;
pub use lock::{Lock, LockOptions};
pub use metadata::{DirEntry, Metadata};
pub use read::{Contents, Reader};
pub use schedule::Schedule;
pub use snapshot::{FileVersion, RestoreOptions, Snapshot, SnapshotUsage};
pub use transaction::{Committed, Transaction};
pub use watch::{Event, EventKind, WatchOptions, Watcher};
pub use write::WriteOptions;

// For the other crates of keelfs.
#[doc(hidden)]
pub use {
    calls::own_credentials,
    connect::session_label,
    connect::{KEYS_VARIABLE, NODES_VARIABLE, keys_directory, load_keys, look_up, nodes_of_environment},
    expiry::Expiring,
    modes::NewMode,
    path::TreePath,
    probe::{Chosen, ClusterProbe, choose_cluster, no_response},
    read::ATTEMPTS,
    remove::remove_entry,
    snapshot::{Existing, OptionNames},
    write::KnownDirectory,
};
