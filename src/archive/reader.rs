//! Reads an archive as a stream of [items](Item), and verifies that the archive is complete. The input may be a pipe,
//! so the reader never seeks.
//!
//! The stored ranges of a file with holes are its *parts*. In a backup, a part may include zeros from holes, and a
//! comment lists the exact ranges of data. The reader drops these zeros, so that the restored file has exactly the same
//! holes.
//!
//! Invariants:
//!
//! * The archive has proved intact only when [`Reader::next_item`] returns `None`, because the checksum of a backup is
//!   at its end. Archives of other programs have no such checksum.
//! * A damaged archive may claim any size. So all that is kept in memory has a limit.

use super::acl::AclParser;
use super::compression;
use super::error::ReadError::{self, Truncated};
use super::flag;
use super::header::{self, BLOCK_BYTES, Header, before_nul};
use super::member::{HeaderKind, Headers, Listings, SparseMap};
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

/// The most bytes of records in one header.
const RECORDS_BYTES_MAX: u64 = 16 << 20;
/// Replaces [`RECORDS_BYTES_MAX`] for a directory in an increment, which lists all its names in a record. This is
/// enough for four million of the longest names.
const LISTING_BYTES_MAX: u64 = 1 << 30;
const PARTS_MAX: usize = 1 << 24;
/// The records of global headers that apply to the members after them.
const GLOBAL_KEYS: [&[u8]; 4] = [b"uid", b"gid", b"mtime", b"atime"];
const SHOWN_BYTES_MAX: usize = 500;

#[derive(Debug, PartialEq, Eq)]
pub enum Item {
    /// A member, with its content if it is a small file without holes. The data of other files follows as `Data`.
    Member(Member, Option<Bytes>),
    /// At most [`BODY_BYTES_MAX`] bytes of the last member, which is a file.
    Data { offset: u64, bytes: Bytes },
}

pub struct Reader {
    /// The archive, after decompression.
    input: Box<dyn Read + Send>,
    /// Which backup this is. `None`: another program has written the archive.
    pub start: Option<Start>,
    /// Set this if the files that the archive lacks are to be deleted. The reader then refuses an incremental archive
    /// of GNU tar, which lacks the files that have not changed.
    pub needs_all_files: bool,
    /// The header of the first member, if [`Reader::open`] has read it while looking for the start of a backup.
    pending_header: Option<Header>,
    hash: Box<Xxh3>,
    members_read: u64,
    bytes_read: u64,
    globals: BTreeMap<Vec<u8>, Vec<u8>>,
    acl_parser: AclParser,
    /// The parts of the current file, as far as they were not read yet. The offsets are those in the file.
    unread_parts: VecDeque<Segment>,
    /// The ranges within `unread_parts` that are data. The other bytes of the parts are zeros from holes.
    unread_data: VecDeque<Segment>,
}

/// What the headers before a member's own header add to it.
#[derive(Default)]
struct Extensions {
    records: Vec<u8>,
    long_name: Option<Vec<u8>>,
    long_link: Option<Vec<u8>>,
}

impl Extensions {
    fn is_empty(&self) -> bool {
        self.records.is_empty() && self.long_name.is_none() && self.long_link.is_none()
    }
}

/// What follows the data of a member.
enum Next {
    Member(Header, Extensions),
    /// The block at which the members end.
    End(Header),
}

impl Reader {
    /// Begin to read an archive, which may be compressed.
    pub fn open(input: Box<dyn Read + Send>) -> Result<Reader, String> {
        Reader::read_start(input).map_err(|why| why.to_string())
    }

    fn read_start(input: Box<dyn Read + Send>) -> Result<Reader> {
        let mut reader = Reader {
            input: compression::decoded(input)?,
            start: None,
            needs_all_files: false,
            pending_header: None,
            hash: Box::default(),
            members_read: 0,
            bytes_read: 0,
            globals: BTreeMap::new(),
            acl_parser: AclParser::default(),
            unread_parts: VecDeque::new(),
            unread_data: VecDeque::new(),
        };
        let first = reader.read_at_most(BLOCK_BYTES as u64)?;
        let header = intact_header(&first).ok_or_else(|| not_an_archive(&first))?;
        if header.flag() != flag::GLOBAL {
            return Ok(Reader { pending_header: Some(header), ..reader });
        }

        reader.hash.update(&header.0);
        let records = reader.read_extension(&header)?;
        reader.apply_globals(&records)?;
        reader.start = comment(&records, START)?;
        match reader.start {
            Some(Start { format, .. }) if format > FORMAT => {
                Err(format!("its format {format} is newer than this program, which reads {FORMAT}: upgrade it").into())
            }
            _ => Ok(reader),
        }
    }

    /// The next item. `None`: the archive has ended, and was intact.
    pub fn next_item(&mut self) -> Result<Option<Item>, String> {
        self.read_item().map_err(|why| if self.is_backup() { why.to_string() } else { format!("{why}; {REPACK}") })
    }

    fn read_item(&mut self) -> Result<Option<Item>> {
        if let Some(data) = self.read_data()? {
            return Ok(Some(data));
        }

        match self.read_headers()? {
            Next::Member(header, Extensions { records, long_name, long_link }) => {
                let globals = self.globals.clone();
                let global_records = globals.iter().map(|(key, value)| PaxRecord { key, value });
                let own_records = record::decode(&records).ok_or(DAMAGED)?;
                let records = global_records.chain(own_records).collect();
                let headers = Headers { header: &header, records, long_name, long_link };
                self.read_member(&headers).map(Some).map_err(|why| name_member(&headers.name(), why))
            }
            Next::End(block) => {
                self.read_end(block)?;
                Ok(None)
            }
        }
    }

    fn read_headers(&mut self) -> Result<Next> {
        let mut extensions = Extensions::default();
        loop {
            let header = self.read_header()?;
            if self.ends_members(&header) {
                // Extensions must be followed by their member.
                return if extensions.is_empty() { Ok(Next::End(header)) } else { Err(DAMAGED.into()) };
            }
            if !header.is_intact() {
                let position = self.bytes_read - BLOCK_BYTES as u64;
                return Err(format!("{DAMAGED}: there is no header at byte {position}").into());
            }

            self.hash.update(&header.0);
            match header.flag() {
                flag::EXTENDED | flag::SOLARIS_EXTENDED => extensions.records = self.read_extension(&header)?,
                flag::GNU_LONG_NAME => extensions.long_name = Some(self.read_long_name(&header)?),
                flag::GNU_LONG_LINK => extensions.long_link = Some(self.read_long_name(&header)?),
                flag::GLOBAL => self.read_globals(&header)?,
                flag::GNU_LABEL => {
                    self.read_extension(&header)?;
                }
                _ => return Ok(Next::Member(header, extensions)),
            }
        }
    }

    fn read_long_name(&mut self, header: &Header) -> Result<Vec<u8>> {
        Ok(before_nul(&self.read_extension(header)?).to_vec())
    }

    /// In a backup, the only global header after the start is the [`End`]. Format 1 has it before the zeros.
    fn ends_members(&self, header: &Header) -> bool {
        header.0 == [0; BLOCK_BYTES] || (header.flag() == flag::GLOBAL && self.is_backup())
    }

    fn read_globals(&mut self, header: &Header) -> Result<()> {
        let records = self.read_extension(header)?;
        self.apply_globals(&records)
    }

    fn apply_globals(&mut self, records: &[u8]) -> Result<()> {
        // A backup with a damaged start looks like the archive of another program, so its checksum would go unchecked.
        // Its `End` gives it away here. The `End` of a recognized backup goes to `verify_checksum` instead.
        if comment::<End>(records, END)?.is_some() {
            return Err(DAMAGED.into());
        }
        for PaxRecord { key, value } in record::decode(records).ok_or(DAMAGED)? {
            // These records are copied for each member, so long values are ignored.
            if GLOBAL_KEYS.contains(&key) && value.len() < BLOCK_BYTES {
                self.globals.insert(key.to_vec(), value.to_vec());
            }
        }
        Ok(())
    }

    fn read_member(&mut self, headers: &Headers) -> Result<Item> {
        self.members_read += 1;
        let mut stored_bytes = headers.stored_bytes()?;
        let listings = if self.is_increment() { Listings::Decode } else { Listings::Ignore };
        let kind = match headers.kind(listings)? {
            HeaderKind::RegularFile => return self.read_file(headers, stored_bytes),
            HeaderKind::Other(kind) => kind,
        };
        // An increment of keelfs lacks the unchanged files too, but it is restored on top of the earlier backups.
        if self.needs_all_files && !self.is_backup() {
            let data = self.read_gnu_listing(headers.header, stored_bytes)?;
            stored_bytes -= data.len() as u64;
            refuse_gnu_increment(headers.value("GNU.dumpdir").unwrap_or(&data))?;
        }
        self.skip(stored_bytes)?;
        Ok(Item::Member(headers.member(kind, &mut self.acl_parser)?, None))
    }

    /// A directory in an incremental archive of GNU tar lists its names, in a record or in the member's data. This
    /// reads a list in the data.
    fn read_gnu_listing(&mut self, header: &Header, stored_bytes: u64) -> Result<Vec<u8>> {
        let length = if header.flag() == flag::GNU_DUMPDIR { RECORDS_BYTES_MAX.min(stored_bytes) } else { 0 };
        self.read_exactly(length)
    }

    /// A small file without holes is read completely. [`Reader::read_data`] yields the data of any other file.
    fn read_file(&mut self, headers: &Headers, mut stored_bytes: u64) -> Result<Item> {
        let map = match headers.sparse_map()? {
            SparseMap::None => None,
            SparseMap::InHeader => Some(self.read_map_in_header(headers.header)?),
            SparseMap::InRecords(map) => Some(map),
            SparseMap::BeforeData => Some(self.read_map_before_data(&mut stored_bytes)?),
        };
        let (content, parts) = headers.content(map, stored_bytes)?;
        let member = headers.member(MemberKind::File(content.clone()), &mut self.acl_parser)?;
        if content.segments.is_none() && stored_bytes <= BODY_BYTES_MAX as u64 {
            return Ok(Item::Member(member, Some(self.read_exactly(stored_bytes)?.into())));
        }

        self.unread_parts = parts.into();
        self.unread_data = content.data().into();
        Ok(Item::Member(member, None))
    }

    fn is_backup(&self) -> bool {
        self.start.is_some()
    }

    fn is_increment(&self) -> bool {
        self.start.as_ref().is_some_and(|start| start.since.is_some())
    }

    // --- data

    /// The next piece of the current file's data. `None`: all data was read, and the input is at the next header.
    fn read_data(&mut self) -> Result<Option<Item>> {
        while let Some(part) = self.unread_parts.pop_front() {
            // A part consists of data and of zeros from holes. Each round reads only one of the two.
            let data_in_part = self.unread_data.front().copied().filter(|data| data.offset < part.end());
            let length = match data_in_part {
                // The next data lies outside of the stored parts.
                Some(data) if data.offset < part.offset => return Err(DAMAGED.into()),
                Some(data) if data.offset == part.offset => data.length.min(part.length),
                Some(data) => data.offset - part.offset,
                None => part.length,
            };
            let length = length.min(BODY_BYTES_MAX as u64);
            let bytes = self.read_exactly(length)?.into();
            put_back_rest(&mut self.unread_parts, part, length);

            // Any other bytes are zeros from a hole, and are dropped.
            if let Some(data) = self.unread_data.pop_front_if(|data| data.offset == part.offset) {
                put_back_rest(&mut self.unread_data, data, length);
                return Ok(Some(Item::Data { offset: part.offset, bytes }));
            }
        }
        self.skip_padding()?;
        // Data that is still expected lies outside of the stored parts.
        if self.unread_data.is_empty() { Ok(None) } else { Err(DAMAGED.into()) }
    }

    /// Read a map in the old format of GNU tar. The header has four pairs of an offset and a length, and each further
    /// block has 21. The byte after the pairs says whether another block follows.
    fn read_map_in_header(&mut self, header: &Header) -> Result<Vec<u64>> {
        const DIGITS: usize = 12;
        const PAIRS_IN_HEADER: header::Field = 386..482;
        const PAIRS_IN_FURTHER_BLOCK: header::Field = 0..504;

        let mut map = Vec::new();
        let mut block = Header(header.0);
        let mut pairs = PAIRS_IN_HEADER;
        while map.len() <= 2 * PARTS_MAX {
            for at in pairs.clone().step_by(DIGITS) {
                map.push(block.unsigned(at..at + DIGITS).ok_or(DAMAGED)?);
            }
            let is_last_block = block.0[pairs.end] == 0;
            if is_last_block {
                return Ok(map);
            }
            block = self.read_block()?;
            pairs = PAIRS_IN_FURTHER_BLOCK;
        }
        Err(too_many_parts())
    }

    /// Read a map in GNU's sparse format 1.0. Each line has a number: first the count of the parts, and then the offset
    /// and the length of each. The blocks of the map are subtracted from `stored_bytes`. Returns the map without the
    /// count.
    fn read_map_before_data(&mut self, stored_bytes: &mut u64) -> Result<Vec<u64>> {
        let mut numbers = Vec::new();
        let mut line = Vec::new();
        // The limit on the line's length keeps a damaged map without newlines from filling the memory.
        let mut wanted = 1;
        while numbers.len() < wanted && line.len() < BLOCK_BYTES {
            *stored_bytes = stored_bytes.checked_sub(BLOCK_BYTES as u64).ok_or(DAMAGED)?;
            for byte in self.read_exactly(BLOCK_BYTES as u64)? {
                if numbers.len() == wanted {
                    // The rest of the block is padding.
                    break;
                }
                if byte != b'\n' {
                    line.push(byte);
                    continue;
                }
                numbers.push(number(&line).ok_or(DAMAGED)?);
                line.clear();
                if let [part_count] = numbers[..] {
                    if part_count > PARTS_MAX as u64 {
                        return Err(too_many_parts());
                    }
                    wanted = 1 + 2 * part_count as usize;
                }
            }
        }
        if numbers.len() == wanted { Ok(numbers.split_off(1)) } else { Err(DAMAGED.into()) }
    }

    // --- the end

    /// Only zeros may follow the members, and in a backup exactly one global header with the [`End`].
    fn read_end(&mut self, first: Header) -> Result<()> {
        if self.members_read == 0 {
            return Err("it contains no files".into());
        }
        let mut after_zeros = self.skip_zero_blocks(first.0.to_vec())?;
        if self.is_backup() {
            let block = after_zeros.ok_or(Truncated)?;
            self.verify_checksum(&Header(block.as_slice().try_into().map_err(|_| Truncated)?))?;
            let next = self.read_at_most(BLOCK_BYTES as u64)?;
            after_zeros = self.skip_zero_blocks(next)?;
        }
        match after_zeros {
            Some(trailing) => Err(self.trailing_error(&trailing)),
            None => Ok(()),
        }
    }

    /// Returns the first block that is not zero, unless the input ends first.
    fn skip_zero_blocks(&mut self, mut block: Vec<u8>) -> Result<Option<Vec<u8>>> {
        while !block.is_empty() {
            if block.iter().any(|byte| *byte != 0) {
                return Ok(Some(block));
            }
            self.hash.update(&block);
            block = self.read_at_most(BLOCK_BYTES as u64)?;
        }
        Ok(None)
    }

    fn verify_checksum(&mut self, header: &Header) -> Result<()> {
        let expected = End { members: self.members_read, checksum: format!("{:032x}", self.hash.digest128()) };
        // The archive's checksum does not cover this header. `is_intact` would miss a damaged byte in the header's own
        // checksum field if the number stays the same, as when the final space becomes a NUL. So compare all bytes.
        let is_as_written = Header(header.0).sealed() == header.0;
        if !is_as_written || header.flag() != flag::GLOBAL {
            return Err(DAMAGED.into());
        }
        match comment::<End>(&self.read_extension(header)?, END)? {
            Some(end) if end == expected => Ok(()),
            _ => Err(format!("{DAMAGED}: its checksum is wrong").into()),
        }
    }

    /// Usually another archive begins at a block after the end. But if the start of a backup is damaged, this block is
    /// the header of its end, on which [`Reader::read_globals`] fails.
    fn trailing_error(&mut self, block: &[u8]) -> ReadError {
        let global = intact_header(block).filter(|header| header.flag() == flag::GLOBAL);
        let Some(header) = global else { return TRAILING.into() };
        match self.read_globals(&header) {
            Ok(()) => TRAILING.into(),
            Err(_) => DAMAGED.into(),
        }
    }

    // --- bytes

    /// Read the data of a header that is no member itself: its records, or a long name of GNU tar.
    fn read_extension(&mut self, header: &Header) -> Result<Vec<u8>> {
        let size = header.unsigned(header::SIZE).ok_or(DAMAGED)?;
        // A directory's list of names may be larger than other data, and the first block shows whether this is one.
        let mut data = self.read_exactly(size.min(BLOCK_BYTES as u64))?;
        let is_listing = self.is_increment() && begins_with_listing(&data);
        let limit = if is_listing { LISTING_BYTES_MAX } else { RECORDS_BYTES_MAX };
        if size > limit {
            return Err(format!("an extended header has {size} bytes, and the limit is {limit}").into());
        }

        data.append(&mut self.read_exactly(size - data.len() as u64)?);
        self.skip_padding()?;
        Ok(data)
    }

    fn read_header(&mut self) -> Result<Header> {
        if let Some(header) = self.pending_header.take() {
            return Ok(header);
        }
        let before = self.bytes_read;
        match self.read_block() {
            // Some programs write no zeros at the end. Their archives are refused too, because they cannot be told from
            // a pipe whose writer has failed between two members.
            Err(Truncated) if !self.is_backup() && self.bytes_read == before => Err(UNENDED.into()),
            block => block,
        }
    }

    /// The block is not added to the checksum, because it may be the header of a backup's end.
    fn read_block(&mut self) -> Result<Header> {
        Ok(Header(self.read_at_most(BLOCK_BYTES as u64)?.try_into().map_err(|_| Truncated)?))
    }

    fn skip(&mut self, mut length: u64) -> Result<()> {
        while length > 0 {
            let skipped = self.read_exactly(length.min(BODY_BYTES_MAX as u64))?;
            length -= skipped.len() as u64;
        }
        Ok(())
    }

    fn skip_padding(&mut self) -> Result<()> {
        self.skip(self.bytes_read.next_multiple_of(BLOCK_BYTES as u64) - self.bytes_read)
    }

    /// Read `length` bytes, and add them to the checksum.
    fn read_exactly(&mut self, length: u64) -> Result<Vec<u8>> {
        let bytes = self.read_at_most(length)?;
        self.hash.update(&bytes);
        if bytes.len() as u64 == length { Ok(bytes) } else { Err(Truncated) }
    }

    /// A large buffer grows only with the bytes that arrive.
    fn read_at_most(&mut self, length: u64) -> Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(length.min(BODY_BYTES_MAX as u64) as usize);
        self.input.by_ref().take(length).read_to_end(&mut bytes)?;
        self.bytes_read += bytes.len() as u64;
        Ok(bytes)
    }
}

/// GNU tar marks a file that the archive lacks with an `N`.
fn refuse_gnu_increment(listing: &[u8]) -> Result<()> {
    if listing.split(|byte| *byte == 0).any(|name| name.starts_with(b"N")) {
        return Err("it lists files that the archive lacks, and these would be deleted; \
                    extract GNU tar's incremental backups with tar"
            .into());
    }
    Ok(())
}

fn put_back_rest(unread: &mut VecDeque<Segment>, segment: Segment, length: u64) {
    if segment.length > length {
        unread.push_front(Segment { offset: segment.offset + length, length: segment.length - length });
    }
}

fn intact_header(block: &[u8]) -> Option<Header> {
    block.try_into().map(Header).ok().filter(Header::is_intact)
}

/// A record begins with `LENGTH KEY=`.
fn begins_with_listing(records: &[u8]) -> bool {
    let after_length = records.split(|byte| *byte == b' ').nth(1);
    after_length.is_some_and(|record| record.starts_with(b"GNU.dumpdir="))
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

fn name_member(name: &[u8], error: ReadError) -> ReadError {
    match error {
        Truncated => Truncated,
        ReadError::Other(why) => format!("{}: {why}", printable(&name[..name.len().min(SHOWN_BYTES_MAX)])).into(),
    }
}

fn too_many_parts() -> ReadError {
    format!("it has more than {PARTS_MAX} holes").into()
}

/// The JSON value in the comment among these records, if the comment begins with this mark.
fn comment<T: serde::de::DeserializeOwned>(records: &[u8], mark: &str) -> Result<Option<T>> {
    let records = record::decode(records).ok_or(DAMAGED)?;
    let Some(comment) = records.iter().find(|record| record.key == b"comment") else { return Ok(None) };
    let Some(json) = comment.value.strip_prefix(mark.as_bytes()) else { return Ok(None) };
    serde_json::from_slice(json).map(Some).map_err(|_| DAMAGED.into())
}
