//! How a call queues its request.
//!
//! A call holds the lock of the link's connection until its request is queued, and the lock is fair. So requests are
//! written in the order in which the calls were started.

use std::sync::Arc;

use super::calls::QueuedCall;
use super::state::{IN_FLIGHT_BYTES_MAX, LinkState};
use crate::frame::{Direction, Frame, Outgoing};
use crate::message::{Message, NetError};

impl LinkState {
    /// Connects first if there is no working connection.
    pub(super) async fn queue(self: Arc<Self>, message: Message, bytes: u32) -> Result<QueuedCall, NetError> {
        let broken = |why: String| NetError::Broken { address: self.address, why };

        let failures_before = self.failures_so_far();
        let mut guard = self.connection.clone().lock_owned().await;
        self.check_may_connect(failures_before)?;
        let permit = self.in_flight.clone().acquire_many_owned(bytes).await.map_err(|e| broken(e.to_string()))?;

        let is_connected = guard.as_ref().is_some_and(|connection| !connection.queue.is_closed());
        if !is_connected {
            // Connect in a separate task, so that the attempt continues if this call times out. Otherwise calls whose
            // deadline is shorter than the time to connect would never get a connection.
            let connecting = self.clone().spawn_connect(guard);
            let attempt = connecting.await.map_err(|task_error| broken(task_error.to_string()))?;
            guard = attempt?;
        }
        let Some(connection) = &mut *guard else { return Err(broken("no connection".into())) };

        // Register the call before its request is sent, so that the response finds it.
        let number = connection.next_call;
        connection.next_call += 1;
        let response = connection.pending.add(number).map_err(broken)?;
        let pending = connection.pending.clone();
        let arrivals = self.arrivals.clone();
        let call =
            QueuedCall { number, response, pending, arrivals, admission: self.admission.clone(), _permit: permit };

        let frame = Frame { direction: Direction::Request, call: number, message };
        // Permits in `Outgoing` would be released as soon as the frame is written. But the bytes count as in flight
        // until the call ends, so `call` holds the permits instead.
        let outgoing = Outgoing { frame, permits: Vec::new() };
        let slot = connection.queue.reserve().await.map_err(|_| broken("closed before the message was sent".into()))?;

        // Writing on this thread saves waking the connection's task. But with other calls in flight, more requests may
        // follow at once, and that task writes them together.
        let is_only_call = self.in_flight.available_permits() + bytes as usize == IN_FLIGHT_BYTES_MAX;
        if is_only_call {
            connection.writer.write_now(|| slot.send(outgoing));
        } else {
            slot.send(outgoing);
        }
        Ok(call)
    }
}
