//! Why an archive cannot be read.

use super::compression;
use super::types::DAMAGED;
use keelfs_base::text::plain;
use std::{fmt, io};

pub enum ReadError {
    /// The input has ended too early. This is reported without the name of the current member, which is not at fault.
    Truncated,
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
    /// The error comes either from the system or from the decompressor.
    fn from(error: io::Error) -> ReadError {
        let why = plain(&error);
        if error.kind() == io::ErrorKind::UnexpectedEof {
            ReadError::Truncated
        } else if error.raw_os_error().is_some() {
            ReadError::Other(why)
        } else if compression::needs_too_much_memory(&error) {
            ReadError::Other(format!("its decompression needs too much memory ({why}); decompress it first"))
        } else {
            ReadError::Other(format!("{DAMAGED} or truncated: {why}"))
        }
    }
}
