//! The file system as a pure, deterministic state machine.
//!
//! A [`State`] is all metadata of the tree at one log index: names, inodes, extents, sessions and locks. The data of
//! files is not part of it, but stays in the log. For example, `mkdir /a` becomes a [`Command::Make`]. Raft commits the
//! command as entry 42, and each node calls [`State::apply`], which adds an inode and a name. A later `stat /a` becomes
//! a [`Query`], which one node answers with [`State::answer`].
//!
//! [`State::apply`] is the only way to change a [`State`] (with [`State::set_members`] and [`State::skip`] for entries
//! without a command). Its result depends only on the state, the stamp and the request, so replicas that apply the same
//! log stay equal.
//!
//! Each layer uses only itself and the layers above it.
//!
//! | layer | modules | contents |
//! |---|---|---|
//! | 1 | `interface` | plain data: basic types, commands, replies, queries, events, syntax of virtual attributes |
//! | 2 | `state` | the data, its numbered invariants, its hash, and its export |
//! | 3 | `commands` | changes: one file for each group of commands |
//! | 4 | `queries` | reads, and the restriction of scoped certificates to one directory |
//! | 5 | `check` `shadow` `fragmentation` | invariant checks; a write-behind client's copy; what to defragment |
//!
//! Deliberately absent: IO, clocks, randomness, async, iteration over hash maps, and floats, because they could make
//! replicas differ. No input may cause a panic either: an entry that caused a panic would stop all replicas, and would
//! stop them again after each restart. Hence the lints below.
//!
//! Decision: a command is checked completely before it changes anything, so a refused command leaves the tree
//! unchanged.

#![deny(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::arithmetic_side_effects
)]

mod check;
mod commands;
pub mod fragmentation;
mod interface;
mod queries;
mod shadow;
mod state;
#[cfg(test)]
mod tests;

pub use commands::members::RejectionReason;
pub use commands::xattrs::CAPABILITIES;
pub use interface::activity::*;
pub use interface::arguments::*;
pub use interface::command::*;
pub use interface::delegation::*;
pub use interface::delivery::{Delivery, IfLate};
pub use interface::event::*;
pub use interface::loss::*;
pub use interface::node::*;
pub use interface::outage::*;
pub use interface::query::*;
pub use interface::reply::*;
pub use interface::restore::*;
pub use interface::rewrite::*;
pub use interface::snapshot::*;
pub use interface::syntax;
pub use interface::transaction::*;
pub use interface::types::*;
pub use keelfs_base::timing::{CLOCK_AHEAD_NS_MAX, CLOCK_SKEW_NS_MAX, COURTESY_NS, DELEGATION_LIFETIME_NS};
pub use queries::subtree::*;
pub use shadow::{DelegationStatus, Image, Plan, Shadow};
pub use state::State;
pub use state::export::{Importer, Item};
pub use state::locks::Locks;
pub use state::touched::Object;
