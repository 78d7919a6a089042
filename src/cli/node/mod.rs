//! The subcommands that create, run and change nodes.
//!
//! Most users need only `setup` and `invite`, which prepare a whole machine. `keys`, `init`, `join` and `serve` take
//! the same steps one by one. The work itself is done by the module `machine`.

pub mod generate;
pub mod invite;
pub mod join;
pub mod keys;
pub mod log;
pub mod member;
pub mod reboot;
pub mod recover;
pub mod reload;
pub mod serve;
pub mod setup;
pub mod systemd;
