//! Reads an archive, and verifies that it is complete. Of a backup, it also verifies the checksum.

use super::acl::AclParser;
use super::compression;
use super::error::ReadError::{self, Truncated};
use super::header::{self, BLOCK_BYTES, Header, before_nul};
use super::member::{Headers, SparseMap};
use super::record::{self, PaxRecord, number};
use super::types::{DAMAGED, END, End, FORMAT, Member, MemberKind, START, Segment, Start};
use bytes::Bytes;
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_base::text::printable;
use std::collections::{BTreeMap, VecDeque};
use std::io::Read;
use xxhash_rust::xxh3::Xxh3;

type Result<T, E = ReadError> = std::result::Result<T, E>;

const UNENDED: &str = "it has no end mark, so it may be truncated";
const REPACK: &str = "if tar extracts it to a DIR, use `tar -c -C DIR . | keelfs restore - PATH`";
const TRAILING: &str =
    "more data follows its end; restore one archive at a time, and name incremental backups with --then";

/// The largest extended header, in bytes …
const RECORDS_BYTES_MAX: u64 = 16 << 20;
/// … except that of a directory in an increment, which lists all its names: this is enough for four million of the
/// longest ones.
const LISTING_BYTES_MAX: u64 = 1 << 30;
/// The most pieces of a file with holes.
const PIECES_MAX: usize = 1 << 24;
/// The records of global headers that apply to the members after them.
const GLOBAL_KEYS: [&[u8]; 4] = [b"uid", b"gid", b"mtime", b"atime"];
/// A message shows at most so much of a member's name, in bytes.
const SHOWN_BYTES_MAX: usize = 500;

#[derive(Debug, PartialEq, Eq)]
pub enum Item {
    /// With the content of a small file without holes. The data of other files follows.
    Member(Member, Option<Bytes>),
    /// Of the last file: at most [`BODY_BYTES_MAX`].
    Data { offset: u64, bytes: Bytes },
}

pub struct Reader {
    input: Box<dyn Read + Send>,
    /// `None`: another program has written the archive.
    pub start: Option<Start>,
    /// Refuse an increment of GNU tar, which lacks the files that have not changed.
    pub needs_all_files: bool,
    /// A header that was read ahead.
    first: Option<Header>,
    hash: Box<Xxh3>,
    members: u64,
    bytes: u64,
    globals: BTreeMap<Vec<u8>, Vec<u8>>,
    acl_parser: AclParser,
    /// Of the current file: what was not read yet of its parts in the archive, and of its data, which these contain.
    parts: VecDeque<Segment>,
    data: VecDeque<Segment>,
}

impl Reader {
    pub fn open(input: Box<dyn Read + Send>) -> Result<Reader, String> {
        Reader::read_start(input).map_err(|why| why.to_string())
    }

    fn read_start(input: Box<dyn Read + Send>) -> Result<Reader> {
        let input = compression::decoded(input)?;
        let (hash, globals, acl_parser, parts, data) = Default::default();
        let mut reader = Reader {
            input,
            start: None,
            needs_all_files: false,
            first: None,
            hash,
            members: 0,
            bytes: 0,
            globals,
            acl_parser,
            parts,
            data,
        };
        let first = reader.read(BLOCK_BYTES as u64)?;
        let header = first.as_slice().try_into().map(Header).ok().filter(Header::is_intact);
        let header = header.ok_or_else(|| not_an_archive(&first))?;
        if header.flag() != b'g' {
            return Ok(Reader { first: Some(header), ..reader });
        }
        reader.hash.update(&header.0);
        let records = reader.extended(&header)?;
        reader.keep_globals(&records)?;
        reader.start = comment(&records, START)?;
        match reader.start {
            Some(Start { format, .. }) if format > FORMAT => {
                Err(format!("its format {format} is newer than this program, which reads {FORMAT}: upgrade it").into())
            }
            _ => Ok(reader),
        }
    }

    /// `None`: the archive has ended, and was intact.
    pub fn next_item(&mut self) -> Result<Option<Item>, String> {
        self.item().map_err(|why| if self.start.is_some() { why.to_string() } else { format!("{why}; {REPACK}") })
    }

    fn item(&mut self) -> Result<Option<Item>> {
        if let Some(data) = self.data()? {
            return Ok(Some(data));
        }
        let (mut records, mut long_name, mut long_link) = (Vec::new(), None, None);
        loop {
            let header = self.first.take().map_or_else(|| self.header(), Ok)?;
            if header.0 == [0; BLOCK_BYTES] || (header.flag() == b'g' && self.start.is_some()) {
                let is_between = records.is_empty() && long_name.is_none() && long_link.is_none();
                return if is_between { self.end(header).map(|()| None) } else { Err(DAMAGED.into()) };
            }
            if !header.is_intact() {
                return Err(format!("{DAMAGED}: there is no header at byte {}", self.bytes - BLOCK_BYTES as u64).into());
            }
            self.hash.update(&header.0);
            match header.flag() {
                b'x' | b'X' => records = self.extended(&header)?,
                b'L' => long_name = Some(before_nul(&self.extended(&header)?).to_vec()),
                b'K' => long_link = Some(before_nul(&self.extended(&header)?).to_vec()),
                b'g' => self.extended(&header).and_then(|records| self.keep_globals(&records))?,
                // The label of the archive.
                b'V' => drop(self.extended(&header)?),
                _ => {
                    let globals = self.globals.clone();
                    let globals = globals.iter().map(|(key, value)| PaxRecord { key, value });
                    let records = globals.chain(record::decode(&records).ok_or(DAMAGED)?).collect();
                    let headers = Headers { header: &header, records, long_name, long_link };
                    return self.member(&headers).map(Some).map_err(|why| of_member(&headers.name(), why));
                }
            }
        }
    }

    fn keep_globals(&mut self, records: &[u8]) -> Result<()> {
        // A backup whose start is damaged must not pass for the archive of another program, which has no checksum.
        if comment::<End>(records, END)?.is_some() {
            return Err(DAMAGED.into());
        }
        let records = record::decode(records).ok_or(DAMAGED)?.into_iter();
        let kept = records.filter(|record| GLOBAL_KEYS.contains(&record.key) && record.value.len() < BLOCK_BYTES);
        self.globals.extend(kept.map(|record| (record.key.to_vec(), record.value.to_vec())));
        Ok(())
    }

    fn member(&mut self, headers: &Headers) -> Result<Item> {
        self.members += 1;
        let mut stored = headers.stored()?;
        if let Some(kind) = headers.kind(self.is_increment())? {
            if self.needs_all_files && self.start.is_none() {
                let in_data = if headers.header.flag() == b'D' { stored.min(RECORDS_BYTES_MAX) } else { 0 };
                let listing = self.take(in_data)?;
                stored -= in_data;
                let mut names = headers.value("GNU.dumpdir").unwrap_or(&listing).split(|byte| *byte == 0);
                if names.any(|name| name.starts_with(b"N")) {
                    return Err("it lists files that the archive lacks, and these would be deleted; \
                                extract GNU tar's incremental backups with tar"
                        .into());
                }
            }
            self.skip(stored)?;
            return Ok(Item::Member(headers.member(kind, &mut self.acl_parser)?, None));
        }
        let map = match headers.map()? {
            SparseMap::None => None,
            SparseMap::InHeader => Some(self.map_in_header(headers.header)?),
            SparseMap::InRecords(map) => Some(map),
            SparseMap::BeforeData => Some(self.map_before_data(&mut stored)?),
        };
        let (content, parts) = headers.content(map, stored)?;
        let member = headers.member(MemberKind::File(content.clone()), &mut self.acl_parser)?;
        if content.segments.is_none() && stored <= BODY_BYTES_MAX as u64 {
            return Ok(Item::Member(member, Some(self.take(stored)?.into())));
        }
        (self.parts, self.data) = (parts.into(), content.data().into());
        Ok(Item::Member(member, None))
    }

    fn is_increment(&self) -> bool {
        self.start.as_ref().is_some_and(|start| start.since.is_some())
    }

    // --- data

    /// The next data of the current file. `None`: all of it was read, to the end of its last block.
    fn data(&mut self) -> Result<Option<Item>> {
        while let Some(part) = self.parts.pop_front() {
            // The rest of a part is zeros that stand for a hole.
            let data = self.data.front().copied().filter(|data| data.offset < part.end());
            let length = match data {
                Some(data) if data.offset < part.offset => return Err(DAMAGED.into()),
                Some(data) if data.offset == part.offset => data.length.min(part.length),
                Some(data) => data.offset - part.offset,
                None => part.length,
            };
            let length = length.min(BODY_BYTES_MAX as u64);
            let bytes = self.take(length)?.into();
            let rest = |of: Segment| {
                Some(Segment { offset: of.offset + length, length: of.length - length }).filter(|rest| rest.length > 0)
            };
            rest(part).into_iter().for_each(|rest| self.parts.push_front(rest));
            if let Some(data) = self.data.pop_front_if(|data| data.offset == part.offset) {
                rest(data).into_iter().for_each(|rest| self.data.push_front(rest));
                return Ok(Some(Item::Data { offset: part.offset, bytes }));
            }
        }
        self.skip_padding()?;
        if self.data.is_empty() { Ok(None) } else { Err(DAMAGED.into()) }
    }

    /// Four pieces in the header and 21 in each further block. The byte after them says whether another block follows.
    fn map_in_header(&mut self, header: &Header) -> Result<Vec<u64>> {
        const DIGITS: usize = 12;
        let (mut map, mut block, mut pieces) = (Vec::new(), Header(header.0), 386..482);
        while map.len() <= 2 * PIECES_MAX {
            for at in pieces.clone().step_by(DIGITS) {
                map.push(block.unsigned(at..at + DIGITS).ok_or(DAMAGED)?);
            }
            if block.0[pieces.end] == 0 {
                return Ok(map);
            }
            (block, pieces) = (self.block()?, 0..504);
        }
        Err(too_many_pieces())
    }

    /// Lines with the number of pieces, and the offset and the length of each. They count among the `stored` bytes.
    fn map_before_data(&mut self, stored: &mut u64) -> Result<Vec<u64>> {
        let (mut numbers, mut line, mut wanted) = (Vec::new(), Vec::new(), 1);
        while numbers.len() < wanted && line.len() < BLOCK_BYTES {
            *stored = stored.checked_sub(BLOCK_BYTES as u64).ok_or(DAMAGED)?;
            for byte in self.take(BLOCK_BYTES as u64)? {
                match byte {
                    _ if numbers.len() == wanted => break,
                    b'\n' => numbers.push(number(&std::mem::take(&mut line)).ok_or(DAMAGED)?),
                    digit => line.push(digit),
                }
                match numbers[..] {
                    [pieces] if pieces > PIECES_MAX as u64 => return Err(too_many_pieces()),
                    [pieces] => wanted = 1 + 2 * pieces as usize,
                    _ => {}
                }
            }
        }
        if numbers.len() == wanted { Ok(numbers.split_off(1)) } else { Err(DAMAGED.into()) }
    }

    // --- the end

    /// Read what follows the members, from this block on: zeros, and in a backup its end.
    fn end(&mut self, first: Header) -> Result<()> {
        if self.members == 0 {
            return Err("it contains no files".into());
        }
        let (mut block, mut is_verified) = (first.0.to_vec(), self.start.is_none());
        while !block.is_empty() {
            if block.iter().all(|byte| *byte == 0) {
                self.hash.update(&block);
            } else if is_verified {
                return Err(self.trailing(&block));
            } else {
                self.verify(&Header(block.as_slice().try_into().map_err(|_| Truncated)?))?;
                is_verified = true;
            }
            block = self.read(BLOCK_BYTES as u64)?;
        }
        if is_verified { Ok(()) } else { Err(Truncated) }
    }

    /// Everything before this header counts for the checksum.
    fn verify(&mut self, header: &Header) -> Result<()> {
        let expected = End { members: self.members, checksum: format!("{:032x}", self.hash.digest128()) };
        if Header(header.0).sealed() != header.0 || header.flag() != b'g' {
            return Err(DAMAGED.into());
        }
        match comment::<End>(&self.extended(header)?, END)? {
            Some(end) if end == expected => Ok(()),
            _ => Err(format!("{DAMAGED}: its checksum is wrong").into()),
        }
    }

    /// Why this block must not follow the end.
    fn trailing(&mut self, block: &[u8]) -> ReadError {
        let header = block.try_into().map(Header).ok().filter(|header| header.is_intact() && header.flag() == b'g');
        let is_end = header
            .is_some_and(|header| self.extended(&header).and_then(|records| self.keep_globals(&records)).is_err());
        if is_end { DAMAGED.into() } else { TRAILING.into() }
    }

    // --- bytes

    /// The data of a header that describes the next one, or the archive.
    fn extended(&mut self, header: &Header) -> Result<Vec<u8>> {
        const LISTING: &[u8] = b"GNU.dumpdir=";
        let size = header.unsigned(header::SIZE).ok_or(DAMAGED)?;
        let mut data = self.take(size.min(BLOCK_BYTES as u64))?;
        let is_listing =
            self.is_increment() && data.split(|byte| *byte == b' ').nth(1).is_some_and(|key| key.starts_with(LISTING));
        let limit = if is_listing { LISTING_BYTES_MAX } else { RECORDS_BYTES_MAX };
        if size > limit {
            return Err(format!("an extended header has {size} bytes, and the limit is {limit}").into());
        }
        data.append(&mut self.take(size - data.len() as u64)?);
        self.skip_padding()?;
        Ok(data)
    }

    /// Some programs write no end. That cannot be told from a pipe whose writer has failed between two members.
    fn header(&mut self) -> Result<Header> {
        let before = self.bytes;
        match self.block() {
            Err(Truncated) if self.start.is_none() && self.bytes == before => Err(UNENDED.into()),
            block => block,
        }
    }

    /// The caller adds it to the checksum.
    fn block(&mut self) -> Result<Header> {
        Ok(Header(self.read(BLOCK_BYTES as u64)?.try_into().map_err(|_| Truncated)?))
    }

    fn skip(&mut self, mut length: u64) -> Result<()> {
        while length > 0 {
            length -= self.take(length.min(BODY_BYTES_MAX as u64))?.len() as u64;
        }
        Ok(())
    }

    fn skip_padding(&mut self) -> Result<()> {
        self.skip(self.bytes.next_multiple_of(BLOCK_BYTES as u64) - self.bytes)
    }

    /// Exactly so many bytes, which count for the checksum.
    fn take(&mut self, length: u64) -> Result<Vec<u8>> {
        let bytes = self.read(length)?;
        self.hash.update(&bytes);
        if bytes.len() as u64 == length { Ok(bytes) } else { Err(Truncated) }
    }

    /// Fewer bytes only at the end of the input. Memory grows only with what is really there.
    fn read(&mut self, length: u64) -> Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(length.min(BODY_BYTES_MAX as u64) as usize);
        self.input.by_ref().take(length).read_to_end(&mut bytes)?;
        self.bytes += bytes.len() as u64;
        Ok(bytes)
    }
}

fn not_an_archive(first: &[u8]) -> String {
    match compression::other_program(first) {
        Some(program) => {
            let unpack = match program {
                "zip" | "7z" => "bsdtar -cf - @ARCHIVE".into(),
                "compress" => "gzip -dc ARCHIVE".into(),
                _ => format!("{program} -dc ARCHIVE"),
            };
            format!("it is compressed with {program}: use `{unpack} | keelfs restore - PATH`")
        }
        None if first.iter().all(|byte| *byte == 0) => "it contains no files".into(),
        None => "it is not a tar archive, or its beginning is damaged or truncated".into(),
    }
}

fn of_member(name: &[u8], error: ReadError) -> ReadError {
    match error {
        Truncated => Truncated,
        ReadError::Other(why) => format!("{}: {why}", printable(&name[..name.len().min(SHOWN_BYTES_MAX)])).into(),
    }
}

fn too_many_pieces() -> ReadError {
    format!("it has more than {PIECES_MAX} holes").into()
}

/// The value in a comment that begins with this mark.
fn comment<T: serde::de::DeserializeOwned>(records: &[u8], mark: &str) -> Result<Option<T>> {
    let records = record::decode(records).ok_or(DAMAGED)?;
    let text = records
        .iter()
        .find(|record| record.key == b"comment")
        .and_then(|comment| comment.value.strip_prefix(mark.as_bytes()));
    text.map(|text| serde_json::from_slice(text).map_err(|_| DAMAGED.into())).transpose()
}
