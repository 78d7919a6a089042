//! The values of a tar header's type flag, which says what kind of member the header describes.

pub const FILE: u8 = b'0';
/// A file in the format of v7.
pub const OLD_FILE: u8 = 0;
pub const HARD_LINK: u8 = b'1';
pub const SYMLINK: u8 = b'2';
pub const CHAR_DEVICE: u8 = b'3';
pub const BLOCK_DEVICE: u8 = b'4';
pub const DIRECTORY: u8 = b'5';
pub const FIFO: u8 = b'6';
pub const CONTIGUOUS_FILE: u8 = b'7';
/// Records that describe the next member.
pub const EXTENDED: u8 = b'x';
pub const SOLARIS_EXTENDED: u8 = b'X';
/// Records that describe the archive, or all later members.
pub const GLOBAL: u8 = b'g';
/// The name of the next member.
pub const GNU_LONG_NAME: u8 = b'L';
/// The target of the next member, which is a link.
pub const GNU_LONG_LINK: u8 = b'K';
/// A directory whose data lists its names.
pub const GNU_DUMPDIR: u8 = b'D';
/// A file with holes, whose map begins in the header.
pub const GNU_SPARSE: u8 = b'S';
/// The rest of a file that began in another volume.
pub const GNU_CONTINUATION: u8 = b'M';
/// The label of the archive.
pub const GNU_LABEL: u8 = b'V';
