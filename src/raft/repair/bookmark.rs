//! What the scrub remembers across restarts. A pass over a terabyte takes days.

use crate::base::blocking::{blocking, io_error};
use keelfs_base::codec;
use keelfs_log::Log;
use serde::{Deserialize, Serialize};

const NOTE: &str = "scrub";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bookmark {
    /// The entry at which the current pass continues. `None`: it has ended.
    pub next: Option<u64>,
    /// The damaged parts before that entry which were not repaired.
    pub unrepaired: u64,
    /// When a pass last ended, since 1970.
    pub ended_seconds: Option<u64>,
}

impl Bookmark {
    pub async fn load(log: &Log) -> Bookmark {
        let log = log.clone();
        let note = blocking(move || Ok(log.named_note(NOTE))).await.unwrap_or_default();
        note.and_then(|note| codec::decode(NOTE, &note).ok()).unwrap_or_default()
    }

    /// After a failure, the next start reads some data again.
    pub async fn save(self, log: &Log) {
        let log = log.clone();
        let write = move || log.write_named_note(NOTE, &codec::encode(NOTE, &self).map_err(io_error)?, false);
        if let Err(error) = blocking(write).await {
            tracing::debug!("cannot note how far the scrub is: {error}");
        }
    }
}
