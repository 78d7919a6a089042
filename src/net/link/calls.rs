//! The calls of one connection that wait for their responses.
//!
//! A wait ends with the response, at the deadline, which [`Arrivals`] can postpone, or when the connection is lost.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::sleep_until;

use super::arrivals::Arrivals;
use crate::handshake;
use crate::identity::AdmissionCheck;
use crate::message::{KIND_REFUSED, KIND_REJECTED, Message, NetError};

pub(super) struct PendingCalls {
    state: Mutex<State>,
}

enum State {
    Connected(HashMap<u64, Registration>),
    Lost { why: String },
}

struct Registration {
    sender: oneshot::Sender<Message>,
    queued: Instant,
}

impl PendingCalls {
    pub(super) fn new() -> PendingCalls {
        PendingCalls { state: Mutex::new(State::Connected(HashMap::new())) }
    }

    /// `Err`: why the connection was lost.
    pub(super) fn add(&self, call: u64) -> Result<oneshot::Receiver<Message>, String> {
        let (sender, receiver) = oneshot::channel();
        match &mut *self.state.lock() {
            State::Connected(calls) => calls.insert(call, Registration { sender, queued: Instant::now() }),
            State::Lost { why } => return Err(why.clone()),
        };
        Ok(receiver)
    }

    /// `None`: the call has ended.
    pub(super) fn queued_at(&self, call: u64) -> Option<Instant> {
        match &*self.state.lock() {
            State::Connected(calls) => calls.get(&call).map(|registration| registration.queued),
            State::Lost { .. } => None,
        }
    }

    pub(super) fn complete(&self, call: u64, response: Message) {
        let sender = self.remove(call);
        if let Some(sender) = sender {
            // An error means that the call was abandoned.
            let _ = sender.send(response);
        }
    }

    fn remove(&self, call: u64) -> Option<oneshot::Sender<Message>> {
        match &mut *self.state.lock() {
            State::Connected(calls) => calls.remove(&call).map(|registration| registration.sender),
            State::Lost { .. } => None,
        }
    }

    pub(super) fn fail(&self, why: String) {
        // Dropping the senders wakes their callers. That happens after the lock is released.
        let calls = std::mem::replace(&mut *self.state.lock(), State::Lost { why });
        drop(calls);
    }

    fn failure(&self) -> String {
        match &*self.state.lock() {
            State::Lost { why } => why.clone(),
            State::Connected(_) => "closed".into(),
        }
    }
}

pub(super) struct QueuedCall {
    pub(super) number: u64,
    pub(super) response: oneshot::Receiver<Message>,
    pub(super) pending: Arc<PendingCalls>,
    pub(super) arrivals: Arc<Arrivals>,
    /// Must be notified if the server rejects this node.
    pub(super) admission: Option<Arc<dyn AdmissionCheck>>,
    /// The request's bytes count as in flight until the call is dropped.
    pub(super) _permit: OwnedSemaphorePermit,
}

impl QueuedCall {
    pub(super) async fn response(mut self, address: SocketAddr, deadline: Instant) -> Result<Message, NetError> {
        let time_limit = deadline.saturating_duration_since(Instant::now());
        let timeout = async {
            sleep_until(deadline.into()).await;
            self.arrivals.until_quiet(time_limit).await;
        };
        let received = tokio::select! {
            biased;
            received = &mut self.response => received,
            () = timeout => return Err(NetError::Timeout { address }),
        };
        let message = received.map_err(|_sender_dropped| NetError::Broken { address, why: self.pending.failure() })?;
        let why = match message.kind {
            KIND_REFUSED => String::from_utf8_lossy(&message.header).into_owned(),
            KIND_REJECTED => {
                let report = |rejection| handshake::report_expulsion(self.admission.as_deref(), rejection);
                handshake::report_rejection(&message.header, report).to_string()
            }
            _ => return Ok(message),
        };
        Err(NetError::Refused { address, why })
    }
}

impl Drop for QueuedCall {
    fn drop(&mut self) {
        // An abandoned call would otherwise stay registered until a response arrives, which may be never.
        self.pending.remove(self.number);
    }
}
