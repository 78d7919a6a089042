//! For tests: fake nodes that follow a script, over real connections.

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

#[derive(Clone)]
pub enum Act {
    Respond(Response),
    Hang,
    /// Break the connection without a response, as when the process is killed.
    Die,
}

/// A node that does the next [`Act`] of its script for each request. After the end of the script, every request hangs.
#[derive(Clone)]
pub struct Scripted {
    pub script: Arc<Mutex<VecDeque<Act>>>,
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
    /// Start a node on a free local port. It stops when the guard is dropped.
    pub async fn start(node: NodeId, acts: impl IntoIterator<Item = Act>) -> (SocketAddr, Scripted, DropGuard) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let script = Arc::new(Mutex::new(acts.into_iter().collect()));
        let scripted = Scripted { script, received: Arc::default(), stop: stop.clone() };
        tokio::spawn(Server::run(listener, identity(node), Arc::new(scripted.clone()), stop.clone()));
        (address, scripted, stop.drop_guard())
    }

    pub async fn has_received(&self, count: usize) {
        while self.received.lock().len() < count {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

/// All scripted nodes belong to one cluster.
pub fn identity(node: NodeId) -> Identity {
    Identity { cluster: uuid::Uuid::from_u128(3), node: Some(node), start: Default::default(), keys: None }
}

/// An address that refuses every connection. Keep the socket as long as the address is used, so that no other test gets
/// the port.
pub fn nobody() -> (SocketAddr, TcpSocket) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((std::net::Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    (socket.local_addr().unwrap(), socket)
}
