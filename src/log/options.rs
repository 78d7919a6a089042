//! Settings of a log.

use keelfs_base::limits::SEGMENT_BYTES;

/// How a log is laid out and run.
#[derive(Clone, Debug)]
pub struct Options {
    /// Size of new *segments*, the files of the log. Existing ones keep their size.
    pub segment_bytes: u64,
    /// The most bytes of recent entries that are kept in memory. The cache also limits the number of entries. Entries
    /// that are not durable yet stay in memory even beyond these limits.
    pub cache_bytes: usize,
    /// Each new segment gets a random *salt*, which is part of its checksums, so that old records in a reused file are
    /// invalid. The salts are derived from this seed, so it must differ each time a directory is opened.
    pub seed: u64,
    pub threading: Threading,
}

/// Who runs the *writer*, the part of the log that writes the queued records and syncs them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threading {
    /// The log starts a thread for the writer.
    Own,
    /// The owner of the log runs the writer by calling [`Log::pump`](super::Log::pump). For deterministic simulations.
    Pumped,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            segment_bytes: SEGMENT_BYTES,
            cache_bytes: 64 << 20,
            seed: uuid::Uuid::new_v4().as_u64_pair().0,
            threading: Threading::Own,
        }
    }
}
