//! Lets the owner keep an upgrade reversible.
//!
//! The *hold* is the owner's order not to raise the format, so that an earlier release can still read the state.
//!
//! The hold is an extended attribute of the tree's root. So it is replicated, outlasts the replacement of any node, and
//! is nothing new to an earlier release. Its name begins like those of the nightly backup's records, because released
//! versions treat these names as the hold needs it: backups omit them, a restore of the root keeps them, `rsync -X`
//! cannot see them, and since 0.10.0, full disks do not refuse them. The hold is not mistaken for such a record,
//! because its name has a colon, which no host name has, and its value is empty.

use keelfs_fs::syntax::FORMAT_HOLD_ATTRIBUTE;
use keelfs_fs::{Ino, Query, State};

pub fn is_format_held(state: &State) -> bool {
    state.answer(&Query::Xattr { ino: Ino::ROOT, name: FORMAT_HOLD_ATTRIBUTE.into() }).is_ok()
}
