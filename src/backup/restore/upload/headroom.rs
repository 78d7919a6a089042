//! The limits of an upload, and the messages for a tree that exceeds them.

pub const TOO_MANY_NAMES: &str =
    "too many names are directly in the target and in what replaces it; restore it into a new directory";
pub const ABOVE_QUOTA: &str =
    "it holds more than a quota above it allows; raise that (see `keelfs quota`), or restore elsewhere";

/// How much more an upload may create. With more, the command that makes the tree visible would be refused.
#[derive(Clone, Copy)]
pub struct Headroom {
    /// The total size of the names directly in the target, which one log entry must move. Each name counts for its
    /// length plus [`EXCHANGED_NAME_BYTES`].
    ///
    /// [`EXCHANGED_NAME_BYTES`]: crate::limits::EXCHANGED_NAME_BYTES
    pub name_bytes: usize,
    /// The room in the quota of files. Each new name counts as one.
    pub files: u64,
    /// The room in the quota of bytes. Quotas count a file with hard links once for each name.
    pub bytes: u64,
}
