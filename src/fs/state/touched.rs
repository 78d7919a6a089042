//! What a command changes, and what an answer depends on.
//!
//! Whoever keeps an answer uses this to know which log entries make it outdated: those that touch something on which
//! the answer depends. A command may touch more than it changes, but never less.
//!
//! An answer about an inode also depends on the inode's names. So a command that knows only a name, such as `Put`,
//! touches that name, and the number of the inode behind it need not be known. Whatever touches a name also touches its
//! directory. So for a file with many names, the directories stand for most of them.

use super::State;
use crate::syntax::{self, Virtual};
use crate::{Answer, Attributes, Command, FileKind, Ino, Name, Query, Refusal, Request, RestoreStep, SessionId, Step};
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

impl Command {
    /// What this command touches. `None`: it depends on the state to which the command is applied ([`State::touched`]).
    pub fn touched(&self) -> Option<Vec<Object>> {
        let named = |parent: &Ino, name: &Name| [Object::Inode(*parent), Object::Name(*parent, name.clone())];
        Some(match self {
            Command::CloseSession
            | Command::EndSession { .. }
            | Command::Expire { .. }
            | Command::ExchangeEntries { .. }
            | Command::Restore(RestoreStep::Exchange { .. }) => return None,
            Command::OpenSession { .. }
            | Command::Tick
            | Command::Node(_)
            | Command::Lock { .. }
            | Command::CancelLock { .. }
            | Command::ReleaseOwner { .. }
            | Command::MakeNameless { .. }
            | Command::SetLifetime { .. }
            | Command::Closed { .. }
            | Command::Barrier
            | Command::Stage { .. } => Vec::new(),
            Command::PutFile { parent, source, name, .. } => [named(parent, &source.0), named(parent, name)].concat(),
            Command::Transaction(all) => {
                let names = all.steps.iter().flat_map(Step::locations).flat_map(|at| named(&at.parent, &at.name));
                names.chain(all.pieces().map(Object::Inode)).collect()
            }
            Command::KeepAlive { closed } => closed.iter().map(|ino| Object::Inode(*ino)).collect(),
            Command::Make { parent, name, .. }
            | Command::Unlink { parent, name, .. }
            | Command::RemoveDirectory { parent, name, .. }
            | Command::Put { parent, name, .. }
            | Command::Restore(RestoreStep::Make { parent, name, .. }) => named(parent, name).into(),
            Command::Link { ino, parent, name }
            | Command::LinkNameless { ino, parent, name }
            | Command::Restore(RestoreStep::Link { ino, parent, name }) => {
                [&named(parent, name)[..], &[Object::Inode(*ino)]].concat()
            }
            Command::Rename { from, to, .. } => [named(&from.parent, &from.name), named(&to.parent, &to.name)].concat(),
            Command::Restore(RestoreStep::Rename { directory, name, to, .. }) => {
                [named(directory, name), named(directory, to)].concat()
            }
            Command::CopyRange { from, to, .. } => vec![Object::Inode(*from), Object::Inode(*to)],
            Command::Write { ino, .. }
            | Command::Overwrite { ino, .. }
            | Command::Append { ino, .. }
            | Command::Replace { ino, .. }
            | Command::Allocate { ino, .. }
            | Command::SetAttributes { ino, .. }
            | Command::SetXattr { ino, .. }
            | Command::RemoveXattr { ino, .. }
            | Command::SetAcl { ino, .. }
            | Command::SetReplaceIf { ino, .. }
            | Command::SetExpiry { ino, .. }
            | Command::SetDefaultTtl { ino, .. }
            | Command::SetEphemeral { ino, .. }
            | Command::SetQuota { ino, .. }
            | Command::Restore(RestoreStep::Write { ino, .. }) => vec![Object::Inode(*ino)],
        })
    }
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
            (Query::Lookup { parent, name }, Err(Refusal::NoSuchName)) => {
                found.push(Object::Name(*parent, name.clone()));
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
                | Query::Seek { ino, .. },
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
        self.inodes.get(&ino).is_some_and(|inode| inode.xattr_bytes == 0)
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
        let has_one_name = self.kind == FileKind::Directory || self.nlink == 1;
        has_one_name.then(|| [Object::Name(parent, name.clone()), Object::Inode(self.ino)])
    }
}
