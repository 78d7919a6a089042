//! Writes a backup as a tar archive in the pax format. GNU tar and bsdtar must be able to extract the result.

use super::acl;
use super::flag;
use super::header::{self, BLOCK_BYTES, Field, Header};
use super::record::{self, PaxRecord};
use super::types::{Content, END, End, ListedName, Member, MemberKind, PIECES, START, Segment, Start, XATTR};
use keelfs_fs::AclKind;
use serde::Serialize;
use std::io::{self, Write};
use xxhash_rust::xxh3::Xxh3;

/// bsdtar refuses extended headers above 1 MiB.
const PIECES_BYTES_MAX: usize = 768 << 10;

/// Writes one archive. Call [`Writer::member`] for each name. After a regular file, [write](Writer::write) the bytes of
/// the ranges that [`Content::blocks`] returns, and call [`Writer::pad`].
pub struct Writer<'a> {
    out: &'a mut (dyn Write + Send),
    hash: Box<Xxh3>,
    pub members: u64,
    /// How many bytes were written, including the headers.
    pub bytes: u64,
}

impl<'a> Writer<'a> {
    pub fn new(out: &'a mut (dyn Write + Send), start: &Start) -> io::Result<Writer<'a>> {
        let mut writer = Writer { out, hash: Box::new(Xxh3::new()), members: 0, bytes: 0 };
        writer.comment(START, start)?;
        Ok(writer)
    }

    /// Write all that precedes the data of a member.
    pub fn member(&mut self, member: &Member) -> io::Result<()> {
        let Encoded { header, records, long_names, map } = Encoded::of(member);
        if !records.is_empty() {
            self.auxiliary_header(flag::EXTENDED, &records)?;
        }
        for (flag, name) in long_names {
            self.auxiliary_header(flag, &[&name[..], b"\0"].concat())?;
        }
        self.write(&header.sealed())?;
        self.members += 1;
        self.write(&map)
    }

    /// Write data of the last member.
    pub fn write(&mut self, data: &[u8]) -> io::Result<()> {
        self.hash.update(data);
        self.bytes += data.len() as u64;
        self.out.write_all(data)
    }

    /// Fill the last block with zeros, after all data of a member.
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
        self.auxiliary_header(flag::GLOBAL, &record)
    }

    /// Write a header that is no member itself, and its data. The name and the mode in such a header are only
    /// conventional.
    fn auxiliary_header(&mut self, type_flag: u8, data: &[u8]) -> io::Result<()> {
        let is_pax = matches!(type_flag, flag::EXTENDED | flag::GLOBAL);
        let mut header = Header::new(type_flag);
        header.set_text(header::NAME, if is_pax { b"././@PaxHeader" } else { b"././@LongLink" });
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
    records: Vec<u8>,
    /// The long paths and link targets that cannot go into records, each with the type flag of its header.
    long_names: Vec<(u8, Vec<u8>)>,
    /// Empty unless the file has holes.
    map: Vec<u8>,
}

impl Encoded {
    fn of(member: &Member) -> Encoded {
        let header = Header::new(type_flag(&member.kind));
        let mut encoded = Encoded { header, records: Vec::new(), long_names: Vec::new(), map: Vec::new() };
        let mut name = [b"./", &member.path[..]].concat();
        match &member.kind {
            MemberKind::File(content) => encoded.set_content(content, &mut name),
            MemberKind::Directory { names } => {
                if !member.path.is_empty() {
                    name.push(b'/');
                }
                if let Some(names) = names {
                    encoded.add("GNU.dumpdir", encode_names(names));
                }
            }
            MemberKind::Symlink { target } => encoded.set_link_target(target),
            MemberKind::Link { to } => encoded.set_link_target(&[b"./", &to[..]].concat()),
            MemberKind::Fifo => {}
            MemberKind::CharDevice { rdev } | MemberKind::BlockDevice { rdev } => {
                encoded.header.set_number(header::MAJOR, libc::major((*rdev).into()).into());
                encoded.header.set_number(header::MINOR, libc::minor((*rdev).into()).into());
            }
        }
        encoded.set_text(header::NAME, "path", flag::GNU_LONG_NAME, &name);
        encoded.set_attributes(member);
        encoded
    }

    fn add(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.records.extend(record::encode([PaxRecord { key: key.as_ref(), value: value.as_ref() }]));
    }

    fn set_number_or_record(&mut self, field: Field, key: &str, number: u64) {
        let fits = self.header.set_number(field, number);
        if !fits {
            self.add(key, number.to_string());
        }
    }

    fn set_link_target(&mut self, target: &[u8]) {
        self.set_text(header::LINK, "linkpath", flag::GNU_LONG_LINK, target);
    }

    /// A text that is too long for its field is also stored completely: in a record with this `key`, or in a separate
    /// header with the type `gnu_flag`.
    fn set_text(&mut self, field: Field, key: &str, gnu_flag: u8, text: &[u8]) {
        if text.len() > field.len() {
            // Tar programs convert a record from UTF-8 to their locale, and fail if they cannot. The bytes of GNU's
            // separate header are not converted.
            if text.is_ascii() {
                self.add(key, text);
            } else {
                self.long_names.push((gnu_flag, text.to_vec()));
            }
        }
        self.header.set_text(field, text);
    }

    /// For a file with holes, this may replace `name`, the path that goes into the member's header.
    fn set_content(&mut self, content: &Content, name: &mut Vec<u8>) {
        let stored_ranges = content.blocks();
        let stored_bytes: u64 = stored_ranges.iter().map(|range| range.length).sum();
        if stored_bytes < content.size {
            self.set_sparse_map(&stored_ranges, content.size, name);
        }
        if let Some(exact_ranges) = content.segments.as_ref().filter(|exact| **exact != stored_ranges) {
            self.add_exact_ranges(exact_ranges);
        }
        self.set_number_or_record(header::SIZE, "size", self.map.len() as u64 + stored_bytes);
    }

    fn set_sparse_map(&mut self, stored_ranges: &[Segment], size: u64, name: &mut Vec<u8>) {
        self.map = encode_map(stored_ranges, size);
        self.add("GNU.sparse.major", "1");
        self.add("GNU.sparse.minor", "0");
        // A program that does not know this sparse format extracts the map and the data as one file, which should not
        // get the real name. But only ASCII may go into a record (see `set_text`), so any other name stays in the
        // header.
        if name.is_ascii() {
            let real_name = std::mem::replace(name, b"./GNUSparseFile.0/file".into());
            self.add("GNU.sparse.name", real_name);
        }
        self.add("GNU.sparse.realsize", size.to_string());
    }

    /// If the comment would be too long, it is left out, and the stored zeros from holes are restored as data.
    fn add_exact_ranges(&mut self, ranges: &[Segment]) {
        let pairs: Vec<_> = ranges.iter().map(|range| format!("{},{}", range.offset, range.length)).collect();
        let comment = format!("{PIECES}{}", pairs.join(","));
        if comment.len() <= PIECES_BYTES_MAX {
            self.add("comment", comment);
        }
    }

    fn set_attributes(&mut self, member: &Member) {
        self.header.set_number(header::MODE, member.mode.into());
        // The field cannot hold a time before 1970 or a fraction of a second. The record `mtime` below can.
        self.header.set_number(header::MTIME, member.mtime.seconds.try_into().unwrap_or(0));
        self.set_number_or_record(header::UID, "uid", member.uid.into());
        self.set_number_or_record(header::GID, "gid", member.gid.into());
        // A hard link gets these records too: some programs apply the times of the link's member to the file again, and
        // would otherwise replace the exact times.
        self.add("mtime", record::time(member.mtime));
        self.add("atime", record::time(member.atime));

        for (name, value) in &member.xattrs {
            // An access list is stored twice: as the text that tar programs use for such lists, and like any other
            // attribute.
            if let Some(kind) = AclKind::named(name)
                && let Some(text) = acl::text(value)
            {
                match kind {
                    AclKind::Access => self.add("SCHILY.acl.access", text),
                    AclKind::Default => self.add("SCHILY.acl.default", text),
                }
            }
            self.add([XATTR.as_bytes(), &record::escaped(name)].concat(), value);
        }
    }
}

fn type_flag(kind: &MemberKind) -> u8 {
    match kind {
        MemberKind::File(_) => flag::FILE,
        MemberKind::Link { .. } => flag::HARD_LINK,
        MemberKind::Symlink { .. } => flag::SYMLINK,
        MemberKind::CharDevice { .. } => flag::CHAR_DEVICE,
        MemberKind::BlockDevice { .. } => flag::BLOCK_DEVICE,
        MemberKind::Directory { .. } => flag::DIRECTORY,
        MemberKind::Fifo => flag::FIFO,
    }
}

/// The map of GNU's sparse format 1.0. Each line has a decimal number: first the count of the stored ranges, and then
/// the offset and the length of each. If the file ends with a hole, an empty range marks its end.
fn encode_map(ranges: &[Segment], size: u64) -> Vec<u8> {
    let ends_with_data = ranges.last().is_some_and(|last| last.end() == size);
    let end_mark: &[Segment] = if ends_with_data { &[] } else { &[Segment { offset: size, length: 0 }] };
    let mut map = format!("{}\n", ranges.len() + end_mark.len()).into_bytes();
    for range in ranges.iter().chain(end_mark) {
        map.extend(format!("{}\n{}\n", range.offset, range.length).bytes());
    }
    map.resize(map.len().next_multiple_of(BLOCK_BYTES), 0);
    map
}

/// The value of the record `GNU.dumpdir`. Each name follows one of GNU tar's letters, `D` for a directory and otherwise
/// `Y`, and ends with a NUL. Another NUL ends the list. The caller has sorted the names, as GNU tar expects.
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
