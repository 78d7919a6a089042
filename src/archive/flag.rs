//! The values of a tar header's type flag.

pub const FILE: u8 = b'0';
/// A regular file in v7, the oldest format of tar.
pub const OLD_FILE: u8 = 0;
pub const HARD_LINK: u8 = b'1';
pub const SYMLINK: u8 = b'2';
pub const CHAR_DEVICE: u8 = b'3';
pub const BLOCK_DEVICE: u8 = b'4';
pub const DIRECTORY: u8 = b'5';
pub const FIFO: u8 = b'6';
/// A rare variant of a regular file, which is read like one.
pub const CONTIGUOUS_FILE: u8 = b'7';
/// The data has records that describe the next member.
pub const EXTENDED: u8 = b'x';
/// As [`EXTENDED`], in archives from Solaris.
pub const SOLARIS_EXTENDED: u8 = b'X';
/// The data has records that describe the archive, or all later members.
pub const GLOBAL: u8 = b'g';
/// The data is the name of the next member.
pub const GNU_LONG_NAME: u8 = b'L';
/// The data is the link target of the next member.
pub const GNU_LONG_LINK: u8 = b'K';
/// A directory whose data lists its names.
pub const GNU_DUMPDIR: u8 = b'D';
/// A file with holes. The list of the ranges that have data begins in the header.
pub const GNU_SPARSE: u8 = b'S';
/// In an archive that is split into several files, its volumes: the rest of a file that began in the previous volume.
pub const GNU_CONTINUATION: u8 = b'M';
pub const GNU_LABEL: u8 = b'V';
