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

mod check;
mod commands;
mod interface;
mod queries;
mod state;
#[cfg(test)]
mod tests;

pub use commands::members::Unfit;
pub use commands::xattrs::CAPABILITIES;
pub use interface::command::*;
pub use interface::query::*;
pub use interface::reply::*;
pub use interface::syntax;
#[doc(hidden)]
pub use interface::syntax as words;
pub use interface::types::*;
pub use queries::subtree::*;
pub use state::State;
pub use state::export::{Importer, Item};
pub use state::touched::Object;
