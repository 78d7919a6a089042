//! Decides which parts of a file are worth defragmenting. Each *window*, a mebibyte of the file, is decided separately.
//!
//! Each write stores its data in the *body* of a log entry, and a file is a list of *extents*, which are ranges of such
//! bodies. Small writes split a file into many extents, and leave *dead* bytes in older bodies: bytes that no file uses
//! any more.
//!
//! A *rewrite* copies extents into one new body, so that the old bodies can be freed. It also *joins* adjacent extents
//! into one, which saves memory and makes reads faster. The *gain* of a rewrite is the disk space that it saves, plus a
//! fixed number of bytes for each join.
//!
//! Rewriting every window after every small write would copy far more than clients write. For example, a window has one
//! body of 900 KiB, and 100 small appends after it. Only the appends should be rewritten. So the extents of a window
//! are grouped by their bodies, and the groups are listed in this order:
//!
//! * first the groups whose rewrite would cost disk space;
//! * then the other groups, from the largest to the smallest.
//!
//! A rewrite takes a *tail* of that list: the groups from some position to the end. In the example, the tail begins
//! after the 900 KiB. The longest tail that satisfies one of two rules is chosen:
//!
//! 1. The gain is large compared with the bytes to copy. Only the writes of clients make bytes dead, so this rule
//!    copies in proportion to what clients write. For a tail of 300 KiB, for example, the gain must be:
//!    * 100 KiB, a third, if the file is *idle* (not written for a while) and no snapshot uses the bodies;
//!    * otherwise 300 KiB if the tail is the whole list, and 1200 KiB, four times as much, if some groups stay.
//! 2. The rewrite joins many extents, and no body has more than two fifths of the tail's bytes. This rule causes little
//!    copying, because each byte moves into a much larger body, which can happen only a few times.
//!
//! A rewrite can cost disk space if a copy of the file or a manual snapshot also uses an old body: the same bytes are
//! then stored twice. A tail is never rewritten if it costs more space than it saves.
//!
//! A scheduled snapshot keeps an old body too, but only until the snapshot is deleted automatically. So the dead bytes
//! of that body count as saved. Until the deletion, however, the rewrite takes more disk space and memory. So it takes
//! place only while the cluster has enough of both ([`SpareCapacity::Plenty`]).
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
