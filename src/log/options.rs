//! Settings of a log.

use keelfs_base::limits::SEGMENT_BYTES;

#[derive(Clone, Debug)]
pub struct Options {
    /// The size of new segments. Existing ones keep their size.
    pub segment_bytes: u64,
    /// The most bytes of recent entries that are kept in memory. Entries that are not durable yet stay even beyond this
    /// limit.
    pub cache_bytes: usize,
    /// The salts of new segments are derived from this seed, so it must differ each time a directory is opened.
    pub seed: u64,
    pub threading: Threading,
}

/// Who runs the writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threading {
    /// The log starts a thread for the writer.
    Own,
    /// The owner of the log calls [`Log::pump`](super::Log::pump). For deterministic simulations.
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
