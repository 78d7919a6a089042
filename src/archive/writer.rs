//! Writes a backup.

use super::acl;
use super::header::{self, BLOCK_BYTES, Field, Header};
use super::record::{self, PaxRecord};
use super::types::{Content, END, End, ListedName, Member, MemberKind, PIECES, START, Segment, Start, XATTR};
use keelfs_fs::AclKind;
use serde::Serialize;
use std::io::{self, Write};
use xxhash_rust::xxh3::Xxh3;

/// The longest list of the exact pieces of a file, in bytes. bsdtar refuses extended headers above 1 MiB.
const PIECES_BYTES_MAX: usize = 768 << 10;

/// After a file, its [blocks](Content::blocks) must be written.
pub struct Writer<'a> {
    out: &'a mut (dyn Write + Send),
    hash: Box<Xxh3>,
    pub members: u64,
    pub bytes: u64,
}

impl<'a> Writer<'a> {
    pub fn new(out: &'a mut (dyn Write + Send), start: &Start) -> io::Result<Writer<'a>> {
        let mut writer = Writer { out, hash: Box::new(Xxh3::new()), members: 0, bytes: 0 };
        writer.comment(START, start)?;
        Ok(writer)
    }

    pub fn member(&mut self, member: &Member) -> io::Result<()> {
        let Encoded { header, records, long_names, map } = Encoded::of(member);
        if !records.is_empty() {
            self.extended(b'x', &records)?;
        }
        for (flag, name) in long_names {
            self.extended(flag, &[&name[..], b"\0"].concat())?;
        }
        self.write(&header.sealed())?;
        self.members += 1;
        self.write(&map)
    }

    /// Data of the last file.
    pub fn write(&mut self, data: &[u8]) -> io::Result<()> {
        self.hash.update(data);
        self.bytes += data.len() as u64;
        self.out.write_all(data)
    }

    /// The data of the last file is complete.
    pub fn pad(&mut self) -> io::Result<()> {
        let used = (self.bytes % BLOCK_BYTES as u64) as usize;
        if used == 0 { Ok(()) } else { self.write(&[0; BLOCK_BYTES][used..]) }
    }

    /// Write the end, without which the archive is not valid.
    pub fn finish(mut self) -> io::Result<()> {
        self.write(&[0; 2 * BLOCK_BYTES])?;
        let end = End { members: self.members, checksum: format!("{:032x}", self.hash.digest128()) };
        self.comment(END, &end)
    }

    fn comment(&mut self, mark: &str, value: &impl Serialize) -> io::Result<()> {
        let text = format!("{mark}{}", serde_json::to_string(value)?);
        let record = record::encode([PaxRecord { key: b"comment", value: text.as_bytes() }]);
        self.extended(b'g', &record)
    }

    fn extended(&mut self, flag: u8, data: &[u8]) -> io::Result<()> {
        let mut header = Header::new(flag);
        header.set_text(header::NAME, if matches!(flag, b'x' | b'g') { b"././@PaxHeader" } else { b"././@LongLink" });
        header.set_number(header::MODE, 0o644);
        header.set_number(header::SIZE, data.len() as u64);
        self.write(&header.sealed())?;
        self.write(data)?;
        self.pad()
    }
}

/// All that precedes the data of a member.
struct Encoded {
    header: Header,
    /// Of the extended header.
    records: Vec<u8>,
    /// The headers of GNU tar for long names, by their types.
    long_names: Vec<(u8, Vec<u8>)>,
    /// Of a file with holes.
    map: Vec<u8>,
}

impl Encoded {
    fn of(member: &Member) -> Encoded {
        let header = Header::new(flag(&member.kind));
        let mut encoded = Encoded { header, records: Vec::new(), long_names: Vec::new(), map: Vec::new() };
        let mut name = [b"./", &member.path[..]].concat();
        match &member.kind {
            MemberKind::File(content) => encoded.content(content, &mut name),
            MemberKind::Directory { names } => {
                name.extend((!member.path.is_empty()).then_some(b'/'));
                names.iter().for_each(|names| encoded.add("GNU.dumpdir", encode_names(names)));
            }
            MemberKind::Symlink { target } => encoded.text(header::LINK, ("linkpath", b'K'), target),
            MemberKind::Link { to } => encoded.text(header::LINK, ("linkpath", b'K'), &[b"./", &to[..]].concat()),
            MemberKind::Fifo => {}
            MemberKind::CharDevice { rdev } | MemberKind::BlockDevice { rdev } => {
                encoded.header.set_number(header::MAJOR, libc::major((*rdev).into()).into());
                encoded.header.set_number(header::MINOR, libc::minor((*rdev).into()).into());
            }
        }
        encoded.text(header::NAME, ("path", b'L'), &name);
        encoded.attributes(member);
        encoded
    }

    fn add(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.records.extend(record::encode([PaxRecord { key: key.as_ref(), value: value.as_ref() }]));
    }

    fn number(&mut self, field: Field, key: &str, number: u64) {
        if !self.header.set_number(field, number) {
            self.add(key, number.to_string());
        }
    }

    /// Readers convert a record from UTF-8 to their locale, and fail if they cannot. So only ASCII goes there.
    fn text(&mut self, field: Field, (key, flag): (&str, u8), text: &[u8]) {
        match text.len() > field.len() {
            true if text.is_ascii() => self.add(key, text),
            true => self.long_names.push((flag, text.to_vec())),
            false => {}
        }
        self.header.set_text(field, text);
    }

    fn content(&mut self, content: &Content, name: &mut Vec<u8>) {
        let blocks = content.blocks();
        let stored: u64 = blocks.iter().map(|block| block.length).sum();
        if stored < content.size {
            self.map = encode_map(&blocks, content.size);
            self.add("GNU.sparse.major", "1");
            self.add("GNU.sparse.minor", "0");
            // A program that does not know holes then leaves the real name alone.
            if name.is_ascii() {
                self.add("GNU.sparse.name", std::mem::replace(name, b"./GNUSparseFile.0/file".into()));
            }
            self.add("GNU.sparse.realsize", content.size.to_string());
        }
        if let Some(segments) = content.segments.as_ref().filter(|segments| **segments != blocks) {
            let pieces: Vec<_> = segments.iter().map(|piece| format!("{},{}", piece.offset, piece.length)).collect();
            let comment = format!("{PIECES}{}", pieces.join(","));
            if comment.len() <= PIECES_BYTES_MAX {
                self.add("comment", comment);
            }
        }
        self.number(header::SIZE, "size", self.map.len() as u64 + stored);
    }

    fn attributes(&mut self, member: &Member) {
        self.header.set_number(header::MODE, member.mode.into());
        self.header.set_number(header::MTIME, member.mtime.seconds.try_into().unwrap_or(0));
        self.number(header::UID, "uid", member.uid.into());
        self.number(header::GID, "gid", member.gid.into());
        // Also for a further name of a file: some programs set its time again.
        self.add("mtime", record::time(member.mtime));
        self.add("atime", record::time(member.atime));
        for (name, value) in &member.xattrs {
            match AclKind::named(name).and_then(|kind| Some((kind, acl::text(value)?))) {
                Some((AclKind::Access, text)) => self.add("SCHILY.acl.access", text),
                Some((AclKind::Default, text)) => self.add("SCHILY.acl.default", text),
                None => {}
            }
            self.add([XATTR.as_bytes(), &record::escaped(name)].concat(), value);
        }
    }
}

fn flag(kind: &MemberKind) -> u8 {
    match kind {
        MemberKind::File(_) => b'0',
        MemberKind::Link { .. } => b'1',
        MemberKind::Symlink { .. } => b'2',
        MemberKind::CharDevice { .. } => b'3',
        MemberKind::BlockDevice { .. } => b'4',
        MemberKind::Directory { .. } => b'5',
        MemberKind::Fifo => b'6',
    }
}

/// The map of GNU's sparse format 1.0: decimal numbers in lines. An empty segment at the end stands for a hole there.
fn encode_map(segments: &[Segment], size: u64) -> Vec<u8> {
    let ends_with_data = segments.last().is_some_and(|last| last.end() == size);
    let last = (!ends_with_data).then_some(Segment { offset: size, length: 0 });
    let all = || segments.iter().chain(&last);
    let mut map = format!("{}\n", all().count()).into_bytes();
    all().for_each(|segment| map.extend(format!("{}\n{}\n", segment.offset, segment.length).bytes()));
    map.resize(map.len().next_multiple_of(BLOCK_BYTES), 0);
    map
}

/// Each name after a letter for its type, followed by a NUL; and another one at the end. GNU tar expects them in order.
fn encode_names(names: &[ListedName]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for ListedName { name, is_directory } in names {
        bytes.push(if *is_directory { b'D' } else { b'Y' });
        bytes.extend(name);
        bytes.push(0);
    }
    bytes.push(0);
    bytes
}
