//! The *hold* of the format: the owner's order not to raise the format of the state, so that all nodes can still return
//! to the earlier release.
//!
//! The hold is an extended attribute of the tree's root. So it is replicated, outlasts the replacement of any node, and
//! is nothing new to an earlier release. Its name begins like those of the nightly backup's records, because released
//! versions treat these names as the hold needs it: backups omit them, a restore of the root keeps them, `rsync -X`
//! cannot see them, and full disks do not refuse them. No host name contains a colon, and an empty value is no record.

use keelfs_fs::{Ino, Query, State};

/// The format is held while the root has this attribute, whatever its value.
pub const FORMAT_HOLD_ATTRIBUTE: &str = "trusted.keelfs.nightly.:format-hold";

pub fn is_format_held(state: &State) -> bool {
    state.answer(&Query::Xattr { ino: Ino::ROOT, name: FORMAT_HOLD_ATTRIBUTE.into() }).is_ok()
}
