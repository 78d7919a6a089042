//! Takes one directory from archives.
//!
//! The data of a hard link is stored with its first name, which may be outside the directory and in an earlier archive.
//! So the archives are read twice. The first pass finds the member that each name has in the end, and the second pass
//! yields only those members. The cluster then stores neither other directories nor what an increment deletes.

use super::member_tree::MemberTree;
use super::tasks::Failed;
use crate::archive::{Item, Member, MemberKind, Reader};
use std::collections::HashMap;

/// Where a member is.
#[derive(Clone, Copy)]
struct Position {
    archive: usize,
    member: u64,
    is_directory: bool,
}

/// The first pass.
#[derive(Default)]
pub struct Selector {
    tree: MemberTree<Position>,
}

/// The second pass through one archive.
#[derive(Default)]
pub struct Selection {
    /// The new paths of each member that is still to come, by its number.
    wanted: HashMap<u64, Vec<Vec<u8>>>,
    /// The number of the last member that was read.
    member: u64,
    wants_data: bool,
    /// Further names of files. They follow at the end of the archive.
    links: Vec<Member>,
    has_ended: bool,
}

impl Selector {
    /// Archives are counted from 0, and the members of each from 1.
    pub fn add(&mut self, archive: usize, number: u64, member: Member) -> Result<(), Failed> {
        let is_directory = matches!(member.kind, MemberKind::Directory { .. });
        self.tree.add(member.path, &member.kind, Position { archive, member: number, is_directory })
    }

    /// A selection for each of so many archives. `None`: they leave no directory at this path.
    pub fn select(&self, directory: &[u8], archives: usize) -> Option<Vec<Selection>> {
        let top = self.tree.names.get(directory).filter(|top| top.is_none_or(|top| top.is_directory))?;
        let mut selections: Vec<Selection> = (0..archives).map(|_| Selection::default()).collect();
        for (path, position) in [(&b""[..], top)].into_iter().chain(self.tree.below(directory)) {
            if let Some(Position { archive, member, .. }) = position {
                selections[*archive].wanted.entry(*member).or_default().push(path.into());
            }
        }
        Some(selections)
    }
}

impl Selection {
    /// As [`Reader::next_item`], with paths from the selected directory.
    pub fn next_item(&mut self, reader: &mut Reader) -> Result<Option<Item>, String> {
        while !self.has_ended {
            match reader.next_item()? {
                Some(Item::Member(member, data)) => {
                    self.member += 1;
                    let paths = self.wanted.remove(&self.member);
                    self.wants_data = paths.is_some();
                    if let Some(paths) = paths {
                        return Ok(Some(Item::Member(self.rename(member, paths), data)));
                    }
                }
                Some(data) if self.wants_data => return Ok(Some(data)),
                Some(_) => {}
                None if self.wanted.is_empty() => self.has_ended = true,
                None => return Err("it has changed while it was read; repeat the restore".into()),
            }
        }
        Ok(self.links.pop().map(|link| Item::Member(link, None)))
    }

    /// `paths` is not empty.
    fn rename(&mut self, mut member: Member, mut paths: Vec<Vec<u8>>) -> Member {
        member.path = paths.swap_remove(0);
        if let MemberKind::Directory { names } = &mut member.kind {
            // The first pass has applied the deletions.
            *names = None;
        }
        for path in paths {
            let kind = MemberKind::Link { to: member.path.clone() };
            self.links.push(Member { path, kind, xattrs: Vec::new(), ..member });
        }
        member
    }
}
