//! How a call queues its request.
//!
//! A [`Link`](super::Link) sends many *calls*, requests that wait for responses, over one connection. A request is *in
//! flight* from when it is queued until its call ends. The link limits the bytes in flight with the semaphore
//! `in_flight`, which has one *permit* for each byte.
//!
//! A call locks the link's connection, waits for its permits, connects if necessary, takes the next call number, and
//! queues its request as a *frame* for the socket. The call holds the lock throughout, and the lock is fair. So
//! requests are written in the order in which the calls were started.

use std::sync::Arc;

use super::calls::QueuedCall;
use super::state::{IN_FLIGHT_BYTES_MAX, LinkState};
use crate::frame::{Direction, Frame, Outgoing};
use crate::message::{Message, NetError};

impl LinkState {
    /// Queue a request of this many bytes. Connects first if there is no working connection.
    pub(super) async fn queue(self: Arc<Self>, message: Message, bytes: u32) -> Result<QueuedCall, NetError> {
        let broken = |why: String| NetError::Broken { address: self.address, why };

        // Wait for the earlier calls to be queued, and then for space among the bytes in flight.
        let failures_before = self.failures_so_far();
        let mut guard = self.connection.clone().lock_owned().await;
        self.check_may_connect(failures_before)?;
        let permit = self.in_flight.clone().acquire_many_owned(bytes).await.map_err(|e| broken(e.to_string()))?;

        let is_connected = guard.as_ref().is_some_and(|connection| !connection.queue.is_closed());
        if !is_connected {
            // Connect in a separate task, which takes the lock and gives it back. So the attempt continues if this call
            // times out. Otherwise calls whose deadline is shorter than the time to connect would never get a
            // connection.
            let connecting = self.clone().spawn_connect(guard);
            let attempt = connecting.await.map_err(|task_error| broken(task_error.to_string()))?;
            guard = attempt?;
        }
        // The guard always holds a connection by now, because a failed attempt has returned above.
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

        // If all permits in use are this call's, no other call is in flight. Then `write_now` runs the closure that
        // queues the frame, and writes the frame on this thread, which saves waking the connection's task. Otherwise
        // more requests may follow at once, and that task writes them together.
        let is_only_call = self.in_flight.available_permits() + bytes as usize == IN_FLIGHT_BYTES_MAX;
        if is_only_call {
            connection.writer.write_now(|| slot.send(outgoing));
        } else {
            slot.send(outgoing);
        }
        Ok(call)
    }
}
