//! The block that begins each member.

use std::ops::Range;

pub const BLOCK_BYTES: usize = 512;

/// The place of a field in the block.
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
const PREFIX: Field = 345..500;
const USTAR: &[u8] = b"ustar\x0000";

pub struct Header(pub [u8; BLOCK_BYTES]);

impl Header {
    /// A header of this type, whose numbers are 0.
    pub fn new(flag: u8) -> Header {
        let mut header = Header([0; BLOCK_BYTES]);
        header.0[FLAG] = flag;
        header.set_text(MAGIC, USTAR);
        for field in [MODE, UID, GID, SIZE, MTIME, MAJOR, MINOR] {
            header.set_number(field, 0);
        }
        header
    }

    /// As much of the text as fits.
    pub fn set_text(&mut self, field: Field, text: &[u8]) {
        let length = text.len().min(field.len());
        self.0[field][..length].copy_from_slice(&text[..length]);
    }

    /// `false`: the number does not fit, and the field is unchanged.
    pub fn set_number(&mut self, field: Field, number: u64) -> bool {
        let digits = format!("{number:00$o}\0", field.len() - 1);
        let fits = digits.len() == field.len();
        if fits {
            self.set_text(field, digits.as_bytes());
        }
        fits
    }

    /// The block, with its checksum.
    pub fn sealed(mut self) -> [u8; BLOCK_BYTES] {
        self.set_text(CHECKSUM, format!("{:06o}\0 ", self.sum(i64::from)).as_bytes());
        self.0
    }

    /// Old programs added signed bytes.
    pub fn is_intact(&self) -> bool {
        let sums = [self.sum(i64::from), self.sum(|byte| (byte as i8).into())];
        self.number(CHECKSUM).is_some_and(|sum| sums.contains(&sum))
    }

    /// The field of the checksum counts as spaces.
    fn sum(&self, value: fn(u8) -> i64) -> i64 {
        self.0.iter().enumerate().map(|(at, byte)| if CHECKSUM.contains(&at) { 32 } else { value(*byte) }).sum()
    }

    pub fn flag(&self) -> u8 {
        self.0[FLAG]
    }

    pub fn text(&self, field: Field) -> &[u8] {
        before_nul(&self.0[field])
    }

    /// With the directory that ustar keeps in a field of its own. GNU tar uses that place for other things.
    pub fn name(&self) -> Vec<u8> {
        match self.text(PREFIX) {
            prefix if self.text(MAGIC) == b"ustar" && !prefix.is_empty() => [prefix, b"/", self.text(NAME)].concat(),
            _ => self.text(NAME).to_vec(),
        }
    }

    /// Octal digits; or, as GNU tar writes what does not fit, a first bit that is set, and then a binary number with a
    /// sign.
    pub fn number(&self, field: Field) -> Option<i64> {
        let bytes = &self.0[field];
        if bytes[0] & 0x80 != 0 {
            let first = i128::from((bytes[0] << 1) as i8 >> 1);
            return bytes[1..].iter().fold(first, |number, byte| (number << 8) | i128::from(*byte)).try_into().ok();
        }
        let digit =
            |number: i64, digit: &u8| matches!(digit, b'0'..=b'7').then(|| number * 8 + i64::from(digit - b'0'));
        before_nul(bytes).trim_ascii().iter().try_fold(0, digit)
    }

    pub fn unsigned(&self, field: Field) -> Option<u64> {
        self.number(field)?.try_into().ok()
    }
}

pub fn before_nul(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}
