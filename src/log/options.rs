//! Settings of a log.

use keelfs_base::limits::SEGMENT_BYTES;

/// How a log is laid out and run.
#[derive(Clone, Debug)]
pub struct Options {
    /// Size of new segments. Existing ones keep their size.
    pub segment_bytes: u64,
    /// Bytes of recent entries that are kept in memory; their number is limited too. Queued entries are kept in
    /// addition.
    pub cache_bytes: usize,
    /// Must differ each time a directory is opened, because record checksums depend on it.
    pub seed: u64,
    pub threading: Threading,
}

/// Who runs the writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threading {
    /// A thread of the log.
    Own,
    /// The owner, with [`Log::pump`](super::Log::pump): for deterministic simulations.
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
