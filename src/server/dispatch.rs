//! Passes each message that arrives at a node to its handler. Raft and clients share one port, and the kind of a
//! message tells them apart.

use super::requests::Server;
use super::scoped::ScopedServer;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use keelfs_net::{AdmissionCheck, Caller, Handler, Identity, Message, NodeId, Port, Rejection, Start};
use keelfs_protocol::{KIND_FIRST, Request};
use keelfs_raft::Replica;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

pub struct Dispatch {
    replica: Replica,
    server: Server,
    scoped: ScopedServer,
}

impl Dispatch {
    pub fn new(replica: Replica, server: Server) -> Dispatch {
        Dispatch { replica, scoped: ScopedServer::new(server.clone()), server }
    }

    /// Answer peers and clients until `stop` is cancelled and every connection has ended.
    #[inline(never)]
    pub fn serve(self: Arc<Self>, port: Port, own: Identity, stop: CancellationToken) -> BoxFuture<'static, ()> {
        keelfs_net::Server::run(port, own, self, stop).boxed()
    }
}

/// Nodes also use the client protocol among themselves.
fn is_client_protocol(message: &Message) -> bool {
    message.kind >= KIND_FIRST
}

impl Handler for Dispatch {
    fn handle(&self, from: &Caller, message: Message) -> impl Future<Output = Message> + Send + 'static {
        if is_client_protocol(&message) {
            let certificate_id = from.key;
            match &from.limit {
                None => self.server.handle(from.node, message),
                Some(scope) => self.scoped.handle(certificate_id, scope.clone(), message),
            }
        } else if from.node.is_some() {
            self.replica.handle(from, message)
        } else {
            ready(Message::refused("only nodes may send Raft messages")).boxed()
        }
    }

    fn answer_bytes(&self, message: &Message) -> usize {
        if is_client_protocol(message) { self.server.answer_bytes(message) } else { 0 }
    }

    /// `keelfs invite --list` shows which certificates were used, so that the operator can revoke the unused ones, such
    /// as one that a failed `keelfs setup` has left. Such a setup has sent only the three requests below. Raft messages
    /// do not decode as a `Request`, and so count.
    fn is_use_of_key(&self, message: &Message) -> bool {
        let request = Request::from_message(message);
        !matches!(request, Ok(Request::GetStatus(_) | Request::GetRoster(_) | Request::TestAddress(_)))
    }

    fn admit(&self, node: NodeId, start: &Start) -> Result<(), Rejection> {
        self.replica.admission().admit(node, start)
    }

    fn recall_release(&self, node: NodeId, start: &Start) -> Result<(), String> {
        self.replica.admission().recall_release(node, start)
    }

    fn expelled(&self, rejection: Rejection) {
        self.replica.admission().expelled(rejection);
    }
}
