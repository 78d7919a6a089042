//! Frames: the layout of a message on the wire.
//!
//! A *frame* is a *prelude* of 32 bytes, followed by the header and the body of the message. The prelude and the header
//! are together the *head*. All numbers are little-endian.
//!
//! ```text
//! offset  bytes  field
//!      0      2  magic "kf"
//!      2      1  version of the protocol
//!      3      1  kind of the message
//!      4      4  direction: 0 for a request, 1 for a response
//!      8      8  call number
//!     16      4  length of the header
//!     20      4  length of the body
//!     24      4  CRC32C of the bytes 0..24 and the header
//!     28      4  CRC32C of the body
//!     32         header, then body
//! ```
//!
//! The other end may be faulty or hostile, so a frame is read in two steps. [`read_prelude`] checks the lengths before
//! any memory is allocated. Before [`Prelude::read_rest`], a server can wait until it has space for the frame. A frame
//! that has begun must keep moving, so that a silent sender cannot hold memory.

use super::message::Message;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::future::poll_immediate;
use keelfs_base::limits::{FRAME_BODY_BYTES_MAX, FRAME_HEADER_BYTES_MAX};
use keelfs_base::timing::UNACKNOWLEDGED_MAX;
use std::io::{Error, ErrorKind, Result};
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

/// Version of the frame layout and of all messages in it.
pub const PROTOCOL: u8 = 3;

pub(super) const MAGIC: [u8; 2] = *b"kf";
const MAGIC_OF_TLS: [u8; 2] = [0x16, 0x03];
/// A node may have a second port, for the text protocol cs733. That port responds to a frame with `ERR_…`.
const MAGIC_OF_CS733: [u8; 2] = *b"ER";
const PRELUDE_BYTES: usize = 32;
/// The bytes of the prelude that its first checksum covers.
const CHECKED_BYTES: usize = 24;
/// A frame that has begun must move by so many bytes, or end, within each [`STEP_TIME`]. That is 100 kbit/s, because
/// many connections may share a slow link.
const STEP_BYTES: usize = 256 << 10;
/// This is long because the network may stall.
const STEP_TIME: Duration = UNACKNOWLEDGED_MAX;

const BATCH_FRAMES_MAX: usize = 256;
/// Bodies up to this size are copied behind their head into one buffer, so that small frames need one system call.
const COPIED_BYTES_MAX: usize = 16 << 10;
const BUFFER_FULL_BYTES: usize = 256 << 10;

const SPEAKS_TLS: &str = "the other end speaks TLS, but this one has no certificate: give it one (--tls DIR)";
const SPEAKS_CS733: &str = "this is a port of the cs733 protocol: use the address of the node itself";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Request = 0,
    Response = 1,
}

#[derive(Debug)]
pub(super) struct Frame {
    pub direction: Direction,
    pub call: u64,
    pub message: Message,
}

/// A frame to be written. Its permits count it against the sender's limits on memory and calls, until it is written.
pub(super) struct Outgoing {
    pub frame: Frame,
    pub permits: Vec<OwnedSemaphorePermit>,
}

/// All of it has been checked except the checksums.
pub(super) struct Prelude {
    direction: Direction,
    kind: u8,
    call: u64,
    header_bytes: usize,
    body_bytes: usize,
    body_crc: u32,
    head_crc: u32,
    checked: [u8; CHECKED_BYTES],
}

impl Frame {
    /// For a message without a body, this is the whole frame.
    pub(super) fn head(&self) -> BytesMut {
        let mut head = BytesMut::new();
        self.append_head(&mut head);
        head
    }

    fn append_head(&self, buffer: &mut BytesMut) {
        let Message { kind, header, body } = &self.message;
        let start = buffer.len();
        buffer.put_slice(&MAGIC);
        buffer.put_u8(PROTOCOL);
        buffer.put_u8(*kind);
        buffer.put_u32_le(self.direction as u32);
        buffer.put_u64_le(self.call);
        buffer.put_u32_le(header.len() as u32);
        buffer.put_u32_le(body.len() as u32);
        buffer.put_u32_le(head_checksum(&buffer[start..], header));
        buffer.put_u32_le(crc32c::crc32c(body));
        buffer.put_slice(header);
    }
}

fn head_checksum(checked: &[u8], header: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(checked), header)
}

/// Waits without a time limit for the next frame to begin. `None`: the other end closed the connection between frames.
pub(super) async fn read_prelude(from: &mut (impl AsyncRead + Unpin)) -> Result<Option<Prelude>> {
    let mut bytes = [0; PRELUDE_BYTES];
    let mut received = from.read(&mut bytes).await?;
    if received == 0 {
        return Ok(None);
    }

    let rest = async {
        while received < PRELUDE_BYTES {
            // An end that speaks another protocol may send fewer bytes than a prelude has, and then wait for a
            // response.
            check_magic(&bytes[..received])?;
            match from.read(&mut bytes[received..]).await? {
                0 => return Err(closed_within_frame()),
                more => received += more,
            }
        }
        Ok(())
    };
    within_step_time(rest).await?;
    Prelude::parse(&bytes).map(Some)
}

/// Check the first bytes of a frame, as far as they have arrived.
fn check_magic(bytes: &[u8]) -> Result<()> {
    let begins_with = |magic: [u8; 2]| bytes.iter().zip(magic).all(|(byte, expected)| *byte == expected);
    // A single byte does not tell which other protocol this is.
    if begins_with(MAGIC) || bytes.len() == 1 {
        Ok(())
    } else if begins_with(MAGIC_OF_TLS) {
        // The server's handshake recognises this case by the error's kind, and then responds with a plain refusal.
        Err(Error::new(ErrorKind::Unsupported, SPEAKS_TLS))
    } else if begins_with(MAGIC_OF_CS733) {
        Err(invalid(SPEAKS_CS733.into()))
    } else {
        Err(invalid("the other end is not a keelfs node or client".into()))
    }
}

impl Prelude {
    fn parse(bytes: &[u8; PRELUDE_BYTES]) -> Result<Prelude> {
        check_magic(bytes)?;
        let mut rest = &bytes[MAGIC.len()..];
        let version = rest.get_u8();
        if version != PROTOCOL {
            return Err(invalid(format!("protocol version {version}, this build speaks {PROTOCOL}")));
        }

        let kind = rest.get_u8();
        let direction = match rest.get_u32_le() {
            0 => Direction::Request,
            1 => Direction::Response,
            other => return Err(invalid(format!("invalid direction {other}"))),
        };
        let call = rest.get_u64_le();
        let header_bytes = bounded("header", rest.get_u32_le() as usize, FRAME_HEADER_BYTES_MAX)?;
        let body_bytes = bounded("body", rest.get_u32_le() as usize, FRAME_BODY_BYTES_MAX)?;
        let head_crc = rest.get_u32_le();
        let body_crc = rest.get_u32_le();

        let mut checked = [0; CHECKED_BYTES];
        checked.copy_from_slice(&bytes[..CHECKED_BYTES]);
        Ok(Prelude { direction, kind, call, header_bytes, body_bytes, body_crc, head_crc, checked })
    }

    /// Bytes that [`Prelude::read_rest`] will allocate.
    pub(super) fn bytes(&self) -> usize {
        self.header_bytes + self.body_bytes
    }

    /// Apply stricter limits than `parse` has.
    pub(super) fn within(self, header_bytes_max: usize, body_bytes_max: usize) -> Result<Prelude> {
        bounded("header", self.header_bytes, header_bytes_max)?;
        bounded("body", self.body_bytes, body_bytes_max)?;
        Ok(self)
    }

    /// No checksum has confirmed this number yet.
    pub(super) fn call(&self) -> u64 {
        self.call
    }

    pub(super) async fn read_rest(self, from: &mut (impl AsyncRead + Unpin)) -> Result<Frame> {
        self.read_rest_reporting(from, || {}).await
    }

    /// Calls `on_bytes` whenever some bytes have arrived.
    pub(super) async fn read_rest_reporting(
        self,
        from: &mut (impl AsyncRead + Unpin),
        on_bytes: impl Fn(),
    ) -> Result<Frame> {
        let header = read_bytes(from, self.header_bytes, &on_bytes).await?;
        if head_checksum(&self.checked, &header) != self.head_crc {
            return Err(invalid("checksum mismatch in the header of a frame".into()));
        }
        let body = read_bytes(from, self.body_bytes, &on_bytes).await?;
        if crc32c::crc32c(&body) != self.body_crc {
            return Err(invalid("checksum mismatch in the body of a frame".into()));
        }
        let message = Message { kind: self.kind, header, body };
        Ok(Frame { direction: self.direction, call: self.call, message })
    }
}

pub(super) async fn read_frame(from: &mut (impl AsyncRead + Unpin)) -> Result<Frame> {
    expect_prelude(from).await?.read_rest(from).await
}

/// Read a frame of the handshake. The other end has not identified itself yet, so it may send only a small header, and
/// no body.
pub(super) async fn read_first_frame(from: &mut (impl AsyncRead + Unpin), header_bytes_max: usize) -> Result<Frame> {
    let body_bytes_max = 0;
    let prelude = expect_prelude(from).await?.within(header_bytes_max, body_bytes_max)?;
    prelude.read_rest(from).await
}

pub(super) async fn expect_prelude(from: &mut (impl AsyncRead + Unpin)) -> Result<Prelude> {
    read_prelude(from).await?.ok_or_else(|| Error::new(ErrorKind::UnexpectedEof, "the other end closed the connection"))
}

async fn read_bytes(from: &mut (impl AsyncRead + Unpin), length: usize, on_bytes: &impl Fn()) -> Result<Bytes> {
    let mut bytes = BytesMut::with_capacity(length);
    let mut limited = from.take(length as u64);
    while bytes.len() < length {
        let end_of_step = length.min(bytes.len() + STEP_BYTES);
        let step = async {
            while bytes.len() < end_of_step {
                let received = limited.read_buf(&mut bytes).await?;
                if received == 0 {
                    return Err(closed_within_frame());
                }
                on_bytes();
            }
            Ok(())
        };
        within_step_time(step).await?;
    }
    Ok(bytes.freeze())
}

/// Whether the other end must read at the minimum rate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteDeadline {
    /// For requests. A healthy server may stop reading until it has space for them, so a slow write is no fault.
    None,
    /// For responses. Without a deadline, a caller that stops reading could hold the server's memory forever.
    MinimumRate,
}

impl WriteDeadline {
    async fn apply(self, step: impl Future<Output = Result<()>>) -> Result<()> {
        match self {
            WriteDeadline::None => step.await,
            WriteDeadline::MinimumRate => within_step_time(step).await,
        }
    }

    async fn write_all(self, write: &mut (impl AsyncWrite + Unpin), bytes: &mut impl Buf) -> Result<()> {
        while bytes.has_remaining() {
            let left_after_step = bytes.remaining().saturating_sub(STEP_BYTES);
            let step = async {
                // Each write offers all bytes, so that a fast connection needs few system calls.
                while bytes.remaining() > left_after_step {
                    let written = write.write_buf(bytes).await?;
                    if written == 0 {
                        return Err(ErrorKind::WriteZero.into());
                    }
                }
                Ok(())
            };
            self.apply(step).await?;
        }
        Ok(())
    }
}

/// Write frames in order until the channel closes: small frames together, large bodies without copying them.
pub(super) async fn write_frames(
    write: &mut (impl AsyncWrite + Unpin),
    frames: &mut mpsc::Receiver<Outgoing>,
    deadline: WriteDeadline,
) -> Result<()> {
    let mut batch = Vec::new();
    let mut copied = BytesMut::new();
    let mut batch_permits = Vec::new();
    loop {
        let received = frames.recv_many(&mut batch, BATCH_FRAMES_MAX).await;
        if received == 0 {
            return Ok(());
        }

        for Outgoing { frame, permits } in batch.drain(..) {
            batch_permits.extend(permits);
            let Message { header, body, .. } = &frame.message;
            copied.reserve(PRELUDE_BYTES + header.len() + body.len().min(COPIED_BYTES_MAX));
            frame.append_head(&mut copied);
            if frame.message.body.len() <= COPIED_BYTES_MAX {
                copied.extend_from_slice(&frame.message.body);
            } else {
                // This empties `copied`.
                let mut pieces = (&mut copied).chain(frame.message.body);
                deadline.write_all(write, &mut pieces).await?;
            }
            if copied.len() >= BUFFER_FULL_BYTES {
                deadline.write_all(write, &mut copied).await?;
            }
        }

        deadline.write_all(write, &mut copied).await?;
        deadline.apply(write.flush()).await?;
        batch_permits.clear();

        if frames.is_empty() {
            // An idle connection holds no buffers.
            batch = Vec::new();
            copied = BytesMut::new();
            batch_permits = Vec::new();
        }
    }
}

async fn within_step_time<T>(transfer: impl Future<Output = Result<T>>) -> Result<T> {
    // Most transfers end at once, and need no timer.
    let mut transfer = pin!(transfer);
    if let Some(result) = poll_immediate(&mut transfer).await {
        return result;
    }
    tokio::time::timeout(STEP_TIME, transfer)
        .await
        .map_err(|_| Error::new(ErrorKind::TimedOut, "a frame took too long"))?
}

fn bounded(what: &str, length: usize, limit: usize) -> Result<usize> {
    if length > limit {
        Err(invalid(format!("{what} of {length} bytes exceeds the limit of {limit}")))
    } else {
        Ok(length)
    }
}

fn closed_within_frame() -> Error {
    Error::new(ErrorKind::UnexpectedEof, "the other end closed the connection within a frame")
}

fn invalid(why: String) -> Error {
    Error::new(ErrorKind::InvalidData, why)
}
