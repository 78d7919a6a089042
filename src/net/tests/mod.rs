//! Links and servers on loopback sockets: with peers, with clients, and with callers that are neither.

mod limits;
mod slow;
mod tls;

use super::*;
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

/// Returns each message, except that kind 9 first waits for as many milliseconds as the first byte of its header says,
/// kind 10 is refused, kind 11 gets a header that is one byte too long for a frame, and kind 12 gets no response.
struct Echo;

impl Handler for Echo {
    #[expect(clippy::manual_async_fn, reason = "an async fn would borrow the handler")]
    fn handle(&self, _: &Caller, message: Message) -> impl Future<Output = Message> + Send + 'static {
        async move {
            match message.kind {
                9 => tokio::time::sleep(Duration::from_millis(message.header[0].into())).await,
                10 => return Message::refused("refused by the handler"),
                12 => std::future::pending().await,
                11 => {
                    return Message {
                        header: vec![0; keelfs_base::limits::FRAME_HEADER_BYTES_MAX + 1].into(),
                        ..message
                    };
                }
                _ => {}
            }
            message
        }
    }
}

fn identity(node: Option<NodeId>, incarnation: u64) -> Identity {
    Identity { cluster: uuid::Uuid::from_u128(7), node, start: Start { incarnation, ..Start::default() }, keys: None }
}

fn message(kind: u8, header: &[u8], body: impl Into<Bytes>) -> Message {
    Message { kind, header: Bytes::copy_from_slice(header), body: body.into() }
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

/// A server of node 1, stopped when the guard is dropped.
async fn server() -> (SocketAddr, tokio_util::sync::DropGuard) {
    server_of(Echo).await
}

async fn server_of(handler: impl Handler) -> (SocketAddr, tokio_util::sync::DropGuard) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let stop = CancellationToken::new();
    tokio::spawn(Server::run(listener, identity(Some(1), 1), Arc::new(handler), stop.clone()));
    (address, stop.drop_guard())
}

#[tokio::test]
async fn a_slow_call_does_not_delay_a_quick_one_and_bodies_arrive_intact() {
    let (address, _server) = server().await;
    let link = Link::new(identity(Some(2), 1), address, Some(1), Purpose::Append);
    let slow = link.start(message(9, &[200], ""), soon()).await.unwrap();
    let body: Bytes = (0..3_000_000u32).map(|i| (i * 7) as u8).collect();
    let quick = link.call(message(1, b"head", body.clone()), soon()).await.unwrap();
    assert_eq!(quick, message(1, b"head", body));
    assert_eq!(slow.await.unwrap().kind, 9);
}

#[tokio::test]
async fn after_a_timeout_the_outcome_is_unknown() {
    let (address, _server) = server().await;
    let link = Link::new(identity(None, 0), address, None, Purpose::Client);
    // The first call connects, and the second gets no response.
    link.call(message(1, b"", ""), soon()).await.unwrap();
    let error = link.call(message(12, b"", ""), Instant::now() + Duration::from_secs(1)).await.unwrap_err();
    assert!(matches!(error, NetError::Timeout { .. }) && error.may_have_arrived(), "{error}");
}

#[tokio::test]
async fn a_link_reconnects_after_its_server_restarted() {
    let (address, server) = server().await;
    let link = Link::new(identity(Some(2), 1), address, Some(1), Purpose::Control);
    link.call(message(1, b"a", ""), soon()).await.unwrap();
    drop(server);
    let refused = loop {
        match link.call(message(1, b"b", ""), soon()).await {
            Err(e) if !e.may_have_arrived() => break e,
            _ => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    };
    assert!(matches!(refused, NetError::Connect { .. }), "{refused}");
    let listener = TcpListener::bind(address).await.unwrap();
    let stop = CancellationToken::new();
    tokio::spawn(Server::run(listener, identity(Some(1), 2), Arc::new(Echo), stop.clone()));
    link.call(message(1, b"c", ""), soon()).await.unwrap();
    stop.cancel();
}

/// A proxy to `address` that passes on the first byte of each connection after this delay.
async fn slow_proxy(address: SocketAddr, delay: Duration) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut from, _)) = listener.accept().await {
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                let mut to = TcpStream::connect(address).await?;
                tokio::io::copy_bidirectional(&mut from, &mut to).await
            });
        }
    });
    proxy
}

#[tokio::test]
async fn calls_with_deadlines_shorter_than_the_connection_setup_get_a_connection() {
    let (address, _server) = server().await;
    let proxy = slow_proxy(address, Duration::from_millis(400)).await;
    let link = Link::new(identity(Some(2), 1), proxy, Some(1), Purpose::Control);
    let deadline = soon();
    while link.call(message(1, b"beat", ""), Instant::now() + Duration::from_millis(100)).await.is_err() {
        assert!(Instant::now() < deadline, "each call starts a new connection attempt");
    }
}

#[tokio::test]
async fn calls_that_wait_for_one_connection_share_its_failure() {
    // Accepts connections, but never responds to a hello.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let link = Link::new(identity(None, 0), silent.local_addr().unwrap(), None, Purpose::Client);
    let calls = (0..20u8).map(|i| link.call(message(i, b"", ""), soon()));
    for error in futures_util::future::join_all(calls).await.into_iter().map(Result::unwrap_err) {
        assert!(matches!(&error, NetError::Connect { why, .. } if why == "no response"), "{error}");
    }
    let mut attempts = 0;
    while let Ok(Ok(_)) = tokio::time::timeout(Duration::from_millis(50), silent.accept()).await {
        attempts += 1;
    }
    assert_eq!(attempts, 1);
}

#[tokio::test]
async fn callers_with_a_wrong_identity_are_refused_at_the_handshake() {
    let (address, _server) = server().await;
    let try_as = async |own: Identity, expected, purpose| {
        Link::new(own, address, expected, purpose).call(message(1, b"", ""), soon()).await
    };
    let other_cluster = Identity { cluster: uuid::Uuid::from_u128(8), ..identity(Some(2), 1) };
    let client_of_any_cluster = Identity { cluster: uuid::Uuid::nil(), ..identity(None, 0) };
    let refused = [
        (try_as(other_cluster, None, Purpose::Append).await, "cluster id mismatch"),
        (try_as(identity(Some(2), 1), Some(3), Purpose::Append).await, "expects"),
        (try_as(identity(Some(1), 1), None, Purpose::Append).await, "which is this node"),
        (try_as(identity(None, 0), None, Purpose::Append).await, "a client may not"),
    ];
    for (result, why) in refused {
        let error = result.unwrap_err();
        assert!(matches!(error, NetError::Handshake { .. }) && error.to_string().contains(why), "{error}");
    }
    try_as(client_of_any_cluster, None, Purpose::Client).await.unwrap();
    try_as(identity(Some(2), 5), Some(1), Purpose::Append).await.unwrap();
}

#[tokio::test]
async fn a_narrowed_link_keeps_only_a_connection_to_its_cluster() {
    let (address, _server) = server().await;
    let connected = async || {
        // The proxy passes on only one connection.
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let any_cluster = Identity { cluster: uuid::Uuid::nil(), ..identity(None, 0) };
        let link = Link::new(any_cluster, listener.local_addr().unwrap(), None, Purpose::Client);
        tokio::spawn(async move {
            let (mut from, _) = listener.accept().await?;
            drop(listener);
            tokio::io::copy_bidirectional(&mut from, &mut TcpStream::connect(address).await?).await
        });
        link.call(message(1, b"", ""), soon()).await.unwrap();
        link
    };
    let own = connected().await.narrowed_to(identity(None, 0).cluster);
    own.call(message(1, b"", ""), soon()).await.unwrap();
    let other = connected().await.narrowed_to(uuid::Uuid::from_u128(8));
    assert!(other.call(message(1, b"", ""), soon()).await.unwrap_err().nothing_listens());
}

#[tokio::test]
async fn hundreds_of_callers_can_connect_before_one_is_accepted() {
    let with_ipv6 = false;
    let listener = listen("127.0.0.1:0".parse().unwrap(), with_ipv6).await.unwrap();
    for _ in 0..500 {
        // A connection stays in the backlog after its close. Beyond the backlog, `connect` would get no response.
        let connect = TcpStream::connect(listener.local_addr().unwrap());
        tokio::time::timeout_at(soon().into(), connect).await.unwrap().unwrap();
    }
}

/// Nodes with different cluster ids or keys would otherwise connect to each other hundreds of times a second.
#[tokio::test]
async fn a_refused_link_reconnects_after_growing_pauses() {
    let (address, _server) = server().await;
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let other_cluster = Identity { cluster: uuid::Uuid::from_u128(8), ..identity(Some(2), 1) };
    let link = Link::new(other_cluster, proxy.local_addr().unwrap(), Some(1), Purpose::Append);
    let calls = async {
        for _ in 0..300 {
            let refused = link.call(message(1, b"", ""), soon()).await.unwrap_err();
            assert!(refused.to_string().contains("cluster id mismatch"), "{refused}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let connections = AtomicUsize::new(0);
    let forward = async {
        while let Ok((mut from, _)) = proxy.accept().await {
            connections.fetch_add(1, Relaxed);
            let mut to = TcpStream::connect(address).await.unwrap();
            let _ = tokio::io::copy_bidirectional(&mut from, &mut to).await;
        }
    };
    tokio::select! {
        () = calls => {}
        () = forward => panic!("the proxy has ended"),
    }
    // 16 if the calls take a minute on a slow machine.
    let connections = connections.into_inner();
    assert!((2..=16).contains(&connections), "{connections} connections for 300 calls");
}

/// Admits incarnations up to 9, and as a handler none while it is `closed`. Keeps the last rejection of this process.
#[derive(Default)]
struct Strict {
    closed: std::sync::atomic::AtomicBool,
    rejection: parking_lot::Mutex<Option<Rejection>>,
}

fn admit_up_to_9(node: NodeId, start: &Start) -> Result<(), Rejection> {
    let rejection = || Rejection { removed: node == 3, why: format!("node {node} is rejected") };
    if start.incarnation > 9 { Err(rejection()) } else { Ok(()) }
}

impl AdmissionCheck for Strict {
    fn admit(&self, node: NodeId, start: &Start) -> Result<(), Rejection> {
        admit_up_to_9(node, start)
    }
    fn expelled(&self, rejection: Rejection) {
        *self.rejection.lock() = Some(rejection);
    }
}

impl Handler for Strict {
    fn handle(&self, _: &Caller, message: Message) -> impl Future<Output = Message> + Send + 'static {
        std::future::ready(message)
    }
    fn admit(&self, node: NodeId, start: &Start) -> Result<(), Rejection> {
        let incarnation = if self.closed.load(std::sync::atomic::Ordering::Relaxed) { 10 } else { start.incarnation };
        admit_up_to_9(node, &Start { incarnation, ..*start })
    }
}

#[tokio::test]
async fn a_node_that_is_rejected_later_is_notified_on_its_open_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, stop, server) =
        (listener.local_addr().unwrap(), CancellationToken::new(), Arc::new(Strict::default()));
    let _stop = stop.clone().drop_guard();
    tokio::spawn(Server::run(listener, identity(Some(1), 1), server.clone(), stop));
    let admission = Arc::new(Strict::default());
    let link = Link::to_peer(identity(Some(3), 1), address, 1, Purpose::Control, admission.clone());
    link.call(message(1, b"", ""), soon()).await.unwrap();
    server.closed.store(true, std::sync::atomic::Ordering::Relaxed);
    let error = link.call(message(1, b"", ""), soon()).await.unwrap_err();
    assert!(error.to_string().contains("node 3 is rejected"), "{error}");
    assert!(admission.rejection.lock().is_some());
}

#[tokio::test]
async fn a_rejected_node_is_refused_as_caller_and_as_server_and_is_notified() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, stop) = (listener.local_addr().unwrap(), CancellationToken::new());
    let _stop = stop.clone().drop_guard();
    tokio::spawn(Server::run(listener, identity(Some(1), 10), Arc::new(Strict::default()), stop));
    let call = async |incarnation, node, admission: &Arc<Strict>| {
        let own = identity(Some(node), incarnation);
        Link::to_peer(own, address, 1, Purpose::Append, admission.clone()).call(message(1, b"", ""), soon()).await
    };
    let admission = Arc::new(Strict::default());
    let error = call(1, 2, &admission).await.unwrap_err();
    assert!(matches!(error, NetError::Handshake { .. }) && error.to_string().contains("node 1 is rejected"), "{error}");
    assert_eq!(*admission.rejection.lock(), None, "the server is rejected, not the caller");
    let error = call(10, 3, &admission).await.unwrap_err();
    assert!(error.to_string().contains("node 3 is rejected"), "{error}");
    assert_eq!(*admission.rejection.lock(), Some(Rejection { removed: true, why: "node 3 is rejected".into() }));
}

#[tokio::test]
async fn a_node_of_too_old_a_release_is_refused() {
    let (address, _server) = server().await;
    let own = identity(Some(3), 1);
    let hello = handshake::Hello {
        cluster: own.cluster,
        node: own.node,
        start: own.start,
        purpose: Purpose::Control,
        expected: None,
    };
    let header = keelfs_base::codec::encode("hello", &hello).unwrap();
    let call = Release::parse("0.10.7").unwrap().to_number();
    let message = message(message::KIND_HELLO, &header, "");
    let response =
        send_raw(address, &frame::Frame { direction: frame::Direction::Request, call, message }.head()).await;
    let response = String::from_utf8_lossy(&response);
    assert!(response.contains("node 3 runs keelfs 0.10.7") && response.contains("stop all nodes"), "{response}");
}

#[tokio::test]
async fn a_refused_message_is_an_error() {
    let (address, _server) = server().await;
    let link = Link::new(identity(None, 0), address, None, Purpose::Client);
    let error = link.call(message(10, b"", ""), soon()).await.unwrap_err();
    assert!(error.to_string().contains("refused by the handler"), "{error}");
}

/// Send raw bytes and return what comes back. The server must close the connection within the time limit of a frame.
async fn send_raw(address: SocketAddr, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    let mut response = Vec::new();
    tokio::time::timeout(Duration::from_secs(20), stream.read_to_end(&mut response)).await.expect("closed").ok();
    response
}

/// Before anything is allocated or read.
#[tokio::test]
async fn lengths_beyond_the_limits_are_refused_at_once() {
    let head = frame::Frame { direction: frame::Direction::Request, call: 0, message: message(1, b"h", "") }.head();
    for (at, what) in [(16, "header"), (20, "body")] {
        let mut bytes = head.to_vec();
        bytes[at..at + 4].copy_from_slice(&u32::MAX.to_le_bytes());
        let refused = frame::read_prelude(&mut &bytes[..]).await.err().expect("a refusal").to_string();
        assert!(refused.starts_with(&format!("{what} of 4294967295 bytes")), "{refused}");
    }
}

#[tokio::test]
async fn garbage_and_huge_lengths_close_the_connection() {
    let (address, _server) = server().await;
    let hello = frame::Frame {
        direction: frame::Direction::Request,
        call: 0,
        message: message(message::KIND_HELLO, b"not a hello", ""),
    };
    let mut huge = hello.head().to_vec();
    huge[16..20].copy_from_slice(&u32::MAX.to_le_bytes());
    let mut flipped = hello.head().to_vec();
    flipped[34] ^= 1;
    for bytes in [&b"GET / HTTP/1.1\r\nHost: a.b.c.d.e.f.g\r\n\r\n"[..], &huge, &flipped, &hello.head()[..20]] {
        assert!(send_raw(address, bytes).await.is_empty());
    }
    assert!(!send_raw(address, &hello.head()).await.is_empty(), "a valid frame gets a response with the reason");
}
