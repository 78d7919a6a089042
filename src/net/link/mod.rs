//! A link: the calling end of the connections to one address, one connection at a time.
//!
//! A link connects at its first call, and again after its connection was lost. Each connection has a task, which writes
//! the queued requests and reads the responses.
//!
//! Invariants:
//!
//! * Requests are written in the order in which the calls were started.
//! * A request is never sent twice. If the connection is lost, all its calls fail, and the next call connects again.
//! * At most one connection attempt runs at a time. Calls that wait for it share its result.
//!
//! | file | what it holds |
//! |---|---|
//! | `state` | what the clones of a link share, and the pause after a refused handshake |
//! | `request` | how a call queues its request |
//! | `connect` | one connection attempt |
//! | `connection` | an established connection, and its task |
//! | `calls` | the calls that wait for their responses |
//! | `arrivals` | why calls wait beyond their deadlines on a slow link |

mod arrivals;
mod calls;
mod connect;
mod connection;
mod request;
mod state;

use keelfs_base::limits::{FRAME_BODY_BYTES_MAX, FRAME_HEADER_BYTES_MAX};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout_at;
use uuid::Uuid;

use crate::identity::{AdmissionCheck, Identity, NodeId};
use crate::message::{Message, NetError, Purpose};
use state::LinkState;

/// A link to one address for one [`Purpose`]. Clones share the connection.
#[derive(Clone)]
pub struct Link {
    state: Arc<LinkState>,
}

impl Link {
    /// `expected` is the node that must respond at this address; with `None`, any node of the cluster may.
    pub fn new(own: Identity, address: SocketAddr, expected: Option<NodeId>, purpose: Purpose) -> Link {
        Link { state: Arc::new(LinkState::new(own, address, expected, purpose, None)) }
    }

    /// A link between nodes, which check each other's admission.
    pub fn to_peer(
        own: Identity,
        address: SocketAddr,
        node: NodeId,
        purpose: Purpose,
        admission: Arc<dyn AdmissionCheck>,
    ) -> Link {
        Link { state: Arc::new(LinkState::new(own, address, Some(node), purpose, Some(admission))) }
    }

    /// A link like this one that accepts only this cluster. It takes over the connection, if that leads there.
    pub fn narrowed_to(&self, cluster: Uuid) -> Link {
        let LinkState { own, address, expected, purpose, admission, connection, arrivals, abort, .. } = &*self.state;
        let taken = connection.try_lock().ok().and_then(|mut open| open.take_if(|open| open.cluster == cluster));
        let own = Identity { cluster, ..own.clone() };
        let state = LinkState {
            connection: Arc::new(taken.into()),
            arrivals: arrivals.clone(),
            abort: abort.clone(),
            ..LinkState::new(own, *address, *expected, *purpose, admission.clone())
        };
        Link { state: Arc::new(state) }
    }

    pub fn address(&self) -> SocketAddr {
        self.state.address
    }

    /// Close the connection without writing the queued requests. Its calls fail, and the next call connects again.
    pub fn abort(&self) {
        self.state.abort.notify_waiters();
    }

    /// Wait until this link has delivered no overdue bytes of large responses for `time`. Returns at once on a link
    /// that is fast or idle.
    pub async fn until_quiet(&self, time: Duration) {
        self.state.arrivals.until_quiet(time).await;
    }

    /// Send a message and wait for the response until the deadline. While the link is busy with large responses that
    /// are overdue, the time starts anew.
    pub async fn call(&self, message: Message, deadline: Instant) -> Result<Message, NetError> {
        let response = self.start(message, deadline).await?;
        response.await
    }

    /// Queue a message and return a future of the response, for pipelining. Dropping the future abandons the call, but
    /// the server may still handle the message.
    pub async fn start(
        &self,
        message: Message,
        deadline: Instant,
    ) -> Result<impl Future<Output = Result<Message, NetError>> + Send + 'static + use<>, NetError> {
        let address = self.state.address;
        let bytes = checked_bytes(&message)?;
        let queued = timeout_at(deadline.into(), self.state.clone().queue(message, bytes)).await;
        let call = match queued {
            Ok(result) => result?,
            Err(_elapsed) => {
                return Err(NetError::Connect { address, why: "not connected before the deadline".into() });
            }
        };
        Ok(call.response(address, deadline))
    }
}

fn checked_bytes(message: &Message) -> Result<u32, NetError> {
    let too_large = |what, length, limit| Err(NetError::TooLarge { what, length, limit });
    match (message.header.len(), message.body.len()) {
        (length, _) if length > FRAME_HEADER_BYTES_MAX => too_large("message header", length, FRAME_HEADER_BYTES_MAX),
        (_, length) if length > FRAME_BODY_BYTES_MAX => too_large("message body", length, FRAME_BODY_BYTES_MAX),
        (header, body) => Ok((header + body) as u32),
    }
}
