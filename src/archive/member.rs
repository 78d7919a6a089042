//! The meaning of the headers of one member.

use super::acl::AclParser;
use super::header::{self, Field, Header};
use super::record::{self, PaxRecord, number, parse_time};
use super::types::{Content, DAMAGED, ListedName, Member, MemberKind, PIECES, Result, Segment, XATTR};
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use bytes::Bytes;
use keelfs_base::limits::{FILE_BYTES_MAX, SYMLINK_BYTES_MAX};
use keelfs_fs::{AclKind, Name, Timestamp};
use std::collections::HashSet;

/// The longest path in an archive, in bytes. Longer ones cannot be created through a mount either, except step by step.
const PATH_BYTES_MAX: usize = 1 << 20;

/// A header, and what the headers before it add.
pub struct Headers<'a> {
    pub header: &'a Header,
    /// The last one with a key counts.
    pub records: Vec<PaxRecord<'a>>,
    pub long_name: Option<Vec<u8>>,
    pub long_link: Option<Vec<u8>>,
}

/// Where the map of a file with holes is.
pub enum SparseMap {
    /// There are no holes.
    None,
    /// The old format of GNU tar: in the header, and in further blocks.
    InHeader,
    /// Its formats 0.0 and 0.1.
    InRecords(Vec<u64>),
    /// Its format 1.0.
    BeforeData,
}

impl Headers<'_> {
    pub fn value(&self, key: &str) -> Option<&[u8]> {
        let found = self.records.iter().rfind(|record| record.key == key.as_bytes());
        found.map(|record| record.value).filter(|value| !value.is_empty())
    }

    fn integer<T: TryFrom<u64>>(&self, key: &str, field: Field) -> Result<T> {
        let found = self.value(key).map_or_else(|| self.header.unsigned(field), number);
        found.and_then(|found| found.try_into().ok()).ok_or_else(|| format!("{DAMAGED}: its {key} is invalid"))
    }

    /// As it stands in the archive.
    pub fn name(&self) -> Vec<u8> {
        let extended =
            self.value("GNU.sparse.name").or(self.value("path")).map(|path| header::before_nul(path).to_vec());
        extended.or_else(|| self.long_name.clone()).unwrap_or_else(|| self.header.name())
    }

    /// How many bytes follow the header. Old programs note a size for links and directories too.
    pub fn stored(&self) -> Result<u64> {
        match self.header.flag() {
            b'1' if self.value("size").is_none() => Ok(0),
            b'2'..=b'6' => Ok(0),
            0 | b'0' if self.name().ends_with(b"/") => Ok(0),
            _ => self.integer::<i64>("size", header::SIZE).map(i64::unsigned_abs),
        }
    }

    pub fn map(&self) -> Result<SparseMap> {
        let is_piece = |record: &&PaxRecord| matches!(record.key, b"GNU.sparse.offset" | b"GNU.sparse.numbytes");
        Ok(match (self.value("GNU.sparse.major"), self.value("GNU.sparse.map")) {
            _ if self.header.flag() == b'S' => SparseMap::InHeader,
            (Some(b"1"), _) => SparseMap::BeforeData,
            (_, Some(list)) => SparseMap::InRecords(numbers(list)?),
            _ if self.value("GNU.sparse.size").is_none() => SparseMap::None,
            _ => {
                let pieces = self.records.iter().filter(is_piece).map(|record| number(record.value));
                SparseMap::InRecords(pieces.collect::<Option<_>>().ok_or(DAMAGED)?)
            }
        })
    }

    /// The content of a file, and the parts of it that follow. `map`: their offsets and lengths; `stored`: their bytes.
    pub fn content(&self, map: Option<Vec<u64>>, stored: u64) -> Result<(Content, Vec<Segment>)> {
        const OLD_REAL_SIZE: Field = 483..495;
        let size = match self.value("GNU.sparse.realsize") {
            _ if map.is_none() => stored,
            Some(size) => number(size).ok_or(DAMAGED)?,
            None => self.integer("GNU.sparse.size", OLD_REAL_SIZE)?,
        };
        if size > FILE_BYTES_MAX {
            return Err(format!("it has {size} bytes, and a file can have {FILE_BYTES_MAX}"));
        }
        let mut content = Content { size, segments: map.map(|map| segments(&map, size)).transpose()? };
        let parts = content.data();
        if parts.iter().map(|part| part.length).sum::<u64>() != stored {
            return Err(DAMAGED.into());
        }
        if let Some(exact) = self.value("comment").and_then(|comment| comment.strip_prefix(PIECES.as_bytes())) {
            content.segments = Some(segments(&numbers(exact)?, size)?);
        }
        Ok((content, parts))
    }

    /// The kind of a member without data. `None`: it is a file.
    pub fn kind(&self, is_increment: bool) -> Result<Option<MemberKind>> {
        let link = || {
            let extended = self.value("linkpath").or(self.long_link.as_deref());
            extended.unwrap_or(self.header.text(header::LINK))
        };
        Ok(Some(match self.header.flag() {
            // So v7 marks a directory.
            0 | b'0' if self.name().ends_with(b"/") => MemberKind::Directory { names: None },
            0 | b'0' | b'7' | b'S' => return Ok(None),
            b'1' => {
                MemberKind::Link { to: path(link()).map_err(|why| format!("it is a link to a name of which {why}"))? }
            }
            b'2' if (1..=SYMLINK_BYTES_MAX).contains(&link().len()) => MemberKind::Symlink { target: link().to_vec() },
            b'2' => return Err(format!("the target of a symbolic link has 1 to {SYMLINK_BYTES_MAX} bytes")),
            b'3' => MemberKind::CharDevice { rdev: self.device()? },
            b'4' => MemberKind::BlockDevice { rdev: self.device()? },
            b'5' | b'D' => {
                let names = self.value("GNU.dumpdir").filter(|_| is_increment);
                MemberKind::Directory { names: names.map(decode_names).transpose()? }
            }
            b'6' => MemberKind::Fifo,
            b'M' => return Err("it continues another volume; extract all volumes with tar".into()),
            other => return Err(format!("its type '{}' is unknown", other.escape_ascii())),
        }))
    }

    fn device(&self) -> Result<u32> {
        let (major, minor) =
            (self.integer("SCHILY.devmajor", header::MAJOR)?, self.integer("SCHILY.devminor", header::MINOR)?);
        libc::makedev(major, minor).try_into().map_err(|_| format!("Linux has no device {major}:{minor}"))
    }

    pub fn member(&self, kind: MemberKind, acl_parser: &mut AclParser) -> Result<Member> {
        let seconds = || Some(Timestamp { seconds: self.header.number(header::MTIME)?, nanos: 0 });
        let mtime = self.value("mtime").map_or_else(seconds, parse_time).ok_or("its time is invalid")?;
        Ok(Member {
            path: path(&self.name())?,
            kind,
            mode: self.header.unsigned(header::MODE).ok_or(DAMAGED)? as u32 & 0o7777,
            uid: self.integer("uid", header::UID)?,
            gid: self.integer("gid", header::GID)?,
            atime: self.value("atime").map_or(Some(mtime), parse_time).ok_or("its time is invalid")?,
            mtime,
            xattrs: self.xattrs(acl_parser)?,
        })
    }

    fn xattrs(&self, acl_parser: &mut AclParser) -> Result<Vec<(Bytes, Bytes)>> {
        let xattr = |record: &PaxRecord| {
            let name = record::unescaped(record.key.strip_prefix(XATTR.as_bytes())?);
            Some((Bytes::from(name), Bytes::copy_from_slice(record.value)))
        };
        let mut xattrs: Vec<_> = self.records.iter().filter_map(xattr).collect();
        let mut names: HashSet<_> = xattrs.iter().map(|(name, _)| name.clone()).collect();
        for record in self.records.iter() {
            let name = record.key.strip_prefix(b"LIBARCHIVE.xattr.").map(record::unescaped).map(Bytes::from);
            if let Some(name) = name.filter(|name| names.insert(name.clone())) {
                let digits = record.value.split(|byte| *byte == b'=').next().unwrap_or_default();
                let value = BASE64_STANDARD_NO_PAD.decode(digits).or(Err(DAMAGED))?;
                xattrs.push((name, value.into()));
            }
        }
        for (key, kind) in [("SCHILY.acl.access", AclKind::Access), ("SCHILY.acl.default", AclKind::Default)] {
            if let Some(text) = self.value(key).filter(|_| !names.contains(kind.name())) {
                xattrs.push((kind.name().into(), acl_parser.parse(text)?.into()));
            }
        }
        Ok(xattrs)
    }
}

/// A path within the target. As with tar, one that begins with `/` is taken to begin there.
fn path(name: &[u8]) -> Result<Vec<u8>> {
    if name.len() > PATH_BYTES_MAX {
        return Err(format!("the path has more than {PATH_BYTES_MAX} bytes"));
    }
    let names: Vec<&[u8]> = name.split(|byte| *byte == b'/').filter(|name| !matches!(*name, b"" | b".")).collect();
    if names.contains(&&b".."[..]) {
        return Err(
            "the path contains '..', which could lead out of the target; pack the archive again without it".into()
        );
    }
    names.iter().try_for_each(|name| Name::new(name).map(drop)).map_err(|why| format!("the path is invalid: {why}"))?;
    Ok(names.join(&b'/'))
}

fn numbers(list: &[u8]) -> Result<Vec<u64>> {
    let numbers = list.split(|byte| *byte == b',').filter(|digits| !digits.is_empty()).map(number);
    Ok(numbers.collect::<Option<_>>().ok_or(DAMAGED)?)
}

/// From offsets and lengths in turn. They must be in order, and within the file.
fn segments(map: &[u64], size: u64) -> Result<Vec<Segment>> {
    let (pairs, []) = map.as_chunks() else { return Err(DAMAGED.into()) };
    let (mut segments, mut end) = (Vec::new(), 0);
    for &[offset, length] in pairs.iter().filter(|[_, length]| *length > 0) {
        end = offset.checked_add(length).filter(|next| offset >= end && *next <= size).ok_or(DAMAGED)?;
        segments.push(Segment { offset, length });
    }
    Ok(segments)
}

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
