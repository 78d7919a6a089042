//! Export of the whole state as a sequence of bounded items, and import.
//!
//! A Raft snapshot is such an export: a node writes the items to a file, and a starting node passes them to an
//! [`Importer`]. The items have this order (`*`: any number; `?`: at most one):
//!
//! ```text
//! Header, Inodes*, Dentries*, Extents*, Xattrs*, Sessions*, Replies*, Orphans*, Holds*, Nodes*, Locks*, Quotas*,
//! NextToken?, Lifetimes*, Queues*, Delegations*, Shares*, Losses*, Corrections*, Courtesies*, Ended*, Incidents*,
//! Mounts*, Witnesses?, Schedules?, EarlyDeletion?, (Snapshot, Older*)*, End
//! ```
//!
//! Most kinds carry a batch of elements from one map of `State`, whose fields explain them. Within each kind, the
//! elements are in the order of their keys. Each item is far below 1 MiB encoded, and is produced on demand. The header
//! contains the fields of the state that are not in maps, and the expected hash. The indexes that can be computed from
//! the maps (`State::derived`) are not exported.
//!
//! The state also contains the snapshots of the tree, which users take. Here and below, "snapshot" alone means one
//! of those. They come last, the newest first. Each is stored in `Older` items, as its differences from the next newer
//! tree, which for the newest snapshot is the live tree.
//!
//! [`item`] defines what is stored, [`exporter`] produces the items, and [`importer`] builds a state from them.

mod exporter;
mod importer;
mod item;

pub use importer::Importer;
pub use item::Item;
