//! What a command changes, and what an answer depends on.
//!
//! Whoever keeps an answer uses this to know which log entries make it outdated: those that touch something on which
//! the answer depends. A command may touch more than it changes, but never less.
//!
//! An answer about an inode also depends on the inode's names. So a command that knows only a name, such as `Put`,
//! touches that name, and the number of the inode behind it need not be known. Whatever touches a name also touches its
//! directory. So for a file with many names, the directories stand for most of them.

use super::State;
use crate::interface::description::Operand;
use crate::syntax::{self, Virtual};
use crate::{Answer, Attributes, Command, FileKind, Ino, Name, Query, Refusal, Request, RestoreStep, SessionId};
use keelfs_base::bugs::{self, Bug};
use keelfs_base::limits::{DEPENDENT_DIRECTORIES_MAX, DEPENDENT_NAMES_MAX, OBJECTS_MAX};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A part of the state that entries touch and answers depend on.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Object {
    /// An inode with its attributes and its content. The content of a directory is its list of names.
    Inode(Ino),
    /// The inode that a name in a directory refers to, if any.
    Name(Ino, Name),
}

pub(crate) const SNAPSHOTS: Object = Object::Inode(Ino::SNAPSHOTS);

impl Command {
    /// What this command touches. `None`: it depends on the state to which the command is applied ([`State::touched`]).
    pub fn touched(&self) -> Option<Vec<Object>> {
        let (description, mut objects) = (self.describe(), Vec::new());
        for operand in description.operands {
            match operand {
                Operand::Inode(ino) | Operand::WithDirectories(ino) | Operand::Tree(ino) | Operand::Released(ino) => {
                    objects.push(Object::Inode(ino));
                }
                Operand::Name(parent, name) => {
                    objects.extend([Object::Inode(parent), Object::Name(parent, name.clone())])
                }
                Operand::Granted(ino) if bugs::is_enabled(Bug::GrantWithoutMarker) => objects.push(Object::Inode(ino)),
                Operand::Granted(ino) => objects.extend([Object::Inode(ino), marker(ino)]),
                Operand::Read(_) | Operand::CheckedName(..) | Operand::Mentioned(_) => {}
            }
        }
        objects.dedup();
        (!description.touches_more).then_some(objects)
    }
}

/// Stands for all missing names of a directory. Only grants touch it. Earlier releases take it for an inode.
fn marker(directory: Ino) -> Object {
    Object::Inode(Ino(directory.0 | 1 << 63))
}

impl State {
    /// What this request touches if it is the next one that is applied to this state.
    pub fn touched(&self, request: &Request) -> Vec<Object> {
        self.touched_up_to(request, usize::MAX).unwrap_or_default()
    }

    /// The same, with bounded work. `None`: more than `limit` objects.
    pub fn touched_up_to(&self, request: &Request, limit: usize) -> Option<Vec<Object>> {
        match &request.command {
            Command::Expire { ino, .. } => at_most(limit, self.around(*ino)),
            Command::ExchangeEntries { directory, inner, .. }
            | Command::Restore(RestoreStep::Exchange { directory, inner, .. }) => {
                at_most(limit, self.touched_by_exchange(*directory, *inner))
            }
            Command::Restore(RestoreStep::Merge { directory, name, inner, only_adds, .. }) => {
                let plan = self.plan_merge((*directory, name), *inner, *only_adds);
                at_most(limit, plan.iter().flat_map(|plan| plan.touched()))
            }
            Command::CloseSession => at_most(limit, self.touched_by_end(request.session)),
            Command::EndSession { session, .. } => at_most(limit, self.touched_by_end(*session)),
            other => at_most(limit, other.touched().into_iter().flatten()),
        }
    }

    fn touched_by_end(&self, session: SessionId) -> impl Iterator<Item = Object> + '_ {
        let ephemerals = self.derived.ephemerals.range((session, Ino(0))..=(session, Ino(u64::MAX)));
        ephemerals.flat_map(|(_, ino)| self.around(*ino)).chain(self.holds_of(session, Ino(0)).map(Object::Inode))
    }

    /// An inode, its names, and their directories.
    fn around(&self, ino: Ino) -> impl Iterator<Item = Object> + '_ {
        let names = self.links_of(ino).flat_map(|(parent, name)| [Object::Inode(parent), Object::Name(parent, name)]);
        [Object::Inode(ino)].into_iter().chain(names)
    }

    /// What an answer of this state depends on. `None`: on the time, on too much, or on an inode that this state does
    /// not have.
    pub fn dependencies(&self, query: &Query, answer: &Result<Answer, Refusal>) -> Option<Vec<Object>> {
        let mut found = Vec::new();
        match (query, answer) {
            (_, Err(Refusal::NoSuchInode)) => return None,
            _ if matches!(query, Query::Snapshots { .. }) || query.inode().and_then(Ino::snapshot).is_some() => {
                found.push(SNAPSHOTS)
            }
            (Query::Lookup { parent, name }, Err(Refusal::NoSuchName)) => {
                found.extend([Object::Name(*parent, name.clone()), marker(*parent)]);
            }
            (Query::Lookup { .. } | Query::Attributes { .. }, Ok(Answer::Attributes(attributes))) => {
                self.add_inode(attributes.ino, &mut found)?;
            }
            (Query::Parent { ino }, Ok(Answer::Attributes(parent))) => {
                self.add_inode(*ino, &mut found)?;
                self.add_inode(parent.ino, &mut found)?;
            }
            (Query::ReadDirectory { ino, .. }, Ok(Answer::Directory { entries, .. })) => {
                self.add_inode(*ino, &mut found)?;
                let inodes: BTreeSet<Ino> = entries.iter().map(|entry| entry.attributes.ino).collect();
                inodes.into_iter().try_for_each(|ino| self.add_inode(ino, &mut found))?;
            }
            (Query::Xattr { name, .. }, _) if is_volatile(name, answer) => return None,
            (Query::Xattr { ino, .. }, Ok(_) | Err(Refusal::NoSuchXattr))
            | (
                Query::ReadLink { ino }
                | Query::ListXattrs { ino }
                | Query::Content { ino, .. }
                | Query::Seek { ino, .. }
                | Query::EmptyBlock { ino, .. },
                Ok(_),
            ) => self.add_inode(*ino, &mut found)?,
            _ => return None,
        }
        Some(found)
    }

    /// `None`: that is too much.
    fn add_inode(&self, ino: Ino, found: &mut Vec<Object>) -> Option<()> {
        found.push(Object::Inode(ino));
        let mut names = self.links_of(ino);
        found.extend(names.by_ref().take(DEPENDENT_NAMES_MAX).map(|(parent, name)| Object::Name(parent, name)));
        if let Some((next, _)) = names.next() {
            found.extend(at_most(DEPENDENT_DIRECTORIES_MAX, self.derived.parents_from(ino, next).map(Object::Inode))?);
        }
        (found.len() <= OBJECTS_MAX).then_some(())
    }

    /// Whether this inode has neither extended attributes nor access lists.
    pub fn has_no_xattrs(&self, ino: Ino) -> bool {
        self.tree_of(ino).and_then(|tree| tree.inode(ino.live())).is_ok_and(|inode| inode.xattr_bytes == 0)
    }
}

/// `None`: there are more than `limit` objects.
pub(crate) fn at_most(limit: usize, mut objects: impl Iterator<Item = Object>) -> Option<Vec<Object>> {
    let found = objects.by_ref().take(limit).collect();
    objects.next().is_none().then_some(found)
}

/// Whether this answer about an extended attribute may change although its inode is not touched: with the time, or with
/// a lock.
fn is_volatile(name: &[u8], answer: &Result<Answer, Refusal>) -> bool {
    match syntax::virtual_name(name).map(Virtual::named) {
        None | Some(Some(Virtual::Version)) => false,
        Some(Some(Virtual::Ttl)) => answer.is_ok(),
        Some(_) => true,
    }
}

impl Attributes {
    /// What these attributes depend on if they were found at this name. `None`: the inode may have other names.
    pub fn dependencies_at(&self, parent: Ino, name: &Name) -> Option<[Object; 2]> {
        if self.ino.snapshot().is_some() {
            return Some([SNAPSHOTS; 2]);
        }
        let has_one_name = self.kind == FileKind::Directory || self.nlink == 1;
        has_one_name.then(|| [Object::Name(parent, name.clone()), Object::Inode(self.ino)])
    }
}
