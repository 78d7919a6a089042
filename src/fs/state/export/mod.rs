//! Export of the whole state as a sequence of bounded items, and import.
//!
//! A Raft snapshot is such an export. The items have this order (`*`: any number; `?`: at most one):
//!
//! ```text
//! Header, Inodes*, Dentries*, Extents*, Xattrs*, Sessions*, Replies*, Orphans*, Holds*, Nodes*, Locks*, Quotas*,
//! NextToken?, Lifetimes*, Queues*, Delegations*, Shares*, Losses*, Corrections*, Courtesies*, Ended*, Incidents*,
//! Mounts*, Witnesses?, Schedules?, EarlyDeletion?, ExpiringShownSince?, (Snapshot, Older*)*, End
//! ```
//!
//! Most kinds carry a batch of elements from one map of `State`, whose fields explain them, in the order of their keys.
//! Each item is far below 1 MiB encoded, and is produced on demand. The derived indexes are not exported.
//!
//! "Snapshot" alone means a snapshot of the tree, which users take. These come last, the newest first, each as its
//! differences from the next newer tree.

mod exporter;
mod importer;
mod item;

pub use importer::Importer;
pub use item::Item;
