//! The cs733 text protocol on the same tree: `read`, `write`, `cas` and `delete` over TCP, for `nc` and for programs
//! written for the file server that keelfs descends from.
//!
//! For example, a client sends the two lines `write greeting 5` and `hello`, and gets `OK 42`, where 42 is the new
//! version of the file. The gateway runs in a node, and turns each request into calls of the [library](keelfs_client).
//! Here a *client* is a program that has connected to the gateway, whereas all connections share one [`Client`] of the
//! library.
//!
//! The name in a request refers to an ordinary file in the root directory of the tree. Files written here are owned by
//! the user that the node runs as.
//!
//! Deliberately absent:
//!
//! * Authentication. The protocol has none, so its port serves only certain [users](keelfs_net::Users).
//! * Access checks. Whoever is served acts as the node.
//! * Directories below the root.
//! * Concurrency within one connection. The requests of one client take effect in the order in which they were sent, so
//!   each starts after the response to the one before. Cost: pipelining saves network round trips, but no rounds of
//!   Raft.
//!
//! Decision: there may be many clients, mostly idle. So an idle client uses almost no memory. Busy clients are not
//! refused, but wait: a large content waits for memory, and a command waits while the gateway's session has too many
//! commands in flight. Every client has time limits (`CS733_*` in [`limits`](keelfs_base::limits)). A failure of one
//! connection, even a panic, ends only that connection.

mod budget;
mod clients;
mod connection;
mod operations;
mod parser;
mod responses;

use clients::Clients;
use connection::Common;
use keelfs_base::limits::{CS733_CONNECTIONS_MAX, CS733_OPERATION_SECONDS_MAX, within_open_files};
use keelfs_client::Client;
use keelfs_net::Port;
use keelfs_proxy::Proxy;
use responses::Response;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

/// How long requests in progress may continue after `stop`.
const DRAIN: Duration = Duration::from_secs(5);
/// A failed accept usually means that no file descriptor is left. The pause avoids a busy loop.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// After this many clients, the listener lets their tasks start. Without a limit, a burst queues thousands of tasks, and
/// heartbeats wait behind them. With a limit of one, new clients wait for seconds while others keep the node busy.
const ACCEPT_BATCH: usize = 8;

/// For fuzzing: parse the bytes of a client, which arrive in these pieces, and count the requests and errors.
#[doc(hidden)]
pub fn fuzz_requests<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> usize {
    let mut parser = parser::Parser::default();
    let mut events = 0;
    for piece in pieces {
        parser.push(piece);
        while let Some(event) = parser.next_event() {
            events += 1;
            if matches!(event, parser::Parsed::OutOfSync) {
                return events;
            }
        }
    }
    events
}

/// Serve clients until `stop`; returns when the last connection has ended.
pub async fn serve(proxy: Proxy, port: Port, stop: CancellationToken) {
    // The clients may take half of the files that this process may open.
    let connections = within_open_files(CS733_CONNECTIONS_MAX, 2);
    serve_at_most(connections, proxy, port, stop).await;
}

async fn serve_at_most(connections: usize, proxy: Proxy, port: Port, stop: CancellationToken) {
    let Port { listener, users } = port;
    let common = Common {
        client: Client::new(proxy, Duration::from_secs(CS733_OPERATION_SECONDS_MAX)),
        budget: Default::default(),
        users,
        warnings: Default::default(),
    };
    let mut clients = Clients::at_most(connections);
    let warnings = &common.warnings;
    let mut batch_size = 0;
    while let Some(accepted) = stop.run_until_cancelled(listener.accept()).await {
        let (socket, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                warnings.warn("accept", format_args!("cannot accept a cs733 client: {error}"));
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };

        let is_admitted = clients.admit_one().await;
        if is_admitted {
            tracing::debug!(%address, "cs733 client connected");
            let common = common.clone();
            clients.add(&stop, |idle, stop_connection| connection::serve(common, socket, idle, stop_connection));
        } else {
            warnings.warn("full", format_args!("refused a cs733 client: {connections} are connected already"));
            refuse(socket).await;
        }

        batch_size = (batch_size + 1) % ACCEPT_BATCH;
        if batch_size == 0 {
            tokio::task::yield_now().await;
        }
    }
    drop(listener);
    clients.end(DRAIN).await;
}

/// The listener accepts nobody meanwhile, but the line fits into the empty send buffer of the new socket. The timeout
/// is only a safeguard.
async fn refuse(mut socket: TcpStream) {
    let mut line = Vec::new();
    Response::Internal.append_to(&mut line);
    let _ = tokio::time::timeout(ACCEPT_PAUSE, socket.write_all(&line)).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_net::Users;
    use keelfs_proxy::ClusterClient;
    use std::net::SocketAddr;
    use tokio::io::{AsyncBufReadExt, BufReader};
    use tokio::net::{TcpListener, TcpSocket};

    /// Send a request and return the response. The request is malformed, so the test needs no cluster.
    async fn request(client: &mut BufReader<TcpStream>) -> String {
        let mut line = String::new();
        let _ = client.write_all(b"read\r\n").await;
        let _ = client.read_line(&mut line).await;
        line
    }

    /// The proxy of a cluster that refuses connections for as long as the socket exists.
    fn unreachable_cluster() -> (Proxy, TcpSocket) {
        let reserved = TcpSocket::new_v4().unwrap();
        reserved.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let client = ClusterClient::new(vec![reserved.local_addr().unwrap()], uuid::Uuid::nil()).unwrap();
        (client.proxy("test"), reserved)
    }

    #[tokio::test]
    async fn a_burst_of_clients_does_not_pile_up_tasks() {
        let listener = keelfs_net::listen(SocketAddr::from(([127, 0, 0, 1], 0)), false).await.unwrap();
        let (address, stop) = (listener.local_addr().unwrap(), CancellationToken::new());
        // These clients have gone already, so their tasks end as soon as they have run.
        for _ in 0..120 {
            std::net::TcpStream::connect(address).unwrap();
        }
        let (proxy, _reserved) = unreachable_cluster();
        let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
        let before = tasks();
        let served = tokio::spawn(serve(proxy, Port { listener, users: Users::All }, stop.clone()));
        let mut last = BufReader::new(TcpStream::connect(address).await.unwrap());
        let mut most = before;
        let count = async {
            loop {
                most = most.max(tasks());
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            response = request(&mut last) => assert_eq!(response, "ERR_CMD_ERR\r\n"),
            () = count => {}
        }
        assert!(most - before < 10, "{} tasks at once", most - before);
        stop.cancel();
        served.await.unwrap();
    }

    #[tokio::test]
    async fn a_burst_of_clients_is_accepted_in_batches() {
        let listener = keelfs_net::listen(SocketAddr::from(([127, 0, 0, 1], 0)), false).await.unwrap();
        let (address, stop) = (listener.local_addr().unwrap(), CancellationToken::new());
        let clients: Vec<_> = (0..120).map(|_| std::net::TcpStream::connect(address).unwrap()).collect();
        let (proxy, _reserved) = unreachable_cluster();
        let served = tokio::spawn(serve(proxy, Port { listener, users: Users::All }, stop.clone()));
        let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();

        let mut largest_batch = 0;
        for _ in &clients {
            let before = tasks();
            tokio::task::yield_now().await;
            largest_batch = largest_batch.max(tasks().saturating_sub(before));
        }
        assert_eq!(largest_batch, 8);
        stop.cancel();
        served.await.unwrap();
    }

    #[tokio::test]
    async fn a_client_above_the_limit_is_refused_until_another_disconnects_or_is_idle_for_long() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, stop) = (listener.local_addr().unwrap(), CancellationToken::new());
        let (proxy, _reserved) = unreachable_cluster();
        let port = Port { listener, users: Users::Own };
        let served = tokio::spawn(serve_at_most(3, proxy, port, stop.clone()));
        let connect = async || BufReader::new(TcpStream::connect(address).await.unwrap());
        let mut clients = Vec::new();
        for _ in 0..3 {
            clients.push(connect().await);
            assert_eq!(request(clients.last_mut().unwrap()).await, "ERR_CMD_ERR\r\n");
        }
        let mut line = String::new();
        connect().await.read_line(&mut line).await.unwrap();
        assert_eq!(line, "ERR_INTERNAL\r\n");
        clients.remove(0);
        let begun = std::time::Instant::now();
        let mut newcomer = connect().await;
        while request(&mut newcomer).await != "ERR_CMD_ERR\r\n" {
            assert!(begun.elapsed() < Duration::from_secs(30), "refused after a client has disconnected");
            newcomer = connect().await;
        }
        // All clients become idle. Two of them then send a request, so the third is disconnected for a new one.
        tokio::time::pause();
        tokio::time::advance(2 * clients::IDLE_CROWDED).await;
        tokio::time::resume();
        assert_eq!(request(&mut newcomer).await, "ERR_CMD_ERR\r\n");
        assert_eq!(request(&mut clients[1]).await, "ERR_CMD_ERR\r\n");
        assert_eq!(
            request(&mut connect().await).await,
            "ERR_CMD_ERR\r\n",
            "an idle client is disconnected for this one"
        );
        assert_eq!(request(&mut clients[0]).await, "");
        stop.cancel();
        served.await.unwrap();
    }
}
