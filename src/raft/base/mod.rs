//! What all other parts use: openraft's type parameters, formats, times, errors, and the published states.

pub mod blocking;
pub mod clock;
pub mod errors;
pub mod pauses;
pub mod payload;
pub mod published;
pub mod settings;
pub mod types;
pub mod views;
