//! Decides which parts of a window are worth a rewrite.
//!
//! A rewrite frees dead bytes, and *joins* adjacent extents into one. Its *gain* is the disk space that it saves, plus
//! a fixed number of bytes for each join.
//!
//! Rewriting every window after every small write would copy far more than clients write. For example, a window has one
//! body of 900 KiB, and 100 small appends after it. Only the appends should be rewritten. So the extents of a window
//! are grouped by their bodies, and the groups are sorted: first those whose rewrite would cost disk space, and then
//! the others from the largest to the smallest.
//!
//! A rewrite takes a *tail* of that list: the groups from some position to the end. The longest tail that satisfies one
//! of two rules is chosen:
//!
//! 1. The gain is large compared with the bytes to copy. Only the writes of clients make bytes dead, so this rule
//!    copies in proportion to what clients write.
//! 2. The rewrite joins many extents of small bodies. Each byte then moves into a much larger body, which can happen
//!    only a few times.
//!
//! A rewrite can cost disk space if a copy of the file or a manual snapshot also uses an old body: the same bytes are
//! then stored twice. A tail is never rewritten if it costs more space than it saves.
//!
//! A scheduled snapshot keeps an old body only until it is deleted automatically, so the dead bytes of that body count
//! as saved. Until then, the rewrite takes more disk space and memory, so it needs [`SpareCapacity::Plenty`].

mod examine;
mod rules;
mod window;

pub use examine::{FragmentedWindow, RewritePolicy, SpareCapacity};
pub(super) use rules::GAIN_BYTES_MIN;
pub use window::Window;
pub(super) use window::{commands, copied};
