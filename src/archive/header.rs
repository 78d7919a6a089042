//! The header: the block that begins each member.
//!
//! Its fields have fixed places. A text ends with a NUL unless it fills its field, and a number is written in octal
//! digits: the mode 644 is `0000644\0`.

use std::ops::Range;

pub const BLOCK_BYTES: usize = 512;

pub type Field = Range<usize>;
pub const NAME: Field = 0..100;
pub const MODE: Field = 100..108;
pub const UID: Field = 108..116;
pub const GID: Field = 116..124;
pub const SIZE: Field = 124..136;
pub const MTIME: Field = 136..148;
const CHECKSUM: Field = 148..156;
const FLAG: usize = 156;
pub const LINK: Field = 157..257;
const MAGIC: Field = 257..265;
pub const MAJOR: Field = 329..337;
pub const MINOR: Field = 337..345;
/// The leading directories of a path that is too long for [`NAME`].
const PREFIX: Field = 345..500;
/// The value of [`MAGIC`] in ustar, the format of POSIX: `ustar`, a NUL, and the version `00`.
const USTAR: &[u8] = b"ustar\x0000";

pub struct Header(pub [u8; BLOCK_BYTES]);

impl Header {
    pub fn new(flag: u8) -> Header {
        let mut header = Header([0; BLOCK_BYTES]);
        header.0[FLAG] = flag;
        header.set_text(MAGIC, USTAR);
        for field in [MODE, UID, GID, SIZE, MTIME, MAJOR, MINOR] {
            header.set_number(field, 0);
        }
        header
    }

    /// Store as much of the text as fits.
    pub(crate) fn set_text(&mut self, field: Field, text: &[u8]) {
        let length = text.len().min(field.len());
        self.0[field][..length].copy_from_slice(&text[..length]);
    }

    /// Returns `false` if the number does not fit; the field is then unchanged.
    pub(crate) fn set_number(&mut self, field: Field, number: u64) -> bool {
        let width = field.len() - 1;
        let digits = format!("{number:0width$o}\0");
        let fits = digits.len() == field.len();
        if fits {
            self.set_text(field, digits.as_bytes());
        }
        fits
    }

    /// Fill in the checksum, and return the finished block.
    pub fn sealed(mut self) -> [u8; BLOCK_BYTES] {
        self.set_text(CHECKSUM, format!("{:06o}\0 ", self.sum(i64::from)).as_bytes());
        self.0
    }

    /// Old programs added the bytes as signed numbers, so both sums are accepted.
    pub fn is_intact(&self) -> bool {
        let unsigned_sum = self.sum(i64::from);
        let signed_sum = self.sum(|byte| (byte as i8).into());
        self.number(CHECKSUM).is_some_and(|stored| stored == unsigned_sum || stored == signed_sum)
    }

    fn sum(&self, value_of: fn(u8) -> i64) -> i64 {
        let bytes = self.0.iter().enumerate().map(|(at, byte)| if CHECKSUM.contains(&at) { b' ' } else { *byte });
        bytes.map(value_of).sum()
    }

    pub fn flag(&self) -> u8 {
        self.0[FLAG]
    }

    pub fn text(&self, field: Field) -> &[u8] {
        before_nul(&self.0[field])
    }

    /// The format of GNU tar keeps other things at the place of [`PREFIX`].
    pub fn name(&self) -> Vec<u8> {
        // `text` stops at the first NUL. So the magic of ustar reads "ustar", and that of GNU tar reads "ustar  ".
        let is_ustar = self.text(MAGIC) == b"ustar";
        let prefix = self.text(PREFIX);
        if is_ustar && !prefix.is_empty() { [prefix, b"/", self.text(NAME)].concat() } else { self.text(NAME).to_vec() }
    }

    /// If a number is too large for the field's octal digits, GNU tar writes it in binary, and sets the first bit of
    /// the field to say so.
    pub fn number(&self, field: Field) -> Option<i64> {
        let bytes = &self.0[field];
        let is_binary = bytes[0] & 0x80 != 0;
        if is_binary { parse_binary(bytes) } else { parse_octal(bytes) }
    }

    pub(crate) fn unsigned(&self, field: Field) -> Option<u64> {
        self.number(field)?.try_into().ok()
    }
}

/// Parse a big-endian number in two's complement. The first bit only marks the field as binary, so the sign is the
/// second bit.
fn parse_binary(bytes: &[u8]) -> Option<i64> {
    // Shift the marking bit out, and shift back with the sign extended.
    let mut number = i128::from((bytes[0] << 1) as i8 >> 1);
    for byte in &bytes[1..] {
        number = (number << 8) | i128::from(*byte);
    }
    number.try_into().ok()
}

fn parse_octal(bytes: &[u8]) -> Option<i64> {
    let mut number = 0;
    for digit in before_nul(bytes).trim_ascii() {
        if !matches!(digit, b'0'..=b'7') {
            return None;
        }
        number = number * 8 + i64::from(digit - b'0');
    }
    Some(number)
}

pub fn before_nul(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}
