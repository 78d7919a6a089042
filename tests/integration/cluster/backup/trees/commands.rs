//! Random commands on one directory. Many are refused, which changes nothing.

use super::Tree;
use crate::common::random::{Choose, Rng};
use bytes::Bytes;
use keelfs_fs::*;

/// Far enough for nothing to expire during the test.
const YEAR_NS: u64 = 31_557_600_000_000_000;

pub struct Maker<'a> {
    tree: &'a Tree,
    rng: Rng,
    /// All that were ever created, and their names.
    directories: Vec<Ino>,
    others: Vec<Ino>,
    places: Vec<Location>,
}

impl Maker<'_> {
    pub fn new<'a>(tree: &'a Tree, path: &'static str, rng: Rng) -> Maker<'a> {
        let Answer::Attributes(top) = tree.ask(Query::Resolve { path: path.into() }) else { panic!("no {path}") };
        Maker { tree, rng, directories: vec![top.ino], others: Vec::new(), places: Vec::new() }
    }

    pub fn change(&mut self, commands: usize) {
        for _ in 0..commands {
            let command = match self.rng.u64(..10) {
                _ if self.others.len() < 3 => self.creation(),
                0..3 => self.creation(),
                3..5 => self.of_names(),
                5..7 => self.of_content(),
                _ => self.of_attributes(),
            };
            let body = (0..command.body_length()).map(|_| self.rng.u8(..)).collect();
            match self.tree.submit(command, body) {
                Some(Reply::Attributes(found))
                    if self.directories.contains(&found.ino) || self.others.contains(&found.ino) => {}
                Some(Reply::Attributes(new)) if new.kind == FileKind::Directory => self.directories.push(new.ino),
                Some(Reply::Attributes(new)) => self.others.push(new.ino),
                _ => {}
            }
        }
    }

    fn directory(&mut self) -> Ino {
        *self.rng.pick(&self.directories)
    }

    fn other(&mut self) -> Ino {
        *self.rng.pick(&self.others)
    }

    fn any(&mut self) -> Ino {
        if self.rng.percent(40) { self.directory() } else { self.other() }
    }

    fn text(&mut self) -> Vec<u8> {
        let letter = b'a' + self.rng.u8(..6);
        match self.rng.u64(..12) {
            0 => vec![letter; 255],
            1 => [vec![0xff; 120], vec![letter]].concat(),
            2 => ["é".repeat(60).as_bytes(), &[letter]].concat(),
            3 => [&b"-\n\\ =%\xfe"[..], &[letter]].concat(),
            _ => vec![letter],
        }
    }

    fn new_place(&mut self) -> Location {
        let place = Location { parent: self.directory(), name: Name::new(&self.text()).expect("a name") };
        self.places.push(place.clone());
        place
    }

    fn old_place(&mut self) -> Location {
        if self.places.is_empty() { self.new_place() } else { self.rng.pick(&self.places).clone() }
    }

    fn length(&mut self) -> u32 {
        *self.rng.pick(&[0, 1, 7, 511, 512, 513, 5000])
    }

    fn offset(&mut self) -> u64 {
        let limit = *self.rng.pick(&[10, 600, 600, 20_000, 3 << 20, 1 << 40]);
        self.rng.u64(..limit)
    }

    fn expiry(&mut self) -> ExpiryChange {
        let later = ExpiryChange::At { unix_seconds: 4_000_000_000 + self.rng.u64(..1 << 20) as i64 };
        *self.rng.pick(&[ExpiryChange::Keep, ExpiryChange::Clear, ExpiryChange::After { ns: YEAR_NS }, later])
    }

    fn creation(&mut self) -> Command {
        let (Location { parent, name }, mode, rdev) = (self.new_place(), self.rng.u32(..0o10000), self.rng.u32(..));
        let node = match self.rng.u64(..16) {
            0..4 => NewNode::Directory,
            4..7 => {
                return Command::Put {
                    parent,
                    name,
                    expected: Expected::Anything,
                    expiry: self.expiry(),
                    mode,
                    length: self.length(),
                };
            }
            7 => return Command::MakeNameless { parent, mode, umask: 0 },
            // It leads nowhere, because some programs follow it.
            8..10 => NewNode::Symlink { target: [b"missing/", &self.text()[..]].concat().into() },
            10 => NewNode::Fifo,
            11 => NewNode::Socket,
            12 => NewNode::CharDevice { rdev },
            13 => NewNode::BlockDevice { rdev },
            _ => NewNode::File,
        };
        Command::Make { parent, name, node, mode, umask: 0o22 }
    }

    fn of_names(&mut self) -> Command {
        let (from, to) = (self.old_place(), if self.rng.percent(70) { self.new_place() } else { self.old_place() });
        let Location { parent, name } = from.clone();
        match self.rng.u64(..13) {
            0..3 => Command::Link { ino: self.other(), parent: to.parent, name: to.name },
            3..5 => Command::LinkNameless { ino: self.other(), parent: to.parent, name: to.name },
            5..7 => Command::Unlink { parent, name, expected: None },
            7 => Command::RemoveDirectory { parent, name, expected: None },
            8 => Command::ExchangeEntries { directory: parent, name, inner: self.directory() },
            _ => {
                let mode = *self.rng.pick(&[
                    RenameMode::Replace,
                    RenameMode::NoReplace,
                    RenameMode::Exchange,
                    RenameMode::Whiteout,
                ]);
                Command::Rename { from, to, mode, moved: None, replaced: None }
            }
        }
    }

    fn of_content(&mut self) -> Command {
        use AllocateMode::*;
        let (ino, offset, length) = (self.other(), self.offset(), self.length());
        match self.rng.u64(..9) {
            0..3 => Command::Write { ino, offset, length },
            3 => Command::Overwrite { ino, offset, length },
            4 => Command::Append { ino, length },
            5 => Command::CopyRange {
                from: self.other(),
                from_offset: 0,
                to: ino,
                to_offset: offset,
                length: length.into(),
            },
            6 => Command::SetAttributes { ino, changes: AttributeChanges { size: Some(offset), ..Default::default() } },
            _ => {
                let mode =
                    *self.rng.pick(&[Extend, KeepSize, PunchHole, ZeroRange { keep_size: false }, Collapse, Insert]);
                Command::Allocate { ino, mode, offset, length: length.into() }
            }
        }
    }

    fn of_attributes(&mut self) -> Command {
        let (ino, name) = (self.any(), Bytes::from(*self.rng.pick(&["trusted.a", "trusted.b=%3D"])));
        match self.rng.u64(..16) {
            0..3 => Command::SetAttributes { ino, changes: self.changes() },
            3..5 => Command::SetXattr { ino, name, value: self.text().into(), mode: XattrMode::Any },
            5 => Command::RemoveXattr { ino, name },
            6..9 => {
                let (kind, acl) =
                    (*self.rng.pick(&[AclKind::Access, AclKind::Default]), self.rng.percent(80).then(|| self.acl()));
                Command::SetAcl { ino, kind, acl, keep_setgid: self.rng.percent(50) }
            }
            9 => Command::SetExpiry { ino, expiry: self.expiry() },
            10 if self.rng.percent(50) => Command::SetInsideTtl { ino: self.directory(), ttl_ns: YEAR_NS + 1 },
            10 if self.rng.percent(50) => Command::SetUnchangedTtl { ino: self.directory(), ttl_ns: YEAR_NS + 1 },
            10 => Command::SetDefaultTtl { ino: self.directory(), ttl_ns: self.rng.percent(70).then_some(YEAR_NS + 1) },
            // The copy of an ephemeral directory would expire during the comparison. It has a test of its own.
            11 => Command::SetEphemeral { ino, ephemeral: !self.directories.contains(&ino) },
            12 => Command::SetReplaceIf { ino, version: self.rng.percent(50).then_some(LogIndex(0)) },
            _ => {
                let mut limit = |highest| self.rng.percent(50).then(|| self.rng.u64(1..=highest));
                let quota = Quota { bytes: limit(20_000), files: limit(40) };
                Command::SetQuota { ino: self.directory(), quota }
            }
        }
    }

    fn changes(&mut self) -> AttributeChanges {
        let rng = &mut self.rng;
        let mut id = || rng.percent(50).then(|| *rng.pick(&[0, 5, 3_000_000]));
        let (uid, gid) = (id(), id());
        let mut time = || {
            let time =
                Timestamp { seconds: rng.u64(..1 << 32) as i64 - (1 << 31) + 1, nanos: rng.u32(..1_000_000_000) };
            rng.percent(50).then_some(TimeChange::To(time))
        };
        let (atime, mtime) = (time(), time());
        AttributeChanges { mode: rng.percent(50).then(|| rng.u32(..0o10000)), uid, gid, size: None, atime, mtime }
    }

    /// The owner, a user, the group, a mask, and the others.
    fn acl(&mut self) -> Bytes {
        let mut list = vec![2, 0, 0, 0];
        for (tag, id) in [(1, u32::MAX), (2, 1234), (4, u32::MAX), (16, u32::MAX), (32, u32::MAX)] {
            list.extend([tag, 0, self.rng.u8(..8), 0].into_iter().chain(id.to_le_bytes()));
        }
        list.into()
    }
}
