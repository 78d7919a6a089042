//! Parses the requests, without IO or a clock. The same stream gives the same *events*, requests and errors, however it
//! is split into pieces.
//!
//! ```text
//! read NAME
//! delete NAME
//! write NAME COUNT [EXPIRY]           COUNT bytes of content and a line end follow
//! cas NAME VERSION COUNT [EXPIRY]     likewise; EXPIRY is in seconds
//! ```
//!
//! Decision: after an error the parser continues only if it knows where the malformed request ends. So an invalid name,
//! version or expiry gives one error response, but an invalid count ends the connection: the bytes that follow could be
//! content or a request. Content must never be executed as requests, because a client may store data that an attacker
//! has made. A count above [`PUT_BYTES_MAX`] is treated like an invalid one, so that the gateway need not read content
//! that it will refuse. Cost: a client that sends too large a file loses the requests that it pipelined after it.
//!
//! Lines end with CRLF. After a line feed without a carriage return the parser is out of sync: a user who types into
//! `nc` without `-C` gets an error instead of no response.

use bytes::buf::Limit;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use keelfs_base::limits::{CS733_LINE_BYTES_MAX, PUT_BYTES_MAX};
use keelfs_fs::{LogIndex, Name};

const CRLF_BYTES: usize = 2;
const VERBS: [&[u8]; 4] = [b"read", b"write", b"cas", b"delete"];
/// Bytes read at a time when the length of the request is not known yet.
const PIECE_BYTES: usize = 4 << 10;

/// `expiry_ns` is the time until the file expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Read { name: Name },
    Write { name: Name, expiry_ns: Option<u64>, content: Bytes },
    Cas { name: Name, version: LogIndex, expiry_ns: Option<u64>, content: Bytes },
    Delete { name: Name },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Parsed {
    Request(Request),
    /// A malformed request whose end is known.
    Malformed,
    /// A malformed request whose end cannot be found. All later events are the same.
    OutOfSync,
}

/// The parser of one connection. Its buffer has at most one incomplete request, and the bytes that have arrived since
/// [`Parser::next_event`] last returned `None`.
#[derive(Default)]
pub struct Parser {
    buffer: BytesMut,
    state: Expecting,
}

/// What `buffer` begins with.
#[derive(Default)]
enum Expecting {
    #[default]
    Line,
    Content {
        head: Head,
        length: usize,
    },
    OutOfSync,
}

/// The first line of a `write` or a `cas`, except the count.
enum Head {
    Write {
        name: Name,
        expiry_ns: Option<u64>,
    },
    Cas {
        name: Name,
        version: LogIndex,
        expiry_ns: Option<u64>,
    },
    /// The name, the version or the expiry is invalid. The content is still read, to find the next request.
    Malformed,
}

enum FirstLine {
    Complete(Request),
    Malformed,
    BeforeContent { head: Head, length: usize },
    OutOfSync,
}

impl Parser {
    pub fn push(&mut self, bytes: &[u8]) {
        if !matches!(self.state, Expecting::OutOfSync) {
            self.buffer.extend_from_slice(bytes);
        }
    }

    /// `None`: more bytes are needed.
    pub(crate) fn next_event(&mut self) -> Option<Parsed> {
        let event = self.take_event();
        if self.buffer.is_empty() {
            // Hold no memory between requests.
            self.buffer = BytesMut::new();
        }
        event
    }

    fn take_event(&mut self) -> Option<Parsed> {
        match self.state {
            Expecting::Line => match self.take_line()? {
                FirstLine::Complete(request) => Some(Parsed::Request(request)),
                FirstLine::Malformed => Some(Parsed::Malformed),
                FirstLine::OutOfSync => Some(self.give_up()),
                FirstLine::BeforeContent { head, length } => {
                    self.state = Expecting::Content { head, length };
                    self.take_content(length)
                }
            },
            Expecting::Content { length, .. } => self.take_content(length),
            Expecting::OutOfSync => Some(Parsed::OutOfSync),
        }
    }

    /// Space into which the caller can read from its socket instead of calling [`Parser::push`]. The space is never
    /// empty, because a read of 0 bytes would look like the end of the stream.
    pub fn space(&mut self) -> Limit<&mut BytesMut> {
        let bytes = match self.state {
            Expecting::Content { length, .. } => (length + CRLF_BYTES).saturating_sub(self.buffer.len()).max(1),
            _ => PIECE_BYTES,
        };
        self.buffer.reserve(bytes);
        (&mut self.buffer).limit(bytes)
    }

    /// The whole length of the content that is arriving, or 0.
    pub(crate) fn awaited_content_bytes(&self) -> usize {
        match self.state {
            Expecting::Content { length, .. } => length,
            _ => 0,
        }
    }

    pub(crate) fn is_within_request(&self) -> bool {
        !self.buffer.is_empty() || matches!(self.state, Expecting::Content { .. })
    }

    /// `None`: the line is incomplete.
    fn take_line(&mut self) -> Option<FirstLine> {
        match line_end(&self.buffer) {
            LineEnd::At(end) => {
                let line = self.buffer.split_to(end);
                self.buffer.advance(CRLF_BYTES);
                Some(parse_line(&line))
            }
            LineEnd::NotYet if may_begin_a_request(&self.buffer) => None,
            LineEnd::NotYet | LineEnd::Invalid => Some(FirstLine::OutOfSync),
        }
    }

    /// `None`: the content or its CRLF is incomplete.
    fn take_content(&mut self, length: usize) -> Option<Parsed> {
        let after_content = self.buffer.get(length..)?;
        match after_content {
            [b'\r', b'\n', ..] => {}
            [] | [b'\r'] => return None,
            _ => return Some(self.give_up()),
        }
        let content = self.buffer.split_to(length).freeze();
        self.buffer.advance(CRLF_BYTES);

        // `take` also resets the state, so that the parser expects a line again.
        match std::mem::take(&mut self.state) {
            Expecting::Content { head, .. } => Some(head.with(content)),
            Expecting::Line | Expecting::OutOfSync => Some(Parsed::Malformed),
        }
    }

    fn give_up(&mut self) -> Parsed {
        self.buffer = BytesMut::new();
        self.state = Expecting::OutOfSync;
        Parsed::OutOfSync
    }
}

impl Head {
    fn with(self, content: Bytes) -> Parsed {
        match self {
            Head::Write { name, expiry_ns } => Parsed::Request(Request::Write { name, expiry_ns, content }),
            Head::Cas { name, version, expiry_ns } => {
                Parsed::Request(Request::Cas { name, version, expiry_ns, content })
            }
            Head::Malformed => Parsed::Malformed,
        }
    }
}

enum LineEnd {
    /// The position of its CRLF.
    At(usize),
    NotYet,
    /// The line is too long, or ends without a carriage return.
    Invalid,
}

fn line_end(buffer: &[u8]) -> LineEnd {
    let window = &buffer[..buffer.len().min(CS733_LINE_BYTES_MAX + CRLF_BYTES)];
    match window.iter().position(|byte| *byte == b'\n') {
        Some(feed) if feed > 0 && window[feed - 1] == b'\r' => LineEnd::At(feed - 1),
        Some(_) => LineEnd::Invalid,
        None if is_too_long(window) => LineEnd::Invalid,
        None => LineEnd::NotYet,
    }
}

/// The carriage return of an incomplete CRLF does not count.
fn is_too_long(line: &[u8]) -> bool {
    line.strip_suffix(b"\r").unwrap_or(line).len() > CS733_LINE_BYTES_MAX
}

/// A client of another protocol may wait for a response without ever ending a line. This check gives it an error at
/// once.
fn may_begin_a_request(line: &[u8]) -> bool {
    match line.iter().position(|byte| *byte == b' ') {
        Some(end) => VERBS.contains(&&line[..end]),
        // The first word is still arriving, or the line is a bare verb and the first half of its CRLF.
        None => VERBS.iter().any(|verb| verb.starts_with(line) || line.strip_suffix(b"\r") == Some(verb)),
    }
}

fn parse_line(line: &[u8]) -> FirstLine {
    const NO_EXPIRY: &[u8] = b"0";
    let fields: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
    match fields[..] {
        [b"read", ref operands @ ..] => name_only(operands, |name| Request::Read { name }),
        [b"delete", ref operands @ ..] => name_only(operands, |name| Request::Delete { name }),
        [b"write", name, count] => with_content(count, || write_head(name, NO_EXPIRY)),
        [b"write", name, count, expiry] => with_content(count, || write_head(name, expiry)),
        [b"cas", name, version, count] => with_content(count, || cas_head(name, version, NO_EXPIRY)),
        [b"cas", name, version, count, expiry] => with_content(count, || cas_head(name, version, expiry)),
        // Content of an unknown length may follow.
        _ => FirstLine::OutOfSync,
    }
}

fn name_only(operands: &[&[u8]], request: impl FnOnce(Name) -> Request) -> FirstLine {
    match operands {
        [field] => parse_name(field).map_or(FirstLine::Malformed, |name| FirstLine::Complete(request(name))),
        _ => FirstLine::Malformed,
    }
}

fn with_content(count: &[u8], parse_head: impl FnOnce() -> Option<Head>) -> FirstLine {
    match number(count).and_then(|count| usize::try_from(count).ok()) {
        Some(length) if length <= PUT_BYTES_MAX => {
            FirstLine::BeforeContent { head: parse_head().unwrap_or(Head::Malformed), length }
        }
        _ => FirstLine::OutOfSync,
    }
}

fn write_head(name: &[u8], expiry: &[u8]) -> Option<Head> {
    let ns = seconds_as_ns(expiry)?;
    Some(Head::Write { name: parse_name(name)?, expiry_ns: expiry_unless_zero(ns) })
}

fn cas_head(name: &[u8], version: &[u8], expiry: &[u8]) -> Option<Head> {
    let version = LogIndex(number(version)?);
    let ns = seconds_as_ns(expiry)?;
    Some(Head::Cas { name: parse_name(name)?, version, expiry_ns: expiry_unless_zero(ns) })
}

fn seconds_as_ns(field: &[u8]) -> Option<u64> {
    number(field)?.checked_mul(1_000_000_000)
}

fn expiry_unless_zero(ns: u64) -> Option<u64> {
    (ns > 0).then_some(ns)
}

/// Spaces and LF cannot occur, because they end a field or a line.
fn parse_name(field: &[u8]) -> Option<Name> {
    if field.contains(&b'\r') {
        return None;
    }
    Name::new(field).ok()
}

/// Decimal digits only: no sign, no space.
fn number(field: &[u8]) -> Option<u64> {
    if field.is_empty() || !field.iter().all(u8::is_ascii_digit) {
        return None;
    }
    std::str::from_utf8(field).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn name(bytes: &[u8]) -> Name {
        Name::new(bytes).unwrap()
    }

    fn read(bytes: &[u8]) -> Parsed {
        Parsed::Request(Request::Read { name: name(bytes) })
    }

    fn write(bytes: &[u8], seconds: u64, content: &'static [u8]) -> Parsed {
        let expiry_ns = (seconds > 0).then_some(seconds * 1_000_000_000);
        Parsed::Request(Request::Write { name: name(bytes), expiry_ns, content: Bytes::from_static(content) })
    }

    /// The events of a stream that arrives in these pieces, up to the first `OutOfSync`, and the maximum number of
    /// buffered bytes.
    fn run<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> (Vec<Parsed>, usize) {
        let (mut parser, mut events, mut buffered_max) = (Parser::default(), Vec::new(), 0);
        for piece in pieces {
            parser.push(piece);
            buffered_max = buffered_max.max(parser.buffer.len());
            while let Some(event) = parser.next_event() {
                events.push(event);
                if events.last() == Some(&Parsed::OutOfSync) {
                    return (events, buffered_max);
                }
            }
        }
        (events, buffered_max)
    }

    #[test]
    fn well_formed_malformed_and_incomplete_requests() {
        let cas = |version, seconds: u64, content: &'static [u8]| {
            let expiry_ns = (seconds > 0).then_some(seconds * 1_000_000_000);
            let content = Bytes::from_static(content);
            Parsed::Request(Request::Cas { name: name(b"f"), version: LogIndex(version), expiry_ns, content })
        };
        let delete = Parsed::Request(Request::Delete { name: name(b"f") });
        let rows: &[(&[u8], &[Parsed])] = &[
            // well-formed
            (b"read f\r\n", &[read(b"f")]),
            (b"read \xff\x01\xfe\r\n", &[read(b"\xff\x01\xfe")]),
            (b"write f 3\r\nabc\r\n", &[write(b"f", 0, b"abc")]),
            (b"write f 3 0\r\nabc\r\n", &[write(b"f", 0, b"abc")]),
            (b"write f 4 30\r\n\r\n\r\n\r\n", &[write(b"f", 30, b"\r\n\r\n")]),
            (b"write f 0\r\n\r\n", &[write(b"f", 0, b"")]),
            (b"cas f 7 1\r\nx\r\n", &[cas(7, 0, b"x")]),
            (b"cas f 0 1 9\r\nx\r\n", &[cas(0, 9, b"x")]),
            (b"delete f\r\n", std::slice::from_ref(&delete)),
            // malformed, but the end is known: the next request is executed
            (b"read\r\ndelete f\r\n", &[Parsed::Malformed, delete.clone()]),
            (b"read a b\r\ndelete f\r\n", &[Parsed::Malformed, delete.clone()]),
            (b"read a/b\r\ndelete f\r\n", &[Parsed::Malformed, delete.clone()]),
            (b"read ..\r\ndelete f\r\n", &[Parsed::Malformed, delete.clone()]),
            (b"read a\0\r\ndelete f\r\n", &[Parsed::Malformed, delete.clone()]),
            (b"read a\rb\r\ndelete f\r\n", &[Parsed::Malformed, delete.clone()]),
            (b"delete \r\ndelete f\r\n", &[Parsed::Malformed, delete.clone()]),
            (b"write a/b 3\r\nabc\r\ndelete f\r\n", &[Parsed::Malformed, delete.clone()]),
            (b"write f 3 -1\r\nabc\r\ndelete f\r\n", &[Parsed::Malformed, delete.clone()]),
            (b"write f 3 99999999999999\r\nabc\r\ndelete f\r\n", &[Parsed::Malformed, delete.clone()]),
            (b"cas f x 3\r\nabc\r\ndelete f\r\n", &[Parsed::Malformed, delete.clone()]),
            // malformed, and the end cannot be found: content must never be executed as a request
            (b"\r\n", &[Parsed::OutOfSync]),
            (b"READ f\r\n", &[Parsed::OutOfSync]),
            (b"write f\r\ndelete f\r\n", &[Parsed::OutOfSync]),
            (b"write f x\r\ndelete f\r\n", &[Parsed::OutOfSync]),
            (b"write f -1\r\ndelete f\r\n", &[Parsed::OutOfSync]),
            (b"write f +1\r\nx\r\n", &[Parsed::OutOfSync]),
            (b"write f 1 2 3\r\nx\r\n", &[Parsed::OutOfSync]),
            (b"write f 99999999999999999999999\r\n", &[Parsed::OutOfSync]),
            (b"write f 1048577\r\n", &[Parsed::OutOfSync]),
            (b"cas f 1\r\nx\r\n", &[Parsed::OutOfSync]),
            (b"write f 3\r\nabcd\r\n", &[Parsed::OutOfSync]),
            (b"write f 3\r\nabc\rx", &[Parsed::OutOfSync]),
            (b"read f\n", &[Parsed::OutOfSync]),
            (b"\n", &[Parsed::OutOfSync]),
            // another protocol, which may wait for a response before it ends a line
            (b"kf", &[Parsed::OutOfSync]),
            (b"reads ", &[Parsed::OutOfSync]),
            (b"read\rx", &[Parsed::OutOfSync]),
            // incomplete
            (b"rea", &[]),
            (b"read\r", &[]),
            (b"", &[]),
            (b"read f\r", &[]),
            (b"write f 3\r\nabc\r", &[]),
        ];
        for (stream, events) in rows {
            assert_eq!(run([*stream]).0, *events, "{}", stream.escape_ascii());
        }
    }

    #[test]
    fn the_first_line_and_the_content_have_maximum_lengths() {
        let line = |length: usize| [&b"read "[..], &vec![b'n'; length - 5]].concat();
        assert_eq!(
            run([&line(499)[..], b"\r\n"]).0,
            [Parsed::Malformed],
            "a name of 494 bytes is too long, but its end is known"
        );
        assert_eq!(run([&line(500)[..], b"\r\n"]).0, [Parsed::OutOfSync]);
        assert_eq!(
            run([&line(500)[..]]).0,
            [Parsed::OutOfSync],
            "does not wait for the end of a line that is too long"
        );

        let longest = vec![b'x'; PUT_BYTES_MAX];
        let (events, _) = run([&b"write f 1048576\r\n"[..], &longest, b"\r\n"]);
        assert!(
            matches!(&events[..], [Parsed::Request(Request::Write { content, .. })] if content.len() == PUT_BYTES_MAX)
        );
    }

    #[test]
    fn a_parser_that_is_out_of_sync_stays_so_and_buffers_nothing() {
        let mut parser = Parser::default();
        parser.push(b"nonsense\r\nread f\r\n");
        assert_eq!(parser.next_event(), Some(Parsed::OutOfSync));
        parser.push(&[0; 1 << 16]);
        assert_eq!(parser.next_event(), Some(Parsed::OutOfSync));
        assert_eq!(parser.buffer.len(), 0);
    }

    /// Valid and invalid parts of requests in any order. They come closer to the grammar than random bytes.
    fn stream() -> impl Strategy<Value = Vec<u8>> {
        let part = prop_oneof![
            4 => Just(b"read f\r\n".to_vec()),
            4 => Just(b"write f 5\r\na\r\nbc\r\n".to_vec()),
            2 => Just(b"cas f 3 0 5\r\n\r\n".to_vec()),
            2 => Just(b"delete a/b\r\n".to_vec()),
            2 => Just(b"write f 2 x\r\nab\r\n".to_vec()),
            1 => Just(b"write f 3\r\n".to_vec()),
            1 => Just(b"write f 1048577\r\n".to_vec()),
            1 => Just(b"\r".to_vec()),
            1 => Just(b"\n".to_vec()),
            1 => proptest::collection::vec(any::<u8>(), 0..600),
        ];
        proptest::collection::vec(part, 0..12).prop_map(|parts| parts.concat())
    }

    proptest! {
        #[test]
        fn events_do_not_depend_on_how_the_stream_is_split(
            stream in stream(),
            cuts in proptest::collection::vec(1usize..64, 1..40),
        ) {
            let at_once = run([&stream[..]]).0;
            let bytewise = run(stream.chunks(1)).0;
            let mut cuts = cuts.into_iter().cycle();
            let mut rest = &stream[..];
            let pieces = std::iter::from_fn(|| {
                let piece;
                (piece, rest) = rest.split_at(cuts.next().unwrap().min(rest.len()));
                (!piece.is_empty()).then_some(piece)
            });
            prop_assert_eq!(&at_once, &run(pieces).0);
            prop_assert_eq!(&at_once, &bytewise);
        }

        #[test]
        fn the_buffer_is_bounded(
            chunks in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 1..4096), 1..64),
        ) {
            let head: &[u8] = b"write f 100000\r\n";
            let pieces = std::iter::once(head).chain(chunks.iter().map(|chunk| &chunk[..]));
            let (_, buffered_max) = run(pieces);
            prop_assert!(buffered_max <= 100_002 + 4096 + CS733_LINE_BYTES_MAX, "{} bytes buffered", buffered_max);
        }
    }
}
