//! How a server limits the memory of its responses, and queues them for their connections.
//!
//! A small request can cause a large response, and a caller may be slow to read it. So the bytes of responses count
//! against *budgets*, which are semaphores with one permit for each byte. For example, a client reads 1 MiB of a file
//! that has only 100 bytes:
//!
//! 1. The request waits for 1 MiB of permits, the expected size of the response.
//! 2. The handler's future runs, and returns the response with the 100 bytes.
//! 3. The permits beyond the real size of the response are returned, and the response is queued.
//! 4. The remaining permits are returned when the response has been written to the connection.

use super::frame::{Direction, Frame, Outgoing};
use super::message::Message;
use keelfs_base::limits::{FRAME_BODY_BYTES_MAX, FRAME_HEADER_BYTES_MAX};
use std::io::Result;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// The most bytes of responses in progress on one connection.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

// The largest response must fit into the budget of a connection. Otherwise it would wait for its permits forever.
const _: () = assert!(RESPONSE_BYTES_MAX >= FRAME_HEADER_BYTES_MAX + FRAME_BODY_BYTES_MAX);

/// A request in progress, with its permits.
pub(super) struct CallInProgress {
    /// The call number of the request, which the response repeats.
    pub number: u64,
    /// A connection may have only so many calls in progress. This permit counts the call until its response is written.
    pub permit: OwnedSemaphorePermit,
    /// Requests have a budget too. These permits count the bytes of the request until it has been handled.
    pub request_bytes: OwnedSemaphorePermit,
}

/// Where the responses of one connection go.
#[derive(Clone)]
pub(super) struct Responses {
    /// The frames that wait to be written to the connection.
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

    /// Wait for `expected_bytes` permits. Then run the future `response`, which handles the request, and queue the
    /// message that it returns.
    pub(super) async fn send(
        self,
        call: CallInProgress,
        expected_bytes: usize,
        response: impl Future<Output = Message>,
    ) -> Result<()> {
        let mut response_permits = ResponsePermits::take(self.budgets, expected_bytes).await?;
        let message = sendable(response.await);

        // The request has been handled, and the real size of the response is known.
        drop(call.request_bytes);
        response_permits.resize(message.header.len() + message.body.len()).await?;

        // The remaining permits go with the frame, and are returned when the frame has been written.
        let frame = Frame { direction: Direction::Response, call: call.number, message };
        let permits = response_permits.permits.into_iter().chain([call.permit]).collect();
        // An error means that the caller has disconnected.
        self.queue.send(Outgoing { frame, permits }).await.map_err(std::io::Error::other)
    }
}

/// The permits that one response holds: the same number from each budget.
struct ResponsePermits {
    budgets: Vec<Arc<Semaphore>>,
    /// One element for each budget, which holds all permits from that budget.
    permits: Vec<OwnedSemaphorePermit>,
}

impl ResponsePermits {
    /// Wait for this many permits from each budget. More than a connection's whole budget would never be available, so
    /// the number is limited to that.
    async fn take(budgets: Vec<Arc<Semaphore>>, bytes: usize) -> Result<ResponsePermits> {
        let mut held = ResponsePermits { budgets, permits: Vec::new() };
        held.take_all(bytes.min(RESPONSE_BYTES_MAX)).await?;
        Ok(held)
    }

    /// Change the permits to this many bytes. To grow, all permits are returned first. Otherwise two responses that
    /// each hold half of a budget, and each need more, would wait for each other forever.
    ///
    /// Unlike [`take`](Self::take), this function need not limit `bytes`: it is the size of a response that has passed
    /// [`sendable`], and such a response fits into the budget.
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

    /// Take this many permits from each budget.
    async fn take_all(&mut self, bytes: usize) -> Result<()> {
        for budget in &self.budgets {
            self.permits.push(permits(budget.clone(), bytes).await?);
        }
        Ok(())
    }
}

/// Replace a response that is too large for a frame by a refusal. A caller that gets an oversized frame closes the
/// connection, which would also end all its other calls.
fn sendable(message: Message) -> Message {
    if message.header.len() > FRAME_HEADER_BYTES_MAX || message.body.len() > FRAME_BODY_BYTES_MAX {
        Message::refused("the response is too large")
    } else {
        message
    }
}

/// Wait until the budget has `count` permits, and take them.
pub(super) async fn permits(budget: Arc<Semaphore>, count: usize) -> Result<OwnedSemaphorePermit> {
    budget.acquire_many_owned(count as u32).await.map_err(std::io::Error::other)
}
