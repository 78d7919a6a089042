//! Restores only one directory of some archives, for `--only`.
//!
//! It is not enough to skip the members outside the directory: a file with hard links has its data only with its first
//! name. If `a/f` and `b/g` are the same file, then `--only b` needs the member `a/f`, which may even be in an earlier
//! archive of the chain.
//!
//! So the archives are read twice. The first pass finds, for each name that remains after the last archive, the member
//! that has its content. The second pass yields only those members, under their paths from the selected directory.

use super::member_tree::{Described, MemberTree};
use super::tasks::Failed;
use keelfs_archive::{Item, Member, MemberKind, Reader};
use std::collections::HashMap;

#[derive(Clone, Copy)]
struct Position {
    /// Counted from 0.
    archive: usize,
    /// Counted from 1 in each archive.
    member: u64,
    is_directory: bool,
}

/// The first pass, through all archives.
#[derive(Default)]
pub struct Selector {
    /// For each name, the position of the member that has its content.
    tree: MemberTree<Position>,
}

/// The second pass, through one archive.
#[derive(Default)]
pub struct Selection {
    /// For each selected member that was not read yet, by its number: the paths under which it is restored.
    wanted: HashMap<u64, Vec<Vec<u8>>>,
    /// The number of the last member that was read.
    member_number: u64,
    reading: Reading,
    /// Further names of the selected files. They are yielded as hard links, after the end of the archive.
    links: Vec<Member>,
}

#[derive(Default, PartialEq, Eq)]
enum Reading {
    #[default]
    Skipping,
    /// In a selected member, whose data is yielded too.
    Selected,
    Ended,
}

impl Selector {
    /// Archives are counted from 0, and the members of each from 1.
    pub fn add(&mut self, archive: usize, number: u64, member: Member) -> Result<(), Failed> {
        let is_directory = matches!(member.kind, MemberKind::Directory { .. });
        self.tree.add(member.path, &member.kind, Position { archive, member: number, is_directory })
    }

    /// One selection for each of so many `archives`. `None`: no directory has this path after the last archive.
    pub fn select(&self, directory: &[u8], archives: usize) -> Option<Vec<Selection>> {
        let top = self.tree.names.get(directory)?;
        if let Described::Member(Position { is_directory: false, .. }) = top {
            return None;
        }

        let mut selections: Vec<Selection> = (0..archives).map(|_| Selection::default()).collect();
        // The selected directory becomes the top, which has the empty path.
        let names = std::iter::once((&b""[..], top)).chain(self.tree.below(directory));
        for (path, described) in names {
            if let Described::Member(Position { archive, member, .. }) = described {
                selections[*archive].wanted.entry(*member).or_default().push(path.into());
            }
        }
        Some(selections)
    }
}

impl Selection {
    pub fn next_item(&mut self, reader: &mut Reader) -> Result<Option<Item>, String> {
        while self.reading != Reading::Ended {
            match reader.next_item()? {
                Some(Item::Member(member, data)) => {
                    self.member_number += 1;
                    match self.wanted.remove(&self.member_number) {
                        Some(paths) => {
                            self.reading = Reading::Selected;
                            return Ok(Some(Item::Member(self.rename(member, paths), data)));
                        }
                        None => self.reading = Reading::Skipping,
                    }
                }
                Some(data @ Item::Data { .. }) if self.reading == Reading::Selected => return Ok(Some(data)),
                Some(Item::Data { .. }) => {}
                None if self.wanted.is_empty() => self.reading = Reading::Ended,
                // The archive has fewer members than in the first pass.
                None => return Err("it has changed while it was read; repeat the restore".into()),
            }
        }
        Ok(self.links.pop().map(|link| Item::Member(link, None)))
    }

    /// Give the member the first of these paths, and queue a hard link for each other path. `paths` is never empty.
    fn rename(&mut self, mut member: Member, mut paths: Vec<Vec<u8>>) -> Member {
        member.path = paths.swap_remove(0);
        if let MemberKind::Directory { names } = &mut member.kind {
            // Deleted names are not selected at all, so the list is not needed.
            *names = None;
        }
        for path in paths {
            let kind = MemberKind::Link { to: member.path.clone() };
            // A link shares the extended attributes of its file, which `member` restores.
            self.links.push(Member { path, kind, xattrs: Vec::new(), ..member });
        }
        member
    }
}
