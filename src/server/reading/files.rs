//! Reads of files: the state says where the bytes of a range are, and then they are read from the log.
//!
//! Another client may replace the range between these two steps, and the log may then free the old bytes. The read is
//! then repeated with a newer state.

use super::queries::answer;
use super::reader::{ReadOptions, Reader};
use bytes::Bytes;
use keelfs_fs::{Answer, Content, Query, Refusal, State};
use keelfs_protocol::{FileRange, Head, LeasedHead, READ_BYTES_MAX, Tried, TryError, Unavailable};
use keelfs_raft::LocalAnswer;
use std::sync::Arc;
use std::time::Instant;
use tokio::time::timeout_at;

/// The most tries of a read whose data is replaced and reclaimed during each try.
const READ_TRIES: usize = 8;

impl Reader {
    /// Read at most [`READ_BYTES_MAX`] bytes of a file.
    pub(crate) async fn read(&self, range: FileRange, options: ReadOptions) -> Tried<(LeasedHead, Bytes)> {
        self.must_be_data_node()?;

        // `with_state` may ask several times, and listing the extents of the range may be slow. So ask about an empty
        // range, which has the same version, blockers and dependencies as the real one.
        let empty = content_query(FileRange { length: 0, ..range });
        let blockers = |state: &State| state.blockers(&empty, options.borrower);
        let take_state = |state: &Arc<State>| (state.clone(), state.dependencies(&empty, &state.answer(&empty)));
        let LocalAnswer { value: state, dependencies } = self.with_state(options, blockers, take_state).await?;
        let version_in_state = content(&state, &empty).map(|content| content.version);

        let read = self.read_from(state, &content_query(range), options.deadline).await?;
        Ok(read.map(|(head, bytes)| {
            // If the content was replaced during the read, the bytes come from a newer state than the dependencies do,
            // and must not be cached.
            let dependencies = if version_in_state == Ok(head.version) { dependencies } else { None };
            (LeasedHead { head, dependencies }, bytes)
        }))
    }

    /// Read from this state, or from a newer one if the data is replaced meanwhile.
    async fn read_from(&self, mut state: Arc<State>, query: &Query, deadline: Instant) -> Tried<(Head, Bytes)> {
        let mut tries = 0;
        loop {
            let wanted = match content(&state, query) {
                Ok(wanted) => wanted,
                Err(refusal) => return Ok(Err(refusal)),
            };
            let error = match self.read_content(&wanted, deadline).await {
                Ok(read) => return Ok(Ok(read)),
                Err(error) => error,
            };

            // The error is real only if the newest state still refers to the same data.
            state = self.replica.state();
            if content(&state, query).as_ref() == Ok(&wanted) {
                return Err(error);
            }
            tries += 1;
            if tries == READ_TRIES {
                let refusal = match content(&state, query) {
                    Ok(newest) => Refusal::VersionMismatch { current: newest.version },
                    Err(refusal) => refusal,
                };
                return Ok(Err(refusal));
            }
        }
    }

    pub(super) async fn read_content(&self, content: &Content, deadline: Instant) -> Result<(Head, Bytes), TryError> {
        let read = timeout_at(deadline.into(), self.read_pieces(&content.pieces, deadline)).await;
        let bytes = read.unwrap_or(Err(Unavailable::SlowRead.into()))?;
        Ok((Head { version: content.version, size: content.size }, bytes))
    }
}

pub(super) fn content_query(FileRange { ino, offset, length }: FileRange) -> Query {
    Query::Content { ino, offset, length: length.min(READ_BYTES_MAX).into() }
}

pub(super) fn content(state: &State, query: &Query) -> Result<Content, Refusal> {
    // `answer` moves the node's other tasks to another thread, which is worth its cost only for a range with many
    // extents.
    let is_slow =
        matches!(*query, Query::Content { ino, offset, length } if state.has_many_extents(ino, offset, length));
    let found = if is_slow { answer(state, query) } else { state.answer(query) };
    match found? {
        Answer::Content(content) => Ok(content),
        _ => Err(Refusal::WrongKind),
    }
}
