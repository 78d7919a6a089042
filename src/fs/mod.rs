//! The file system as a pure, deterministic state machine.
//!
//! [`State::apply`] is the only way to change a [`State`] (with [`State::set_members`] and [`State::skip`] for entries without a
//! command). Its result depends only on the state, the stamp and the request, so replicas that apply the same log stay equal.
//!
//! A file uses only files in earlier rows of this table, or to its left in the same row:
//!
//! | files | contents |
//! |---|---|
//! | `types`, `command`, `reply`, `query`, `words` | the interface: basic types, commands, results, queries, virtual attributes |
//! | `canon`, `summed` | canonical bytes and their hash; a map that maintains the hash of its contents |
//! | `inode`, `records`, `locks`, `totals`, `derived`, `last_places`, `state` | the data, its numbered invariants, and changes of single items |
//! | `quotas` | limits on what is below a directory |
//! | `xattrs`, `acl`, `contents`, `ranges`, `attributes` | changes of one inode |
//! | `orphans`, `names`, `rename`, `exchange`, `expiry`, `cas`, `restore` | changes of the tree |
//! | `locking`, `sessions`, `nodes`, `apply` | lock commands, client sessions, nodes of the cluster; applying a log entry |
//! | `virtuals`, `paths`, `listings`, `room`, `answers` | reads |
//! | `subtree` | a directory as the whole tree, for clients that may use nothing else |
//! | `export`, `check` | export to bounded items, and import; checks of the invariants |
//!
//! Deliberately absent: IO, clocks, randomness, async, iteration over hash maps, floats, and panics on any input. An entry that
//! caused a panic would stop all replicas, and again after each restart; hence the lints below.
//!
//! Decision: a command is checked completely before it changes anything, so a refused command leaves the tree unchanged.

#![deny(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::arithmetic_side_effects
)]

mod acl;
mod answers;
mod apply;
mod attributes;
mod canon;
mod cas;
mod check;
mod command;
mod contents;
mod derived;
mod exchange;
mod expiry;
mod export;
mod inode;
mod last_places;
mod listings;
mod locking;
mod locks;
mod names;
mod nodes;
mod orphans;
mod paths;
mod query;
mod quotas;
mod ranges;
mod records;
mod rename;
mod reply;
mod restore;
mod room;
mod sessions;
mod state;
mod subtree;
mod summed;
#[cfg(test)]
mod tests;
mod totals;
mod touched;
mod types;
mod virtuals;
pub mod words;
mod xattrs;

pub use command::*;
pub use export::{Importer, Item};
pub use nodes::Unfit;
pub use query::*;
pub use reply::*;
pub use state::State;
pub use subtree::*;
pub use touched::Object;
pub use types::*;
pub use xattrs::CAPABILITIES;
