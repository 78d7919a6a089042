//! Whether the extents in one *window*, a mebibyte of a file, are worth a rewrite.
//!
//! A *rewrite* copies extents into one new body. That helps in two ways. It frees the *dead* bytes of the old bodies,
//! which no file uses any more. And it *joins* adjacent extents into one, which saves memory and makes reads faster.
//!
//! The *gain* of a rewrite counts both: the disk space that the rewrite saves, and `EXTENT_BYTES` for each join.
//!
//! Rewriting every window after every small write would copy far more than clients write. So the extents of a window
//! are grouped by their bodies, and the groups that should rather stay are listed first: those whose rewrite would cost
//! disk space, and then the others, from the largest to the smallest. The longest tail of this list that satisfies one
//! of the following rules is rewritten. For example, a window has one body of 900 KiB, and 100 small appends after it.
//! Only the appends are rewritten.
//!
//! 1. The gain is large enough for the bytes that the rewrite copies. If the file is *idle* (not written for a while)
//!    and no snapshot uses the bodies, a third of these bytes is enough. Otherwise the gain must equal these bytes, or
//!    four times as many if some groups stay. This rule causes little copying, because only writes of clients make
//!    bytes dead.
//! 2. The rewrite joins many extents, and no body has more than two fifths of the bytes. This rule causes little
//!    copying, because each byte moves into a much larger body, which can happen only a few times.
//!
//! A rewrite can cost disk space if a copy of the file or a manual snapshot also uses an old body: the same bytes are
//! then stored twice. A tail is never rewritten if it costs more space than it saves.
//!
//! A scheduled snapshot keeps an old body too, but only until the snapshot is deleted automatically. So a rewrite
//! counts as saving that body's dead bytes, but takes place only while the cluster has [`SpareCapacity::Plenty`].
//!
//! [`examine`] makes the list of groups for a window, and [`rules`] chooses the tail. [`window`] defines windows, and
//! packs the chosen extents into commands.

mod examine;
mod rules;
mod window;

pub use examine::{FragmentedWindow, RewritePolicy, SpareCapacity};
pub(super) use rules::GAIN_BYTES_MIN;
pub use window::Window;
pub(super) use window::{commands, copied};
