//! The connection to a running cluster: which nodes this process contacts, with which certificate, and for how long.
//!
//! A subcommand builds one [`Remote`] from its flags or the machine's settings, and asks everything through it. For
//! example, `keelfs member list` needs the [*roster*](Remote::roster), which is the membership as one node knows it,
//! and `keelfs ls` needs the [tree](Remote::tree).
//!
//! The time limit counts from the creation of the `Remote`, so the requests of a subcommand share it.
//!
//! | file | contents |
//! |---|---|
//! | `connection` | the `Remote`, and how it keeps to one cluster |
//! | `tree` | sessions, and access to the files |
//! | `membership` | the members, and changes to them |
//! | `health` | whether a majority responds, and what the members report |
//! | `single_node` | requests to the node at one address |

mod connection;
mod health;
mod membership;
mod single_node;
mod tree;

pub use connection::{DEFAULT_DIR, Remote};
pub use tree::all_sessions;
