//! What a command changes, and what an answer depends on.
//!
//! Whoever keeps an answer uses this to know which log entries make it outdated: those that touch something on which the answer
//! depends. A command may touch more than it changes, but never less.
//!
//! An answer about an inode also depends on the inode's names. So a command that knows only a name, such as `Put`, touches that
//! name, and the number of the inode behind it need not be known.

use super::command::{Command, Request};
use super::query::{Answer, Query};
use super::reply::Refusal;
use super::state::State;
use super::types::{Attributes, FileKind, Ino, Name};
use super::words::{self, Virtual};
use serde::{Deserialize, Serialize};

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
            | Command::ExchangeEntries { .. } => return None,
            Command::OpenSession { .. }
            | Command::Tick
            | Command::Node(_)
            | Command::Lock { .. }
            | Command::CancelLock { .. }
            | Command::ReleaseOwner { .. }
            | Command::MakeNameless { .. } => Vec::new(),
            Command::KeepAlive { closed } => closed.iter().map(|ino| Object::Inode(*ino)).collect(),
            Command::Make { parent, name, .. }
            | Command::Unlink { parent, name, .. }
            | Command::RemoveDirectory { parent, name, .. }
            | Command::Put { parent, name, .. } => named(parent, name).into(),
            Command::Link { ino, parent, name } | Command::LinkNameless { ino, parent, name } => {
                [&named(parent, name)[..], &[Object::Inode(*ino)]].concat()
            }
            Command::Rename { from, to, .. } => [named(&from.parent, &from.name), named(&to.parent, &to.name)].concat(),
            Command::CopyRange { from, to, .. } => vec![Object::Inode(*from), Object::Inode(*to)],
            Command::Write { ino, .. }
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
            | Command::SetQuota { ino, .. } => vec![Object::Inode(*ino)],
        })
    }
}

impl State {
    /// What this request touches if it is the next one that is applied to this state.
    pub fn touched(&self, request: &Request) -> Vec<Object> {
        let session = match &request.command {
            Command::Expire { ino, .. } => return self.around(*ino).collect(),
            Command::ExchangeEntries { directory, name, inner } => {
                return self.touched_by_exchange(*directory, name, *inner);
            }
            Command::CloseSession => request.session,
            Command::EndSession { session, .. } => *session,
            other => return other.touched().unwrap_or_default(),
        };
        let ephemerals = self.derived.ephemerals.range((session, Ino(0))..=(session, Ino(u64::MAX)));
        let orphans = self.orphans_of(session, Ino(0), usize::MAX);
        ephemerals.flat_map(|(_, ino)| self.around(*ino)).chain(orphans.into_iter().map(Object::Inode)).collect()
    }

    /// An inode, its names, and their directories.
    fn around(&self, ino: Ino) -> impl Iterator<Item = Object> + '_ {
        let names = self.links_of(ino).flat_map(|(parent, name)| [Object::Inode(parent), Object::Name(parent, name)]);
        [Object::Inode(ino)].into_iter().chain(names)
    }

    /// What an answer of this state depends on. `None`: on the time, on too much, or on an inode that this state does not have.
    pub fn dependencies(&self, query: &Query, answer: &Result<Answer, Refusal>) -> Option<Vec<Object>> {
        let mut found = Vec::new();
        match (query, answer) {
            (Query::Lookup { parent, name }, Err(Refusal::NoSuchName)) => {
                found.push(Object::Name(*parent, name.clone()));
            }
            (Query::Lookup { .. } | Query::Attributes { .. }, Ok(Answer::Attributes(attributes))) => {
                self.add_inode(attributes.ino, &mut found);
            }
            (Query::Parent { ino }, Ok(Answer::Attributes(parent))) => {
                self.add_inode(*ino, &mut found);
                self.add_inode(parent.ino, &mut found);
            }
            (Query::ReadDirectory { ino, .. }, Ok(Answer::Directory { entries, .. })) => {
                self.add_inode(*ino, &mut found);
                entries.iter().for_each(|entry| self.add_inode(entry.attributes.ino, &mut found));
            }
            (Query::Xattr { name, .. }, _) if is_volatile(name, answer) => return None,
            (Query::Xattr { ino, .. }, Ok(_) | Err(Refusal::NoSuchXattr))
            | (
                Query::ReadLink { ino }
                | Query::ListXattrs { ino }
                | Query::Content { ino, .. }
                | Query::Seek { ino, .. },
                Ok(_),
            ) => self.add_inode(*ino, &mut found),
            _ => return None,
        }
        Some(found)
    }

    fn add_inode(&self, ino: Ino, found: &mut Vec<Object>) {
        found.push(Object::Inode(ino));
        found.extend(self.links_of(ino).map(|(parent, name)| Object::Name(parent, name)));
    }

    /// Whether this inode has neither extended attributes nor access lists.
    pub fn has_no_xattrs(&self, ino: Ino) -> bool {
        self.inodes.get(&ino).is_some_and(|inode| inode.xattr_bytes == 0)
    }
}

/// Whether this answer about an extended attribute may change although its inode is not touched: with the time, or with a lock.
fn is_volatile(name: &[u8], answer: &Result<Answer, Refusal>) -> bool {
    match words::virtual_name(name).map(Virtual::named) {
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
