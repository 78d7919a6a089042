//! The response lines, and which one each failure gets.

use keelfs_client::{Error, ErrorKind};
use keelfs_fs::LogIndex;
use std::io::Write;

/// A complete response, or the first line of a `CONTENTS` response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response {
    Deleted,
    Written {
        version: LogIndex,
    },
    /// The content and CRLF follow. `seconds_left` is 0 if the file does not expire.
    Contents {
        version: LogIndex,
        bytes: u64,
        seconds_left: u64,
    },
    VersionMismatch {
        current: LogIndex,
    },
    FileNotFound,
    Malformed,
    /// The port does not serve the client's user.
    AccessDenied,
    /// The request failed, or its outcome is unknown. The protocol has no more specific error.
    Internal,
}

impl Response {
    pub(crate) fn append_to(&self, out: &mut Vec<u8>) {
        let written = match self {
            Response::Deleted => write!(out, "OK\r\n"),
            Response::Written { version } => write!(out, "OK {}\r\n", version.0),
            Response::Contents { version, bytes, seconds_left } => {
                write!(out, "CONTENTS {} {bytes} {seconds_left}\r\n", version.0)
            }
            Response::VersionMismatch { current } => write!(out, "ERR_VERSION {}\r\n", current.0),
            Response::FileNotFound => write!(out, "ERR_FILE_NOT_FOUND\r\n"),
            Response::Malformed => write!(out, "ERR_CMD_ERR\r\n"),
            Response::AccessDenied => write!(out, "ERR_ACCESS_DENIED\r\n"),
            Response::Internal => write!(out, "ERR_INTERNAL\r\n"),
        };
        written.expect("writing into a vector cannot fail");
    }
}

impl From<Error> for Response {
    fn from(error: Error) -> Response {
        match error.kind() {
            ErrorKind::VersionMismatch { current } => Response::VersionMismatch { current: LogIndex(current) },
            // The protocol knows only regular files, so a directory or a link counts as a missing file.
            ErrorKind::NotFound | ErrorKind::IsADirectory | ErrorKind::WrongKind => Response::FileNotFound,
            _ => Response::Internal,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_fs::Refusal;
    use keelfs_proxy::Failure;

    #[test]
    fn responses_are_the_lines_of_the_protocol() {
        let rows = [
            (Response::Deleted, "OK\r\n"),
            (Response::Written { version: LogIndex(7) }, "OK 7\r\n"),
            (Response::Contents { version: LogIndex(7), bytes: 3, seconds_left: 30 }, "CONTENTS 7 3 30\r\n"),
            (
                Error::from(Failure::Refused(Refusal::VersionMismatch { current: LogIndex(9) })).into(),
                "ERR_VERSION 9\r\n",
            ),
            (Error::from(Failure::Refused(Refusal::NoSuchName)).into(), "ERR_FILE_NOT_FOUND\r\n"),
            (Error::from(Failure::Unknown).into(), "ERR_INTERNAL\r\n"),
            (Response::Malformed, "ERR_CMD_ERR\r\n"),
        ];
        for (response, line) in rows {
            let mut out = Vec::new();
            response.append_to(&mut out);
            assert_eq!(out, line.as_bytes());
        }
    }
}
