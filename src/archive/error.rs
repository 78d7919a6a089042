//! Why an archive cannot be read.

use super::compression;
use super::types::DAMAGED;
use keelfs_base::text::plain;
use std::{fmt, io};

pub enum ReadError {
    /// The input has ended too early. Unlike other errors, this one is reported without the name of the file in the
    /// archive that was being read, because that file is not at fault.
    Truncated,
    /// A message for the user.
    Other(String),
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReadError::Truncated => f.write_str("it is truncated: its end is missing"),
            ReadError::Other(why) => f.write_str(why),
        }
    }
}

impl From<String> for ReadError {
    fn from(why: String) -> ReadError {
        ReadError::Other(why)
    }
}

impl From<&str> for ReadError {
    fn from(why: &str) -> ReadError {
        ReadError::Other(why.to_owned())
    }
}

impl From<io::Error> for ReadError {
    /// The archive is read through a decompressor, so the error comes either from the system or from the decompressor.
    fn from(error: io::Error) -> ReadError {
        let why = plain(&error);
        if error.kind() == io::ErrorKind::UnexpectedEof {
            ReadError::Truncated
        } else if error.raw_os_error().is_some() {
            // The system could not read the input, which says nothing about the archive's content.
            ReadError::Other(why)
        } else if compression::needs_too_much_memory(&error) {
            ReadError::Other(format!("its decompression needs too much memory ({why}); decompress it first"))
        } else {
            // The decompressor has found invalid data.
            ReadError::Other(format!("{DAMAGED} or truncated: {why}"))
        }
    }
}
