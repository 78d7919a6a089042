//! What a command changes, and what an answer depends on, so that caches can tell which log entries outdate an answer.
//!
//! An *object* is an inode or a name. A command *touches* the objects that it may change. It may touch more than it
//! changes, but never less. The *dependencies* of an answer are the objects from which it was computed. For example,
//! the lookup of `/a` depends on the name `a` in the root, which an `Unlink` touches, and on the inode of the file,
//! which a `Write` touches.
//!
//! Two rules connect inodes and names:
//!
//! * An answer about an inode also depends on each name that refers to the inode, because a command such as `Put` has
//!   no inode number, and touches only the name and its directory.
//! * A command that touches a name also touches its directory. So an answer about a file with many hard links lists
//!   [`DEPENDENT_NAMES_MAX`] names, and instead of the remaining names only their directories.

use super::State;
use crate::interface::description::Operand;
use crate::syntax::{self, Virtual};
use crate::{Answer, Attributes, Command, FileKind, Ino, Name, Query, Refusal, Request, RestoreStep, SessionId};
use keelfs_base::bugs::{self, Bug};
use keelfs_base::limits::{DEPENDENT_DIRECTORIES_MAX, DEPENDENT_NAMES_MAX, OBJECTS_MAX};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Object {
    /// An inode with its attributes and its content. The content of a directory is its list of names.
    Inode(Ino),
    /// The inode that a name in a directory refers to, if any.
    Name(Ino, Name),
}

/// Stands for all snapshots, and for everything in them.
pub(crate) const SNAPSHOTS: Object = Object::Inode(Ino::SNAPSHOTS);

struct Uncacheable;

impl Command {
    /// `None` if the command alone does not tell what it touches. Then [`State::touched`] has the answer.
    pub fn touched(&self) -> Option<Vec<Object>> {
        let description = self.describe();
        let mut objects = Vec::new();
        for operand in description.operands {
            match operand {
                Operand::Inode(ino) | Operand::WithDirectories(ino) | Operand::Tree(ino) | Operand::Released(ino) => {
                    objects.push(Object::Inode(ino));
                }
                Operand::Name(parent, name) => {
                    objects.extend([Object::Inode(parent), Object::Name(parent, name.clone())])
                }
                // A deliberate bug for the simulation: a cached "no such name" survives the delegation of a directory.
                Operand::Granted(ino) if bugs::is_enabled(Bug::GrantWithoutMarker) => objects.push(Object::Inode(ino)),
                Operand::Granted(ino) => objects.extend([Object::Inode(ino), missing_names(ino)]),
                // The command changes nothing of these that a cache may keep.
                Operand::Read(_) | Operand::CheckedName(..) | Operand::Mentioned(_) => {}
            }
        }
        objects.dedup();
        (!description.touches_more).then_some(objects)
    }
}

/// The object that stands for all names that a directory does not have. Only a grant touches it: the borrower may
/// create names before the log has them, so no other cache may go on saying that a name is missing.
///
/// The object is encoded as an inode whose number has the top bit set, so that earlier releases can decode it.
fn missing_names(directory: Ino) -> Object {
    Object::Inode(Ino(directory.0 | 1 << 63))
}

impl State {
    /// What this request touches if it is the next one that is applied to this state.
    pub fn touched(&self, request: &Request) -> Vec<Object> {
        // No request exceeds this limit, so the default is never used.
        self.touched_up_to(request, usize::MAX).unwrap_or_default()
    }

    /// As [`State::touched`], with bounded work. `None` if the request touches more than `limit` objects.
    pub fn touched_up_to(&self, request: &Request, limit: usize) -> Option<Vec<Object>> {
        match &request.command {
            Command::Expire { ino, .. } => at_most(limit, self.touched_by_removal(*ino)),
            Command::ExchangeEntries { directory, inner, .. }
            | Command::Restore(RestoreStep::Exchange { directory, inner, .. }) => {
                at_most(limit, self.touched_by_exchange(*directory, *inner))
            }
            Command::Restore(RestoreStep::Merge { directory, name, inner, only_adds, .. }) => {
                // Without a plan, the merge is refused.
                let plan = self.plan_merge(*directory, name, *inner, *only_adds);
                at_most(limit, plan.iter().flat_map(|plan| plan.touched()))
            }
            Command::Restore(RestoreStep::MergePartial { directory, name, inner, source, .. }) => {
                let plan = self.plan_partial_merge(*directory, name, *inner, *source);
                at_most(limit, plan.iter().flat_map(|plan| plan.touched()))
            }
            Command::CloseSession => at_most(limit, self.touched_by_end(request.session)),
            Command::EndSession { session, .. } => at_most(limit, self.touched_by_end(*session)),
            // The arms above cover all commands for which `Command::touched` returns `None`.
            other => at_most(limit, other.touched().unwrap_or_default().into_iter()),
        }
    }

    /// The end of a session may delete its ephemeral files and its orphans.
    fn touched_by_end(&self, session: SessionId) -> impl Iterator<Item = Object> + '_ {
        let ephemerals = self.derived.ephemerals_of(session).flat_map(|ino| self.touched_by_removal(ino));
        let orphans = self.holds_of(session).map(Object::Inode);
        ephemerals.chain(orphans)
    }

    fn touched_by_removal(&self, ino: Ino) -> impl Iterator<Item = Object> + '_ {
        let names = self.links_of(ino).flat_map(|(parent, name)| [Object::Inode(parent), Object::Name(parent, name)]);
        [Object::Inode(ino)].into_iter().chain(names)
    }

    /// `None` means that the answer must not be cached: it depends on the time, on too many objects, or on an inode
    /// that this state does not have.
    pub fn dependencies(&self, query: &Query, answer: &Result<Answer, Refusal>) -> Option<Vec<Object>> {
        self.list_dependencies(query, answer).ok()
    }

    fn list_dependencies(&self, query: &Query, answer: &Result<Answer, Refusal>) -> Result<Vec<Object>, Uncacheable> {
        let is_about_snapshots =
            || matches!(query, Query::Snapshots { .. }) || query.inode().and_then(Ino::snapshot).is_some();
        let mut found = Vec::new();
        match (query, answer) {
            // The inode may be created later, and a command such as `Make` does not touch the inode that it creates.
            (_, Err(Refusal::NoSuchInode)) => return Err(Uncacheable),
            _ if is_about_snapshots() => found.push(SNAPSHOTS),
            (Query::Lookup { parent, name }, Err(Refusal::NoSuchName)) => {
                found.extend([Object::Name(*parent, name.clone()), missing_names(*parent)]);
            }
            // All names of the inode are covered, and so also the name that a lookup has asked for.
            (Query::Lookup { .. } | Query::Attributes { .. }, Ok(Answer::Attributes(attributes))) => {
                self.add_inode_and_names(attributes.ino, &mut found)?;
            }
            (Query::Parent { ino }, Ok(Answer::Attributes(parent))) => {
                self.add_inode_and_names(*ino, &mut found)?;
                self.add_inode_and_names(parent.ino, &mut found)?;
            }
            (Query::ReadDirectory { ino, .. }, Ok(Answer::Directory { entries, .. })) => {
                self.add_inode_and_names(*ino, &mut found)?;
                let inodes: BTreeSet<Ino> = entries.iter().map(|entry| entry.attributes.ino).collect();
                for listed in inodes {
                    self.add_inode_and_names(listed, &mut found)?;
                }
            }
            (Query::Xattr { ino, name }, _) if self.is_volatile(*ino, name, answer) => return Err(Uncacheable),
            (Query::Xattr { ino, .. }, Ok(_) | Err(Refusal::NoSuchXattr))
            | (
                Query::ReadLink { ino }
                | Query::ListXattrs { ino }
                | Query::Content { ino, .. }
                | Query::Seek { ino, .. }
                | Query::EmptyBlock { ino, .. },
                Ok(_),
            ) => self.add_inode_and_names(*ino, &mut found)?,
            _ => return Err(Uncacheable),
        }
        Ok(found)
    }

    /// Whether this answer about an attribute may change although its inode is not touched, as with the time.
    fn is_volatile(&self, ino: Ino, name: &[u8], answer: &Result<Answer, Refusal>) -> bool {
        let Some(bare_name) = syntax::virtual_name(name) else { return false };
        match Virtual::named(bare_name) {
            Some(Virtual::Version) => false,
            // An inode gets a deadline untouched when a directory above it is moved into a folder for temporary files.
            // That cannot happen in the root, where each read of the cs733 protocol asks for this attribute.
            Some(Virtual::Ttl) => answer.is_ok() || self.derived.parents(ino).any(|parent| parent != Ino::ROOT),
            _ => true,
        }
    }

    /// Fails if there are too many objects.
    fn add_inode_and_names(&self, ino: Ino, found: &mut Vec<Object>) -> Result<(), Uncacheable> {
        found.push(Object::Inode(ino));
        let mut names = self.links_of(ino);
        found.extend(names.by_ref().take(DEPENDENT_NAMES_MAX).map(|(parent, name)| Object::Name(parent, name)));

        // The remaining names are represented by their directories.
        if let Some((next_directory, _)) = names.next() {
            let directories = self.derived.parents_from(ino, next_directory).map(Object::Inode);
            found.extend(at_most(DEPENDENT_DIRECTORIES_MAX, directories).ok_or(Uncacheable)?);
        }
        if found.len() <= OBJECTS_MAX { Ok(()) } else { Err(Uncacheable) }
    }

    /// Whether this inode exists, and has no extended attributes, which include access lists. The inode may be in a
    /// snapshot.
    pub fn has_no_xattrs(&self, ino: Ino) -> bool {
        self.tree_of(ino).and_then(|tree| tree.inode(ino.live())).is_ok_and(|inode| inode.xattr_bytes == 0)
    }
}

/// `None` if there are more than `limit` objects.
pub(crate) fn at_most(limit: usize, mut objects: impl Iterator<Item = Object>) -> Option<Vec<Object>> {
    let found = objects.by_ref().take(limit).collect();
    objects.next().is_none().then_some(found)
}

impl Attributes {
    /// What these attributes depend on if they were found at this name. `None`: the inode may have other names.
    pub fn dependencies_at(&self, parent: Ino, name: &Name) -> Option<[Object; 2]> {
        if self.ino.snapshot().is_some() {
            // The only dependency is repeated, to fill the array.
            return Some([SNAPSHOTS; 2]);
        }
        // A directory always has one name, whatever its `nlink` is.
        let has_one_name = self.kind == FileKind::Directory || self.nlink == 1;
        has_one_name.then(|| [Object::Name(parent, name.clone()), Object::Inode(self.ino)])
    }
}
