//! The subcommands that report on a cluster. They change no file of the user: `bench` removes the files that it
//! creates, and `check --repair` only replaces damaged data by intact copies.

pub mod bench;
pub mod check;
pub mod doctor;
pub mod locks;
pub mod metrics;
pub mod sessions;
pub mod status;
pub mod top;
