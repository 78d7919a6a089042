//! The client's side of a view.
//!
//! Only the node that keeps the view can answer. It ends the view when it restarts, when the client is silent for too
//! long, or when a full disk needs the space.

use super::{Answered, ClusterClient, Route, SendTo};
use bytes::{Bytes, BytesMut};
use keelfs_fs::{Answer, Ino, LogIndex, Query, Refusal};
use keelfs_protocol::{EndView, Failure, FileRange, QueryView, ReadView};
use std::time::{Duration, Instant};

/// If the request to end a view fails, the node ends the view later by itself.
const END_TIME: Duration = Duration::from_secs(1);

/// Once the node has ended the view, all calls are refused as `SessionEnded`.
pub struct View {
    pub(crate) client: ClusterClient,
    pub(crate) node: Route,
    pub(crate) at: LogIndex,
}

impl View {
    /// The last log entry that the state reflects.
    pub fn at(&self) -> LogIndex {
        self.at
    }

    pub async fn query(&self, query: Query, deadline: Instant) -> Result<Answer, Failure> {
        let request = |_| QueryView { at: self.at, query: query.clone() };
        Ok(self.client.ask_of(SendTo::Only(&self.node), request, deadline).await?.response?)
    }

    /// Up to `length` bytes of a file from `offset`. The result is shorter only at the end of the file.
    pub async fn read(&self, ino: Ino, offset: u64, length: u32, deadline: Instant) -> Result<Bytes, Failure> {
        let mut bytes = BytesMut::new();
        // A large read takes several requests. Each gets the whole time.
        let time = deadline.saturating_duration_since(Instant::now());
        loop {
            let rest = FileRange { ino, offset: offset + bytes.len() as u64, length: length - bytes.len() as u32 };
            let request = |wait_ms| ReadView { at: self.at, range: rest, wait_ms };
            let Answered { response, body, .. } =
                self.client.ask_of(SendTo::Only(&self.node), request, Instant::now() + time).await?;

            let head = response?;
            let missing = rest.bytes_in(head);
            let makes_no_progress = body.is_empty() && missing > 0;
            if body.len() > missing || makes_no_progress {
                return Err(Failure::Damaged(format!("got {} bytes instead of {missing}", body.len())));
            }
            let is_last_part = body.len() == missing;
            // If the first response has everything, no copy is needed.
            if bytes.is_empty() && is_last_part {
                return Ok(body);
            }
            bytes.extend_from_slice(&body);
            if is_last_part {
                return Ok(bytes.freeze());
            }
        }
    }

    /// Keep the view alive although nothing is read from it. Fails only if the node says that the view has ended.
    pub async fn renew(&self, deadline: Instant) -> Result<(), Failure> {
        // Any request shows the node that the client is still there.
        match self.query(Query::Usage, deadline).await {
            Err(ended @ Failure::Refused(Refusal::SessionEnded)) => Err(ended),
            _ => Ok(()),
        }
    }

    pub async fn end(&self) {
        let end = |_| EndView { at: self.at };
        let _ = self.client.ask_of(SendTo::Only(&self.node), end, Instant::now() + END_TIME).await;
    }
}
