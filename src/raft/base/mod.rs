//! What all other layers use. Nothing here talks to another node.
//!
//! * [`types`], [`payload`] and [`settings`] adapt openraft: its type parameters, our stored formats, its
//!   configuration.
//! * [`published`] holds the newest state for queries, [`history`] the latest events, and [`views`] the older states
//!   that backups read.
//! * [`clock`] gives a leader the cluster time. With that time, [`barrier`] refuses delayed commands, and
//!   [`late_bodies`] keeps their bodies for the next attempt.
//! * [`blocking`] and [`pauses`] say how tasks wait, [`syncs`] notices a slow disk, and [`errors`] records a failure.

pub mod barrier;
pub mod blocking;
pub mod clock;
pub mod errors;
pub mod history;
pub mod late_bodies;
pub mod pauses;
pub mod payload;
pub mod published;
pub mod settings;
pub mod syncs;
pub mod types;
pub mod views;
