//! The basic parts of a replica, which all other modules of this crate use. Nothing here talks to another node.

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
