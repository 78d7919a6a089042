//! What the [scrub](super::scrub) remembers across restarts: how far it has come, and which bodies are damaged.
//!
//! A pass over a terabyte takes days, so it must not begin again at each start. Both sidecar files are only hints: they
//! are not synced, and a pass from the beginning finds again what they said.

use crate::base::blocking::{blocking, io_error};
use keelfs_base::codec;
use keelfs_fs::LogIndex;
use keelfs_log::Log;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;

const PROGRESS_FILE: &str = "scrub";
const DAMAGE_FILE: &str = "damage";
/// So many indexes fit into a sidecar file.
const DAMAGED_ENTRIES_MAX: usize = 24;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubProgress {
    /// The entry at which the current pass continues. `None`: no pass is in progress.
    pub next: Option<u64>,
    /// How many damaged or missing entries and bodies the pass has found before `next`, and has not repaired.
    pub unrepaired: u64,
    /// When the last complete pass ended, in seconds since 1970. `None`: there was none.
    pub ended_seconds: Option<u64>,
}

impl ScrubProgress {
    /// If the file is unreadable, the next pass starts at the beginning.
    pub async fn load(log: &Log) -> ScrubProgress {
        load(log, PROGRESS_FILE).await.unwrap_or_default()
    }

    /// A failure is only logged, because its only effect is that the next start verifies some data again.
    pub async fn save(self, log: &Log) {
        save(log, PROGRESS_FILE, self).await;
    }
}

pub async fn load_damage(log: &Log) -> io::Result<Vec<LogIndex>> {
    load(log, DAMAGE_FILE).await
}

pub async fn save_damage(log: &Log, mut entries: Vec<LogIndex>) {
    entries.truncate(DAMAGED_ENTRIES_MAX);
    save(log, DAMAGE_FILE, entries).await;
}

/// The value in a sidecar file, or the default if the file is missing.
pub(super) async fn load<T: DeserializeOwned + Default>(log: &Log, name: &'static str) -> io::Result<T> {
    let log = log.clone();
    match blocking(move || log.read_sidecar(name)).await? {
        Some(bytes) => codec::decode(name, &bytes).map_err(io_error),
        None => Ok(T::default()),
    }
}

async fn save(log: &Log, name: &'static str, value: impl Serialize + Send + 'static) {
    let log = log.clone();
    let durable = false;
    let write = move || log.write_sidecar(name, &codec::encode(name, &value).map_err(io_error)?, durable);
    if let Err(error) = blocking(write).await {
        tracing::debug!("cannot write the note {name}: {error}");
    }
}
