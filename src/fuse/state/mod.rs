//! What a mount remembers between requests.

pub mod activity;
pub mod alias;
pub mod claims;
pub mod handles;
pub mod holders;
pub mod lock_table;
pub mod loss_record;
pub mod losses;
pub mod open_files;
pub mod outage;
pub mod overlay;
pub mod prefetch;
pub mod queue_note;
pub mod refusals;
pub mod replay;
