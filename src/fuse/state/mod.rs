//! What a mount remembers between requests.

pub mod activity;
pub mod alias;
pub mod claims;
pub mod handles;
pub mod lock_table;
pub mod overlay;
pub mod prefetch;
pub mod replay;
