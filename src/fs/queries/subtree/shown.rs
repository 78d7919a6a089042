//! Adapts answers for a client with a scoped certificate: paths begin at the directory, and names outside are not
//! counted.

use super::translate::Subtree;
use crate::state::touched::Object;
use crate::{
    Answer, Attributes, Details, FileKind, Ino, LockHolder, LogIndex, Query, QuotaUse, Refusal, SessionId,
    SnapshotEntry,
};
use bytes::Bytes;
use keelfs_base::limits::PATH_BYTES_MAX;

impl Subtree<'_> {
    /// Adapt attributes, and hide the identity of another session's lock. [`answers`](super::answers) has refused or
    /// adapted the other kinds of answer that could reveal too much.
    pub(super) fn shown_answer(&self, query: &Query, answer: Answer) -> Answer {
        match answer {
            Answer::Attributes(_) | Answer::Directory { .. } => answer.map_attributes(|found| self.shown(found)),
            Answer::Lock(Some(holder)) if !is_own(query, &holder) => {
                // No session and no process has the number 0.
                Answer::Lock(Some(LockHolder { session: SessionId(0), pid: 0, ..holder }))
            }
            Answer::Bytes(_)
            | Answer::Content(_)
            | Answer::Offset(_)
            | Answer::Lock(_)
            | Answer::LockStanding(_)
            | Answer::Usage(_)
            | Answer::Sessions(_)
            | Answer::Locks { .. }
            | Answer::Space(_)
            | Answer::Quotas(_)
            | Answer::Delegations(_)
            | Answer::Losses(_)
            | Answer::Incidents(_)
            | Answer::Flag(_)
            | Answer::Snapshots(_)
            | Answer::SnapshotSizes(_)
            | Answer::SnapshotSettings(_)
            | Answer::Differences(_)
            | Answer::Details(_) => answer,
        }
    }

    /// Attributes as the client may see them.
    pub fn shown(&self, attributes: Attributes) -> Attributes {
        let is_root = attributes.ino == self.root;
        let may_have_names_outside = attributes.kind != FileKind::Directory && attributes.nlink > 1;
        let nlink = if may_have_names_outside && !self.is_whole_tree() {
            self.cached_link_count(attributes.ino)
        } else {
            attributes.nlink
        };
        Attributes { ino: if is_root { Ino::ROOT } else { attributes.ino }, nlink, ..attributes }
    }

    /// A listing may show one file many times.
    fn cached_link_count(&self, ino: Ino) -> u32 {
        *self.link_counts.borrow_mut().entry(ino).or_insert_with(|| self.count_links(ino))
    }

    /// The number of an inode's names within the directory.
    fn count_links(&self, ino: Ino) -> u32 {
        let links = self.state.derived.all_links(ino);
        u32::try_from(links.filter(|(parent, _)| self.branch.contains(*parent)).count()).unwrap_or(u32::MAX)
    }

    /// `None` if the client may not see the directory in that snapshot.
    pub(super) fn shown_snapshot(&self, entry: SnapshotEntry) -> Option<SnapshotEntry> {
        // Asking in the client's name checks that it may see this directory, and adapts the attributes too.
        match self.answer(&Query::Attributes { ino: entry.directory.ino }).value {
            Ok(Answer::Attributes(directory)) => Some(SnapshotEntry { directory, ..entry }),
            _ => None,
        }
    }

    /// One path of an inode, beginning at the directory. `None` if the inode has no such path, or the path is too long.
    pub(super) fn path_inside(&self, ino: Ino) -> Option<Bytes> {
        let names = self.names_to(ino)?.into_iter().rev().flat_map(|object| match object {
            Object::Name(_, name) => [b"/", name.as_bytes()].concat(),
            // `names_to` returns only names.
            Object::Inode(_) => Vec::new(),
        });
        Some(names.collect::<Bytes>()).filter(|path| path.len() <= PATH_BYTES_MAX)
    }

    /// The directory keeps its real number here, because the client asks for the next page by the last number that it
    /// got.
    pub(super) fn shown_quota(&self, quota: QuotaUse) -> QuotaUse {
        let path = match quota.path.strip_prefix(self.state.path_of(self.root).as_slice()) {
            Some(b"") => Bytes::from_static(b"/"),
            Some(inside) => Bytes::copy_from_slice(inside),
            // The path is missing or too long, and reads `<inode N>`. It cannot be a path from outside, because the
            // quota is within the directory.
            None => quota.path,
        };
        QuotaUse { path, ..quota }
    }

    /// An incremental backup must know the moves of all directories above a file. The client cannot ask about those
    /// above its own, so their moves count as moves of this directory.
    pub(super) fn root_details(&self) -> Result<Details, Refusal> {
        let details = self.state.details(self.root)?;
        let above = self.state.derived.upwards(self.root).filter_map(|ino| self.state.inodes.get(&ino));
        let moved = above.map(|directory| directory.moved()).fold(details.moved, LogIndex::max);
        Ok(Details { moved, ..details })
    }
}

fn is_own(query: &Query, holder: &LockHolder) -> bool {
    matches!(query, Query::TestLock { session, .. } if *session == holder.session)
}
