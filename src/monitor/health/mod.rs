//! The state of a cluster, and what it means for its operator. `keelfs status`, `keelfs top`, `keelfs doctor` and the
//! status page all show the same [`Overview`].
//!
//! The caller asks each node for its status and its metrics, and makes a [`NodeReport`] of them. Pure functions then
//! find the [`Problem`]s in all reports, and the worst problem gives the *verdict*: healthy, needs attention, or
//! unavailable.
//!
//! The other input is the *roster*: the list of the members, as one node knows it. Only the leader's roster says which
//! members respond.
//!
//! | file | contents |
//! |---|---|
//! | `series` | how to read a value from the text of the metrics |
//! | `report`, `gather` | what each node says about itself, and asking all nodes for that |
//! | `readiness` | which voters the majority can rely on |
//! | `problem`, `problems` | what needs attention, and what to do about it |
//! | `watch` | the overview, and the rates between two overviews |
//! | the others | one topic each |
//!
//! Whoever makes an overview asks every node directly, instead of relying on what one node knows of the others. So it
//! does not matter which node serves the status page. If nodes disagree, as about who leads, the overview has the
//! report of each.

mod backups;
mod catching_up;
pub mod clients;
mod clock_offset;
mod clocks;
mod formats;
mod gather;
mod incidents;
mod links;
mod losses;
mod nodes;
mod problem;
mod problems;
mod readers;
mod readiness;
mod report;
pub mod samples;
mod series;
mod setup;
mod snapshots;
#[cfg(test)]
mod tests;
mod watch;
mod witnesses;
mod work;

pub use clock_offset::ClockOffset;
pub use clocks::{CLOCK_ADVICE, of_clocks};
pub use formats::format;
pub use gather::{gather, gather_members};
pub use incidents::IncidentReport;
pub use losses::LossReport;
pub use nodes::{damage, in_files, of_nodes};
pub use problem::{ClusterHealth, Problem, Severity};
pub use problems::{of_backups, of_losses, of_snapshots, problems, summary};
pub use readers::ReadersReport;
pub use readiness::Readiness;
pub use report::{KeysReport, NodeReport, leader, with_lags};
pub use series::value;
pub use setup::setup;
pub use setup::{TO_RESTART_IN_TURN, old_program};
pub use snapshots::SnapshotsReport;
pub use watch::{Member, Overview, Storage, Watch};
pub use witnesses::{WitnessReport, is_witness};
pub use work::{Rate, Rates};
