//! The basic parts of a replica, which all other modules of this crate use. Nothing here talks to another node.
//!
//! * [`types`], [`payload`] and [`settings`] adapt openraft: its type parameters, our stored formats, its
//!   configuration.
//! * [`published`] holds the newest state for queries, [`history`] the latest changes of files for watchers, and
//!   [`views`] the older states that backups read.
//! * [`clock`] gives a leader the cluster time. With that time, [`barrier`] refuses commands that were delayed on their
//!   way. [`late_bodies`] keeps the data of those commands, so that the client need not send it again.
//! * [`pending`] lists the proposals in flight, for their retries.
//! * [`blocking`] runs slow work without delaying heartbeats, and [`pauses`] lets periodic tasks wake up together.
//! * [`hold`] tells whether the administrator has forbidden upgrades of the state's format, so that the nodes can still
//!   return to an earlier release.
//! * [`syncs`] notices a slow disk, and [`errors`] records the failure that ends a replica.
//! * [`giving_way`] lets other nodes lead in place of a leader with a bad disk or bad links.

pub mod barrier;
pub mod blocking;
pub mod clock;
pub mod errors;
pub mod giving_way;
pub mod history;
pub mod hold;
pub mod late_bodies;
pub mod pauses;
pub mod payload;
pub mod pending;
pub mod published;
pub mod settings;
pub mod syncs;
pub mod types;
pub mod views;
