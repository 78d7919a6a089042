//! What a node tells a borrower about its delegation, and the images from which the borrower builds its
//! [shadow](super).

use crate::state::State;
use crate::state::inode::Inode;
use crate::state::locks::InodeLocks;
use crate::state::records::Dentry;
use crate::{Cause, Ino, LogIndex, Name, SessionId, Timestamp};
use bytes::Bytes;
use keelfs_base::limits::GRANT_INODES_MAX;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;

/// The status of a session's delegation after its latest entry. A node sends it in response to queued entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationStatus {
    pub delegation: Option<LogIndex>,
    /// Why the borrower is asked to return its delegation, or, if it has none, why none may begin now.
    pub recalled: Option<Cause>,
    /// The leader's wall clock when it stamped the latest entry of the queue. The borrower sets the times of changed
    /// files itself, and so estimates that wall clock from `clock` and `answered`.
    pub clock: Timestamp,
    /// The leader's wall clock when it responded. `None` if the leader is of an earlier release. Such releases must
    /// still be able to decode the status, so this field is sent separately, in the body of the response.
    #[serde(skip)]
    pub answered: Option<Timestamp>,
    /// The inodes that the latest grant has got.
    pub images: Vec<Image>,
    /// The format, the applied index and the wall time of the node's state.
    pub(super) format: u32,
    pub(super) applied: LogIndex,
    pub(super) wall: Timestamp,
    /// The unused inode numbers that are reserved for the session.
    pub(super) numbers: Range<u64>,
    pub(super) above: Above,
    /// The borrower has a scoped certificate.
    pub(super) is_scoped: bool,
}

/// What is at or above a delegated inode, and may refuse commands. The shadow cannot see that itself.
///
/// Earlier releases decode this as a `bool`, which covers the first two variants. They never get the third: it exists
/// from format 18 on, and a borrower must know the format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Above {
    #[default]
    Nothing,
    /// A quota, and possibly a folder too.
    Quota,
    /// A folder for temporary files.
    Folder,
}

/// A granted inode, with everything about it that a shadow needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    pub ino: Ino,
    pub(super) inode: Inode,
    pub(super) names: Vec<(Ino, Name, Dentry)>,
    pub(super) xattrs: Vec<(Bytes, Bytes)>,
    /// The offset and the length of each range that is no hole.
    pub(super) data: Vec<(u64, u32)>,
    pub(super) locks: Option<InodeLocks>,
}

impl State {
    /// `asked` are the inodes of the session's latest grant.
    pub fn delegation_status(&self, session: SessionId, asked: &[Ino]) -> DelegationStatus {
        let delegations = &self.delegations;
        let (Some(delegation), Some(queue)) = (delegations.active.get(&session), delegations.queues.get(&session))
        else {
            let recalled = delegations.is_view_waiting().then_some(Cause::View);
            return DelegationStatus { recalled, ..DelegationStatus::default() };
        };
        let granted: BTreeSet<Ino> =
            asked.iter().copied().take(GRANT_INODES_MAX).filter(|ino| delegations.holds(session, *ino)).collect();
        let above = if !delegation.quotas.is_empty() {
            Above::Quota
        } else if self.borrows_in_folder(session) {
            Above::Folder
        } else {
            Above::Nothing
        };
        DelegationStatus {
            delegation: Some(delegation.id),
            recalled: delegation.recalled,
            clock: queue.clock,
            answered: None,
            images: granted.into_iter().filter_map(|ino| self.image(ino, delegation.within)).collect(),
            format: self.format,
            applied: self.applied,
            wall: self.wall,
            numbers: queue.numbers.clone(),
            above,
            is_scoped: delegation.within.is_some(),
        }
    }

    /// `root` is the directory of a scoped certificate, which the client sees as [`Ino::ROOT`].
    fn image(&self, ino: Ino, root: Option<Ino>) -> Option<Image> {
        let inode = self.inodes.get(&ino)?.clone();
        let has_no_holes = inode.allocated() == inode.size();
        let data = if has_no_holes {
            // The shadow needs only to tell data from holes, so the ranges are as long as 32 bits allow.
            let length = |at| u32::try_from(inode.size().saturating_sub(at)).unwrap_or(u32::MAX);
            (0..inode.size()).step_by(u32::MAX as usize).map(|at| (at, length(at))).collect()
        } else {
            self.extents_of(ino).map(|(at, extent)| (at, extent.length)).collect()
        };
        let names = self.links_of(ino).filter_map(|(parent, name)| {
            let dentry = self.dentry(parent, &name)?;
            let shown_parent = if Some(parent) == root { Ino::ROOT } else { parent };
            Some((shown_parent, name, dentry))
        });
        let xattrs = self.xattrs_of(ino).map(|(name, value)| (name.clone(), value.clone())).collect();
        Some(Image { ino, inode, names: names.collect(), xattrs, data, locks: self.locks.get(ino).cloned() })
    }
}

#[cfg(test)]
mod tests {
    use super::Above;
    use keelfs_base::codec::encode;

    #[test]
    fn earlier_releases_can_read_whether_there_is_a_quota() {
        assert_eq!(encode("above", &[Above::Nothing, Above::Quota]), encode("above", &[false, true]));
    }
}
