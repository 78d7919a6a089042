//! Interprets the headers of one member.
//!
//! A value that does not fit into its field is in a preceding header: in a record, or as a *long name* in the format of
//! GNU tar. A record overrides a long name, and both override the field.
//!
//! An archive may come from anywhere. So no path may lead out of the directory into which the archive is restored, and
//! the data of a file must lie within its size.

use super::acl::AclParser;
use super::flag;
use super::header::{self, Field, Header};
use super::record::{self, PaxRecord, number, parse_time};
use super::types::{Content, DAMAGED, ListedName, Member, MemberKind, PIECES, Result, Segment, XATTR};
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use bytes::Bytes;
use keelfs_base::limits::{FILE_BYTES_MAX, SYMLINK_BYTES_MAX};
use keelfs_fs::{AclKind, Name, Timestamp};
use std::collections::HashSet;

/// This is far more than a system call accepts. A tree can still have a longer path, but through a mount, a program can
/// create one only by descending from directory to directory.
const PATH_BYTES_MAX: usize = 1 << 20;

/// A header, and what the headers before it add.
pub struct Headers<'a> {
    pub header: &'a Header,
    /// First the records of global headers, and then this member's own. Of several records with the same key, the last
    /// one counts.
    pub records: Vec<PaxRecord<'a>>,
    pub long_name: Option<Vec<u8>>,
    pub long_link: Option<Vec<u8>>,
}

/// Where the archive has the *map* of a file with holes: the offset and the length of each stored range.
pub enum SparseMap {
    /// There are no holes.
    None,
    /// The old format of GNU tar: in the header, and in further blocks.
    InHeader,
    /// GNU's sparse formats 0.0 and 0.1: in the records.
    InRecords(Vec<u64>),
    /// GNU's sparse format 1.0: in the blocks before the data of the file.
    BeforeData,
}

pub enum HeaderKind {
    /// The caller must first read the file's [map](SparseMap), and then call [`Headers::content`].
    RegularFile,
    Other(MemberKind),
}

/// What to do with a directory's list of its names.
#[derive(Clone, Copy)]
pub enum Listings {
    /// For an increment of keelfs.
    Decode,
    Ignore,
}

impl Headers<'_> {
    /// An empty value counts as none.
    pub fn value(&self, key: &str) -> Option<&[u8]> {
        let found = self.records.iter().rfind(|record| record.key == key.as_bytes());
        found.map(|record| record.value).filter(|value| !value.is_empty())
    }

    /// The number in the record with this key, or else in this field of the header.
    fn integer<T: TryFrom<u64>>(&self, key: &str, field: Field) -> Result<T> {
        let found = match self.value(key) {
            Some(digits) => number(digits),
            None => self.header.unsigned(field),
        };
        found.and_then(|found| found.try_into().ok()).ok_or_else(|| format!("{DAMAGED}: its {key} is invalid"))
    }

    /// The path of the member as the archive has it, without any check.
    pub fn name(&self) -> Vec<u8> {
        // A file with holes may have a placeholder as its path, and its real path in `GNU.sparse.name`.
        if let Some(path) = self.value("GNU.sparse.name").or(self.value("path")) {
            return header::before_nul(path).to_vec();
        }
        self.long_name.clone().unwrap_or_else(|| self.header.name())
    }

    fn link_target(&self) -> &[u8] {
        let extended = self.value("linkpath").or(self.long_link.as_deref());
        extended.unwrap_or(self.header.text(header::LINK))
    }

    /// v7, the oldest format of tar, marks a directory only by a slash at the end of its name.
    fn is_old_directory(&self) -> bool {
        matches!(self.header.flag(), flag::OLD_FILE | flag::FILE) && self.name().ends_with(b"/")
    }

    /// How many bytes of data follow the header. Old programs write a size for links and directories too, but no data,
    /// so that size is ignored. The pax format lets a hard link repeat the data of its file; such data is expected only
    /// if a record gives its size.
    pub fn stored_bytes(&self) -> Result<u64> {
        match self.header.flag() {
            flag::HARD_LINK if self.value("size").is_none() => Ok(0),
            flag::SYMLINK | flag::CHAR_DEVICE | flag::BLOCK_DEVICE | flag::DIRECTORY | flag::FIFO => Ok(0),
            _ if self.is_old_directory() => Ok(0),
            // Parsing as `i64` refuses a size that no file can have. The result is never negative.
            _ => self.integer::<i64>("size", header::SIZE).map(i64::unsigned_abs),
        }
    }

    pub fn sparse_map(&self) -> Result<SparseMap> {
        if self.header.flag() == flag::GNU_SPARSE {
            return Ok(SparseMap::InHeader);
        }
        if self.value("GNU.sparse.major") == Some(b"1") {
            return Ok(SparseMap::BeforeData);
        }
        // Format 0.1 has all numbers in one record.
        if let Some(list) = self.value("GNU.sparse.map") {
            return Ok(SparseMap::InRecords(numbers(list)?));
        }
        if self.value("GNU.sparse.size").is_none() {
            return Ok(SparseMap::None);
        }

        // Format 0.0 has a record for each number.
        let is_of_map = |record: &&PaxRecord| matches!(record.key, b"GNU.sparse.offset" | b"GNU.sparse.numbytes");
        let map = self.records.iter().filter(is_of_map).map(|record| number(record.value));
        Ok(SparseMap::InRecords(map.collect::<Option<_>>().ok_or(DAMAGED)?))
    }

    /// Returns the size and the holes of a regular file, and the ranges whose bytes follow in the archive. Fails unless
    /// these ranges add up to `stored_bytes`.
    pub fn content(&self, map: Option<Vec<u64>>, stored_bytes: u64) -> Result<(Content, Vec<Segment>)> {
        let size = if map.is_some() { self.size_with_holes()? } else { stored_bytes };
        if size > FILE_BYTES_MAX {
            return Err(format!("it has {size} bytes, and a file can have {FILE_BYTES_MAX}"));
        }

        let mut content = Content { size, segments: map.map(|map| segments(&map, size)).transpose()? };
        let stored_ranges = content.data();
        if stored_ranges.iter().map(|range| range.length).sum::<u64>() != stored_bytes {
            return Err(DAMAGED.into());
        }

        // A stored range may include zeros of a hole.
        if let Some(exact) = self.value("comment").and_then(|comment| comment.strip_prefix(PIECES.as_bytes())) {
            content.segments = Some(segments(&numbers(exact)?, size)?);
        }
        Ok((content, stored_ranges))
    }

    /// Format 1.0 has the size in `GNU.sparse.realsize`, formats 0.0 and 0.1 in `GNU.sparse.size`, and the old format
    /// in the header.
    fn size_with_holes(&self) -> Result<u64> {
        const OLD_REAL_SIZE: Field = 483..495;
        match self.value("GNU.sparse.realsize") {
            Some(size) => Ok(number(size).ok_or(DAMAGED)?),
            None => self.integer("GNU.sparse.size", OLD_REAL_SIZE),
        }
    }

    pub fn kind(&self, listings: Listings) -> Result<HeaderKind> {
        let kind = match self.header.flag() {
            _ if self.is_old_directory() => MemberKind::Directory { names: None },
            flag::OLD_FILE | flag::FILE | flag::CONTIGUOUS_FILE | flag::GNU_SPARSE => {
                return Ok(HeaderKind::RegularFile);
            }
            flag::HARD_LINK => {
                let to = checked_path(self.link_target());
                MemberKind::Link { to: to.map_err(|why| format!("it is a link to a name of which {why}"))? }
            }
            flag::SYMLINK => {
                let target = self.link_target();
                if !(1..=SYMLINK_BYTES_MAX).contains(&target.len()) {
                    return Err(format!("the target of a symbolic link has 1 to {SYMLINK_BYTES_MAX} bytes"));
                }
                MemberKind::Symlink { target: target.to_vec() }
            }
            flag::CHAR_DEVICE => MemberKind::CharDevice { rdev: self.device()? },
            flag::BLOCK_DEVICE => MemberKind::BlockDevice { rdev: self.device()? },
            flag::DIRECTORY | flag::GNU_DUMPDIR => {
                let listing = match listings {
                    Listings::Decode => self.value("GNU.dumpdir"),
                    Listings::Ignore => None,
                };
                MemberKind::Directory { names: listing.map(decode_names).transpose()? }
            }
            flag::FIFO => MemberKind::Fifo,
            flag::GNU_CONTINUATION => return Err("it continues another volume; extract all volumes with tar".into()),
            other => return Err(format!("its type '{}' is unknown", other.escape_ascii())),
        };
        Ok(HeaderKind::Other(kind))
    }

    fn device(&self) -> Result<u32> {
        let major = self.integer("SCHILY.devmajor", header::MAJOR)?;
        let minor = self.integer("SCHILY.devminor", header::MINOR)?;
        libc::makedev(major, minor).try_into().map_err(|_| format!("Linux has no device {major}:{minor}"))
    }

    pub fn member(&self, kind: MemberKind, acl_parser: &mut AclParser) -> Result<Member> {
        let mtime = match self.value("mtime") {
            Some(text) => parse_time(text),
            None => self.header.number(header::MTIME).map(|seconds| Timestamp { seconds, nanos: 0 }),
        };
        let mtime = mtime.ok_or("its time is invalid")?;
        Ok(Member {
            path: checked_path(&self.name())?,
            kind,
            mode: self.header.unsigned(header::MODE).ok_or(DAMAGED)? as u32 & 0o7777,
            uid: self.integer("uid", header::UID)?,
            gid: self.integer("gid", header::GID)?,
            // Only a record can give the atime.
            atime: self.value("atime").map_or(Some(mtime), parse_time).ok_or("its time is invalid")?,
            mtime,
            xattrs: self.xattrs(acl_parser)?,
        })
    }

    /// An archive may have the same attribute in up to three forms. The first form that gives it counts.
    fn xattrs(&self, acl_parser: &mut AclParser) -> Result<Vec<(Bytes, Bytes)>> {
        // The form of GNU tar has the value as it is.
        let mut xattrs = Vec::new();
        for record in &self.records {
            if let Some(name) = xattr_name(record, XATTR) {
                xattrs.push((name, Bytes::copy_from_slice(record.value)));
            }
        }
        let mut names: HashSet<_> = xattrs.iter().map(|(name, _)| name.clone()).collect();

        // The form of bsdtar has the value in base64, with or without padding.
        for record in &self.records {
            let Some(name) = xattr_name(record, "LIBARCHIVE.xattr.") else { continue };
            let is_new = names.insert(name.clone());
            if is_new {
                let without_padding = record.value.split(|byte| *byte == b'=').next().unwrap_or_default();
                let value = BASE64_STANDARD_NO_PAD.decode(without_padding).or(Err(DAMAGED))?;
                xattrs.push((name, value.into()));
            }
        }

        // Access lists also have a form as text.
        for (key, kind) in [("SCHILY.acl.access", AclKind::Access), ("SCHILY.acl.default", AclKind::Default)] {
            if let Some(text) = self.value(key)
                && !names.contains(kind.name())
            {
                xattrs.push((kind.name().into(), acl_parser.parse(text)?.into()));
            }
        }
        Ok(xattrs)
    }
}

fn xattr_name(record: &PaxRecord, prefix: &str) -> Option<Bytes> {
    let escaped = record.key.strip_prefix(prefix.as_bytes())?;
    Some(record::unescaped(escaped).into())
}

/// Convert a name in an archive to a relative path without `.` and `..`. As with tar, a `/` at its beginning is
/// ignored.
fn checked_path(name: &[u8]) -> Result<Vec<u8>> {
    if name.len() > PATH_BYTES_MAX {
        return Err(format!("the path has more than {PATH_BYTES_MAX} bytes"));
    }
    let names: Vec<&[u8]> = name.split(|byte| *byte == b'/').filter(|name| !matches!(*name, b"" | b".")).collect();
    if names.contains(&&b".."[..]) {
        return Err(
            "the path contains '..', which could lead out of the target; pack the archive again without it".into()
        );
    }
    for name in &names {
        Name::new(name).map_err(|why| format!("the path is invalid: {why}"))?;
    }
    Ok(names.join(&b'/'))
}

fn numbers(list: &[u8]) -> Result<Vec<u64>> {
    let numbers = list.split(|byte| *byte == b',').filter(|digits| !digits.is_empty()).map(number);
    Ok(numbers.collect::<Option<_>>().ok_or(DAMAGED)?)
}

/// Empty ranges are dropped. The others must be in order, and lie within the `size` of the file.
fn segments(map: &[u64], size: u64) -> Result<Vec<Segment>> {
    let (pairs, []) = map.as_chunks() else { return Err(DAMAGED.into()) };
    let mut segments = Vec::new();
    let mut previous_end = 0;
    for &[offset, length] in pairs.iter().filter(|[_, length]| *length > 0) {
        let end = offset.checked_add(length).ok_or(DAMAGED)?;
        if offset < previous_end || end > size {
            return Err(DAMAGED.into());
        }
        segments.push(Segment { offset, length });
        previous_end = end;
    }
    Ok(segments)
}

/// Each name follows a letter, and ends with a NUL. The letter is `D` for a directory, and `Y` or `N` for a file that
/// the archive does or does not contain.
fn decode_names(bytes: &[u8]) -> Result<Vec<ListedName>> {
    let names = bytes.split(|byte| *byte == 0).filter(|name| !name.is_empty());
    let listed = names.map(|name| match name.split_first() {
        Some((kind @ (b'D' | b'Y' | b'N'), name)) => {
            Ok(ListedName { name: name.to_vec(), is_directory: *kind == b'D' })
        }
        _ => Err(DAMAGED.into()),
    });
    listed.collect()
}
