//! Responds to a peer that asks for bodies.

use crate::base::blocking::io_error;
use crate::base::published::Published;
use crate::peers::messages::{self, FETCH_BODIES, FetchedBody};
use bytes::Bytes;
use keelfs_base::bugs::{self, Bug};
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_fs::LogIndex;
use keelfs_log::{Log, StorageError};
use keelfs_net::Message;
use std::io;

/// A response takes no further body once its bodies have so many bytes. So its last body may exceed this limit.
pub(super) const RESPONSE_BYTES_MAX: usize = 4 << 20;

const _: () = assert!(RESPONSE_BYTES_MAX + BODY_BYTES_MAX <= keelfs_base::limits::FRAME_BODY_BYTES_MAX);

/// Reads the disk. If the bodies are large, the response covers only the first ones. Also returns the indexes of the
/// bodies that cannot be read, so that the caller can examine them for damage.
pub fn serve(log: &Log, published: &Published, indexes: Vec<u64>) -> io::Result<(Message, Vec<LogIndex>)> {
    let mut found = Vec::new();
    let mut bodies = Vec::new();
    let mut bytes = 0;
    let mut unreadable = Vec::new();
    for index in indexes {
        if bytes >= RESPONSE_BYTES_MAX {
            break;
        }
        found.push(match find(log, published, index) {
            Ok(StoredBody::Live(body)) => {
                let length = body.len();
                bytes += length;
                bodies.push(body);
                FetchedBody::Here { length: length as u32 }
            }
            Ok(StoredBody::Dead { at }) => FetchedBody::Dead { at: at.0 },
            Err(e) => {
                unreadable.push(LogIndex(index));
                FetchedBody::Unreadable { why: e.to_string() }
            }
        });
    }
    let response = messages::message(FETCH_BODIES, &found, messages::joined(bodies)).map_err(io_error)?;
    Ok((response, unreadable))
}

#[derive(Debug, PartialEq, Eq)]
enum StoredBody {
    Live(Bytes),
    /// No file refers to the body in the state after the entry `at`.
    Dead {
        at: LogIndex,
    },
}

fn find(log: &Log, published: &Published, index: u64) -> Result<StoredBody, StorageError> {
    // An entry that is not applied here may not be committed. Its body may then differ from the committed one.
    if published.applied().0 < index {
        return Err(StorageError::NoBody { index });
    }
    let read = match log.body_length(index) {
        Some(length) => log.read_body(index, 0, length),
        None => Err(StorageError::NoBody { index }),
    };
    // The body may have died and been freed just now. So take the state only after the read, or the body could be
    // reported as unreadable instead of dead.
    let state = published.state();
    let is_called_dead = read.is_err() && bugs::is_enabled(Bug::FreedBodyCalledDead);
    let is_dead = !state.refers_to(LogIndex(index)) || is_called_dead;
    // A dead body is not sent even if it could be read, because the receiver may have no space for it.
    if is_dead { Ok(StoredBody::Dead { at: state.applied() }) } else { read.map(StoredBody::Live) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::blocking::durable;
    use keelfs_fs::State;
    use keelfs_log::{Body, Entry, EntryId};

    /// A former leader's last entries may differ from the committed ones.
    #[test]
    fn bodies_that_are_dead_or_not_applied_are_not_sent() {
        let directory = tempfile::tempdir().unwrap();
        let log = Log::open(directory.path()).unwrap();
        let entry = |index| Entry {
            id: EntryId { term: 1, node: 1, index },
            command: Bytes::from_static(b"command"),
            body: Body::Bytes(Bytes::from_static(b"data")),
        };
        drop(durable(|done| log.append(vec![entry(0), entry(1)], done)));
        let mut state = State::new();
        assert!(matches!(find(&log, &Published::new(state.clone()), 1), Err(StorageError::NoBody { index: 1 })));
        // The entry is applied and no file refers to its body, which is still there.
        state.skip(LogIndex(1));
        assert_eq!(find(&log, &Published::new(state), 1).unwrap(), StoredBody::Dead { at: LogIndex(1) });
    }
}
