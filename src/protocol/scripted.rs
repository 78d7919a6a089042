//! For tests: fake nodes that follow a script, over real connections.
//!
//! For example, the script `[Act::Die]` makes a node that breaks its connection at the first request, so that a test
//! can check how a client fails over.

use crate::request::Request;
use crate::response::Response;
use bytes::Bytes;
use keelfs_net::{Caller, Handler, Identity, Message, NodeId, Server};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket};
use tokio_util::sync::{CancellationToken, DropGuard};

/// What a scripted node does with a request.
#[derive(Clone)]
pub enum Act {
    Respond(Response),
    /// Never respond.
    Hang,
    /// Break the connection without a response, as when the process is killed.
    Die,
}

/// A node that does the next [`Act`] of its script for each request. After the end of the script, every request hangs.
#[derive(Clone)]
pub struct Scripted {
    pub script: Arc<Mutex<VecDeque<Act>>>,
    /// The requests that have arrived, with their bodies.
    pub received: Arc<Mutex<Vec<(Request, Bytes)>>>,
    stop: CancellationToken,
}

impl Handler for Scripted {
    fn handle(&self, _: &Caller, message: Message) -> impl Future<Output = Message> + Send + 'static {
        let request = Request::from_message(&message).unwrap();
        self.received.lock().push((request, message.body));
        let act = self.script.lock().pop_front().unwrap_or(Act::Hang);
        let stop = self.stop.clone();
        async move {
            match act {
                Act::Respond(response) => response.message(Bytes::new()),
                Act::Hang => std::future::pending().await,
                Act::Die => {
                    stop.cancel();
                    std::future::pending().await
                }
            }
        }
    }
}

impl Scripted {
    /// Start a node on a free local port. Returns its address, the node, and a guard that stops the node when dropped.
    pub async fn start(node: NodeId, acts: impl IntoIterator<Item = Act>) -> (SocketAddr, Scripted, DropGuard) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let script = Arc::new(Mutex::new(acts.into_iter().collect()));
        let scripted = Scripted { script, received: Arc::default(), stop: stop.clone() };
        tokio::spawn(Server::run(listener, identity(node), Arc::new(scripted.clone()), stop.clone()));
        (address, scripted, stop.drop_guard())
    }

    /// Wait until at least `count` requests have arrived.
    pub async fn has_received(&self, count: usize) {
        while self.received.lock().len() < count {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

/// The identity of a scripted node. All scripted nodes belong to one cluster, whose id is an arbitrary constant.
pub fn identity(node: NodeId) -> Identity {
    Identity { cluster: uuid::Uuid::from_u128(3), node: Some(node), start: Default::default(), keys: None }
}

/// An address that refuses every connection, and the socket that reserves the address. The socket is bound but does not
/// listen. Keep it as long as the address is used, so that no other test gets the port.
pub fn nobody() -> (SocketAddr, TcpSocket) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((std::net::Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    (socket.local_addr().unwrap(), socket)
}
