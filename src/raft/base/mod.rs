//! What all other parts use: openraft's type parameters, formats, times, errors, the published states and their events.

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
