//! This machine's part of the nightly backup: its [`settings`], one [`run`], and the [`report`] to the cluster.

pub mod report;
pub mod run;
pub mod settings;
