//! How a server limits the memory of its responses, and queues them for their connections.
//!
//! A small request can cause a large response, and a caller may be slow to read it. So a request first waits for
//! permits for the expected size of its response. When the handler has returned, the permits are adjusted to the real
//! size. They are returned when the response has been written.

use super::frame::{Direction, Frame, Outgoing};
use super::message::Message;
use keelfs_base::limits::{FRAME_BODY_BYTES_MAX, FRAME_HEADER_BYTES_MAX};
use std::io::Result;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// The most bytes of responses in progress on one connection.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

// Otherwise the largest response would wait for its permits forever.
const _: () = assert!(RESPONSE_BYTES_MAX >= FRAME_HEADER_BYTES_MAX + FRAME_BODY_BYTES_MAX);

pub(super) struct CallInProgress {
    pub number: u64,
    /// Counts the call until its response is written.
    pub permit: OwnedSemaphorePermit,
    /// Counts the bytes of the request until it has been handled.
    pub request_bytes: OwnedSemaphorePermit,
}

/// Where the responses of one connection go.
#[derive(Clone)]
pub(super) struct Responses {
    queue: mpsc::Sender<Outgoing>,
    /// Each response needs a permit for each of its bytes from all of these.
    budgets: Vec<Arc<Semaphore>>,
}

impl Responses {
    /// `shared`: a budget that this connection shares with others, in addition to its own.
    pub(super) fn new(queue: mpsc::Sender<Outgoing>, shared: Option<Arc<Semaphore>>) -> Responses {
        let mut budgets = vec![Arc::new(Semaphore::new(RESPONSE_BYTES_MAX))];
        budgets.extend(shared);
        Responses { queue, budgets }
    }

    /// The future `response` handles the request. It runs only when there are permits for `expected_bytes`.
    pub(super) async fn send(
        self,
        call: CallInProgress,
        expected_bytes: usize,
        response: impl Future<Output = Message>,
    ) -> Result<()> {
        let mut response_permits = ResponsePermits::take(self.budgets, expected_bytes).await?;
        let message = sendable(response.await);

        drop(call.request_bytes);
        response_permits.resize(message.header.len() + message.body.len()).await?;

        let frame = Frame { direction: Direction::Response, call: call.number, message };
        let permits = response_permits.permits.into_iter().chain([call.permit]).collect();
        // An error means that the caller has disconnected.
        self.queue.send(Outgoing { frame, permits }).await.map_err(std::io::Error::other)
    }
}

/// The permits that one response holds: the same number from each budget.
struct ResponsePermits {
    budgets: Vec<Arc<Semaphore>>,
    /// One element for each budget.
    permits: Vec<OwnedSemaphorePermit>,
}

impl ResponsePermits {
    /// More than a connection's whole budget would never be available, so the number is limited to that.
    async fn take(budgets: Vec<Arc<Semaphore>>, bytes: usize) -> Result<ResponsePermits> {
        let mut held = ResponsePermits { budgets, permits: Vec::new() };
        held.take_all(bytes.min(RESPONSE_BYTES_MAX)).await?;
        Ok(held)
    }

    /// To grow, all permits are returned first. Otherwise two responses that each hold half of a budget, and each need
    /// more, would wait for each other forever.
    ///
    /// `bytes` needs no limit, because the response has passed [`sendable`].
    async fn resize(&mut self, bytes: usize) -> Result<()> {
        let current = self.permits.first().map_or(0, OwnedSemaphorePermit::num_permits);
        if bytes > current {
            self.permits.clear();
            return self.take_all(bytes).await;
        }
        let surplus = current - bytes;
        for permit in &mut self.permits {
            drop(permit.split(surplus));
        }
        Ok(())
    }

    async fn take_all(&mut self, bytes: usize) -> Result<()> {
        for budget in &self.budgets {
            self.permits.push(permits(budget.clone(), bytes).await?);
        }
        Ok(())
    }
}

/// A caller that gets an oversized frame closes the connection, which would also end all its other calls.
fn sendable(message: Message) -> Message {
    if message.header.len() > FRAME_HEADER_BYTES_MAX || message.body.len() > FRAME_BODY_BYTES_MAX {
        Message::refused("the response is too large")
    } else {
        message
    }
}

pub(super) async fn permits(budget: Arc<Semaphore>, count: usize) -> Result<OwnedSemaphorePermit> {
    budget.acquire_many_owned(count as u32).await.map_err(std::io::Error::other)
}
