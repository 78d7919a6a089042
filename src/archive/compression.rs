//! Compressed archives: gzip, zstd and xz.
//!
//! For a new archive, its name chooses the compression. An archive that is read may come from a pipe, so its first
//! bytes show the compression.

use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;
use lzma_rust2::{XzOptions, XzReader, XzWriter};
use std::io::{self, BufRead, BufReader, Cursor, Read, Write};
use std::path::Path;
use zstd::zstd_safe::zstd_sys::ZSTD_ErrorCode::ZSTD_error_frameParameter_windowTooLarge;

/// The default of xz(1), 6, is several times slower, and saves only a few percent.
const XZ_PRESET: u32 = 3;
/// 2 GiB. A file of xz's highest preset needs only 65 MiB.
const XZ_MEMORY_KIB_MAX: u32 = 2 << 20;
/// The most that the zstd library allows. 31 bits are enough for files from `zstd --long=31`.
const ZSTD_WINDOW_BITS_MAX: u32 = if usize::BITS < 64 { 30 } else { 31 };
const BUFFER_BYTES: usize = 256 << 10;

/// A format that is recognized only so that an error can name the program that handles it.
struct OtherFormat {
    program: &'static str,
    suffix: &'static str,
    magic: &'static [u8],
}

const OTHER_FORMATS: [OtherFormat; 8] = [
    OtherFormat { program: "bzip2", suffix: "bz2", magic: b"BZh" },
    OtherFormat { program: "lz4", suffix: "lz4", magic: b"\x04\x22\x4d\x18" },
    OtherFormat { program: "lzip", suffix: "lz", magic: b"LZIP" },
    OtherFormat { program: "lzop", suffix: "lzo", magic: b"\x89LZO" },
    OtherFormat { program: "lzma", suffix: "lzma", magic: b"\x5d\0\0" },
    OtherFormat { program: "compress", suffix: "z", magic: b"\x1f\x9d" },
    OtherFormat { program: "zip", suffix: "zip", magic: b"PK\x03\x04" },
    OtherFormat { program: "7z", suffix: "7z", magic: b"7z\xbc\xaf" },
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    None,
    Gzip,
    Zstd,
    Xz,
}

type Output<'a> = Box<dyn Write + Send + 'a>;

pub enum Encoder<'a> {
    None(Output<'a>),
    Gzip(GzEncoder<Output<'a>>),
    Zstd(zstd::Encoder<'static, Output<'a>>),
    Xz(Box<XzWriter<Output<'a>>>),
}

impl Compression {
    /// The compression that a file name asks for. If this program does not write that format, the error names a program
    /// that does.
    pub fn of_name(path: &Path) -> Result<Compression, &'static str> {
        let suffix = path.extension().unwrap_or_default().to_string_lossy().to_lowercase();
        match suffix.as_str() {
            "gz" | "tgz" => Ok(Compression::Gzip),
            "zst" | "zstd" | "tzst" => Ok(Compression::Zstd),
            "xz" | "txz" => Ok(Compression::Xz),
            _ => match OTHER_FORMATS.iter().find(|format| format.suffix == suffix) {
                Some(format) => Err(format.program),
                None => Ok(Compression::None),
            },
        }
    }

    pub fn encoder(self, out: Output<'_>) -> io::Result<Encoder<'_>> {
        Ok(match self {
            Compression::None => Encoder::None(out),
            Compression::Gzip => Encoder::Gzip(GzEncoder::new(out, flate2::Compression::default())),
            Compression::Zstd => {
                let mut encoder = zstd::Encoder::new(out, zstd::DEFAULT_COMPRESSION_LEVEL)?;
                encoder.include_checksum(true)?;
                Encoder::Zstd(encoder)
            }
            Compression::Xz => Encoder::Xz(Box::new(XzWriter::new(out, XzOptions::with_preset(XZ_PRESET))?)),
        })
    }
}

impl<'a> Encoder<'a> {
    pub fn finish(self) -> io::Result<Output<'a>> {
        match self {
            Encoder::None(out) => Ok(out),
            Encoder::Gzip(encoder) => encoder.finish(),
            Encoder::Zstd(encoder) => encoder.finish(),
            Encoder::Xz(encoder) => encoder.finish(),
        }
    }

    fn inner(&mut self) -> &mut dyn Write {
        match self {
            Encoder::None(out) => out,
            Encoder::Gzip(encoder) => encoder,
            Encoder::Zstd(encoder) => encoder,
            Encoder::Xz(encoder) => encoder,
        }
    }
}

impl Write for Encoder<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.inner().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner().flush()
    }
}

/// An input that is not gzip, zstd or xz is passed through unchanged.
pub fn decoded(mut input: Box<dyn Read + Send>) -> io::Result<Box<dyn Read + Send>> {
    const MAGIC_BYTES_MAX: u64 = 6;
    let mut magic = Vec::new();
    input.by_ref().take(MAGIC_BYTES_MAX).read_to_end(&mut magic)?;
    let input = BufReader::with_capacity(BUFFER_BYTES, Cursor::new(magic.clone()).chain(input));

    Ok(match magic[..] {
        // gzip. The third byte names the method, and 8 is deflate, the only one.
        [0x1f, 0x8b, 8, ..] => buffered(Frames::new(input, |input| Ok(GzDecoder::new(input)), GzDecoder::into_inner)?),
        // zstd. The second pattern is a frame that decoders skip, with which the program pzstd begins its files.
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
            buffered(Frames::new(input, open_zstd_frame, zstd::Decoder::finish)?)
        }
        [0xfd, b'7', b'z', b'X', b'Z', 0] => {
            let allows_several_streams = true;
            buffered(XzReader::new_mem_limit(input, allows_several_streams, XZ_MEMORY_KIB_MAX))
        }
        _ => Box::new(input),
    })
}

fn open_zstd_frame<R: BufRead>(input: R) -> io::Result<zstd::Decoder<'static, R>> {
    let mut decoder = zstd::Decoder::with_buffer(input)?.single_frame();
    decoder.window_log_max(ZSTD_WINDOW_BITS_MAX)?;
    Ok(decoder)
}

pub fn needs_too_much_memory(error: &io::Error) -> bool {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<zstd::Error>()) {
        Some(of_zstd) => of_zstd.is(ZSTD_error_frameParameter_windowTooLarge),
        None => error.kind() == io::ErrorKind::OutOfMemory,
    }
}

/// Decodes several compressed streams, which zstd calls frames, one after the other.
///
/// Zeros may follow each stream, because bsdtar pads what it writes into a pipe. A library's decoder for several
/// streams would take the zeros for a damaged next stream. So each stream gets a decoder of its own.
struct Frames<R, D> {
    /// `None`: the input has ended.
    decoder: Option<D>,
    open: fn(R) -> io::Result<D>,
    /// Returns the rest of the input, after a stream has ended.
    close: fn(D) -> R,
}

impl<R, D> Frames<R, D> {
    fn new(input: R, open: fn(R) -> io::Result<D>, close: fn(D) -> R) -> io::Result<Self> {
        Ok(Frames { decoder: Some(open(input)?), open, close })
    }
}

impl<R: BufRead, D: Read> Read for Frames<R, D> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        while let Some(decoder) = &mut self.decoder {
            let length = decoder.read(bytes)?;
            // A read into an empty buffer returns 0 too, although the stream has not ended.
            if length > 0 || bytes.is_empty() {
                return Ok(length);
            }

            let Some(mut input) = self.decoder.take().map(self.close) else { break };
            while input.fill_buf()?.first() == Some(&0) {
                input.consume(1);
            }
            if !input.fill_buf()?.is_empty() {
                self.decoder = Some((self.open)(input)?);
            }
        }
        Ok(0)
    }
}

fn buffered(decoder: impl Read + Send + 'static) -> Box<dyn Read + Send> {
    Box::new(BufReader::with_capacity(BUFFER_BYTES, decoder))
}

pub fn other_program(first: &[u8]) -> Option<&'static str> {
    OTHER_FORMATS.iter().find(|format| first.starts_with(format.magic)).map(|format| format.program)
}
