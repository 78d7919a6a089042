//! Accepts the connections of clients and other nodes, passes each request to a handler, and limits how much the
//! callers may use at once.
//!
//! Each connection has one task, and each request gets a task of its own. So a slow request does not delay later ones
//! on the same connection.
//!
//! A caller is a client or a *peer*, which is another node. No caller may exhaust the node's memory, so a call takes
//! permits from *budgets*, which are semaphores. There are budgets for:
//!
//! * the number of calls in progress on one connection;
//! * the bytes of requests: one budget for all clients together, and one for each connection of a peer;
//! * the bytes of responses: one budget for each connection, and one more for all clients together.
//!
//! If a budget for calls or requests is used up, the server stops reading from that connection until other calls end.
//! Peers share no budget with clients, so clients cannot use up what Raft needs.

use super::frame::{self, Frame, Prelude, WriteDeadline, write_frames};
use super::gossip;
use super::handshake::{self, Hello};
use super::identity::{Caller, Identity, NodeId, Rejection, Start};
use super::keys::{Keys, PeerCertificate};
use super::message::{KIND_LEDGER, KIND_REJECTED, Message};
use super::responses::{CallInProgress, Responses, permits};
use super::tls;
use super::wire::{Listener, Wire};
use futures_util::FutureExt;
use futures_util::future::{Either, ready};
use keelfs_base::limits::{BODY_BYTES_MAX, CLIENTS_MAX, COMMAND_BYTES_MAX, OPEN_FILES_PER_CLIENT, within_open_files};
use keelfs_base::telemetry::repeated::Repeated;
use std::collections::VecDeque;
use std::io::{ErrorKind, Result};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, BufReader};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const DISCONNECTED: [ErrorKind; 3] = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset, ErrorKind::BrokenPipe];
const HANDSHAKE_TIME: Duration = Duration::from_secs(5);
const HANDSHAKES_MAX: usize = 512;
/// The time limit of the oldest handshake while another connection waits to begin its own.
const HANDSHAKE_TIME_CROWDED: Duration = Duration::from_millis(250);
/// A client that has sent no request for this long is disconnected; its link reconnects when it has a request.
const CLIENT_IDLE: Duration = Duration::from_secs(300);
/// An idle client is disconnected after this shorter time if another client was refused because too many are connected.
const CLIENT_IDLE_CROWDED: Duration = Duration::from_secs(10);
const CALLS_MAX: usize = 1024;
/// The read buffer of a client is small because there are many clients; larger reads bypass the buffer.
const PEER_BUFFER_BYTES: usize = 64 << 10;
const CLIENT_BUFFER_BYTES: usize = 2 << 10;
const PEER_BYTES_MAX: usize = 64 << 20;
const CLIENT_BYTES_MAX: usize = 256 << 20;
/// A larger header from a client closes the connection. The limit is twice that of a command, so that a command that is
/// only slightly too large gets an error response instead.
const CLIENT_HEADER_BYTES_MAX: usize = 2 * COMMAND_BYTES_MAX;
const SMALL_FRAME_BYTES: usize = 64 << 10;
/// The most large frames of clients that may be arriving at one time.
const LARGE_ARRIVING_MAX: usize = 128;
const CLIENT_RESPONSE_BYTES_MAX: usize = 512 << 20;

/// What a server does with a message.
pub trait Handler: Send + Sync + 'static {
    /// Called in the order of arrival on a link. The futures run concurrently, each in a task of its own.
    fn handle(&self, from: &Caller, message: Message) -> impl Future<Output = Message> + Send + 'static;

    /// The estimated size of the response; 0 if it is small. The response is not started until there is space for it.
    fn answer_bytes(&self, _message: &Message) -> usize {
        0
    }

    /// Whether this message counts as a use of the caller's certificate in the [ledger](super::keys::Ledger).
    fn is_use_of_key(&self, _message: &Message) -> bool {
        true
    }

    /// Called when a calling peer rejects this process.
    fn expelled(&self, _rejection: Rejection) {}

    /// Check the admission of a calling peer, in its handshake and again at each request.
    fn admit(&self, _node: NodeId, _start: &Start) -> std::result::Result<(), Rejection> {
        Ok(())
    }

    /// `Err`: [`AdmissionCheck::check_release`](super::AdmissionCheck::check_release) has refused this start of a peer.
    fn recall_release(&self, _node: NodeId, _start: &Start) -> std::result::Result<(), String> {
        Ok(())
    }
}

/// A connection after its handshake.
struct Accepted {
    wire: Wire,
    hello: Hello,
    /// `None`: this process uses no certificates.
    certificate: Option<PeerCertificate>,
}

/// What the requests of one connection share.
struct Connection {
    caller: Caller,
    /// The caller's certificate, until the ledger has recorded that it is in use.
    unrecorded_certificate: Option<PeerCertificate>,
    request_bytes: Arc<Semaphore>,
    responses: Responses,
    /// Cancelled when the connection has ended. That ends a client's requests, and all requests about the ledger.
    disconnected: CancellationToken,
}

/// What a caller may use while it is connected.
struct Budgets {
    request_bytes: Arc<Semaphore>,
    shared_response_bytes: Option<Arc<Semaphore>>,
    /// Peers are not counted.
    _client_permit: Option<OwnedSemaphorePermit>,
}

struct TooManyClients;

pub struct Server<H> {
    own: Identity,
    handler: Arc<H>,
    /// One permit for each connected client.
    clients: Arc<Semaphore>,
    /// Tells the connections of idle clients that another client was refused because too many are connected.
    crowded: Notify,
    client_bytes: Arc<Semaphore>,
    /// One permit for each large frame of a client that is arriving.
    large_arriving: Arc<Semaphore>,
    client_response_bytes: Arc<Semaphore>,
    refused: Repeated,
    stop: CancellationToken,
    /// The tasks of all connections and requests.
    tasks: TaskTracker,
}

impl<H: Handler> Server<H> {
    /// Serve until `stop` is cancelled and every connection has ended.
    pub async fn run(listener: impl Listener, own: Identity, handler: Arc<H>, stop: CancellationToken) {
        let server = Arc::new(Server::new(own, handler, stop.clone()));
        stop.run_until_cancelled(server.clone().accept(listener)).await;
        server.tasks.close();
        server.tasks.wait().await;
    }

    fn new(own: Identity, handler: Arc<H>, stop: CancellationToken) -> Server<H> {
        Server {
            own,
            handler,
            clients: Arc::new(Semaphore::new(within_open_files(CLIENTS_MAX, OPEN_FILES_PER_CLIENT))),
            crowded: Notify::new(),
            client_bytes: Arc::new(Semaphore::new(CLIENT_BYTES_MAX)),
            large_arriving: Arc::new(Semaphore::new(LARGE_ARRIVING_MAX)),
            client_response_bytes: Arc::new(Semaphore::new(CLIENT_RESPONSE_BYTES_MAX)),
            refused: Repeated::default(),
            stop,
            tasks: TaskTracker::new(),
        }
    }

    async fn accept(self: Arc<Self>, listener: impl Listener) {
        let mut handshakes = Handshakes::default();
        loop {
            match listener.accept().await {
                Ok((wire, address)) => {
                    let allowed = listener.check_caller(address);
                    let handshake_ended = handshakes.begin().await;
                    let server = self.clone();
                    self.tasks.spawn(async move {
                        let stop = server.stop.clone();
                        stop.run_until_cancelled(server.run_connection(wire, address, allowed, handshake_ended)).await;
                    });
                }
                // Usually there are no file descriptors left: wait for other connections to end.
                Err(e) => {
                    self.refused.warn("accept", format_args!("cannot accept a connection: {e}"));
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    /// The token `handshake_ended` works in both directions. This task cancels it to tell [`Handshakes`] that the
    /// handshake has ended. [`Handshakes`] cancels it to abort a slow handshake.
    async fn run_connection(
        self: Arc<Self>,
        wire: Wire,
        address: SocketAddr,
        allowed: Result<()>,
        handshake_ended: CancellationToken,
    ) {
        let handshake = timeout(HANDSHAKE_TIME, self.shake_hands(wire, allowed));
        let unless_aborted = handshake_ended.run_until_cancelled(handshake).await;
        handshake_ended.cancel();

        let Some(outcome) = unless_aborted else {
            tracing::debug!("disconnected {address}: no handshake yet, and other callers are waiting");
            return;
        };
        match outcome {
            Ok(Ok(accepted)) => self.serve(accepted, address).await,
            // A health probe, or a caller that has given up.
            Ok(Err(e)) if DISCONNECTED.contains(&e.kind()) => {
                tracing::debug!("{address} disconnected before the handshake");
            }
            Ok(Err(e)) => self.log_refusal(address, &e.to_string()),
            Err(_elapsed) => self.log_refusal(address, "no handshake in time"),
        }
    }

    fn log_refusal(&self, address: SocketAddr, why: &str) {
        self.refused.warn(why, format_args!("refused a connection from {address}: {why}"));
    }

    /// `allowed` is the result of [`Listener::check_caller`].
    async fn shake_hands(&self, wire: Wire, allowed: Result<()>) -> Result<Accepted> {
        let (mut wire, certificate) = match &self.own.keys {
            Some(keys) => {
                // Boxed, so that the memory of the TLS handshake is freed when it ends, not with the connection.
                let (encrypted, certificate) = Box::pin(tls::accept(wire, keys)).await?;
                (encrypted, Some(certificate))
            }
            None => (wire, None),
        };

        let mut stream = tokio::io::join(&mut wire.read, &mut wire.write);
        if let Err(why) = allowed {
            return Err(handshake::refuse_unread(&mut stream, why).await);
        }
        let proven_role = certificate.as_ref().map(PeerCertificate::role);
        let admit = |node, start: &Start| self.handler.admit(node, start);
        let hello = handshake::accept(&mut stream, &self.own, proven_role, admit).await?;
        Ok(Accepted { wire, hello, certificate })
    }

    async fn serve(self: Arc<Self>, Accepted { wire, hello, certificate }: Accepted, address: SocketAddr) {
        let Wire { read, mut write } = wire;
        let Hello { node, start, purpose, .. } = hello;
        let key = certificate.as_ref().map_or(0, PeerCertificate::id);
        let limit = certificate.as_ref().and_then(PeerCertificate::limit);
        let caller = Caller { address, node, start, purpose, key, limit };

        let disconnected = CancellationToken::new();
        let _cancel_on_return = disconnected.clone().drop_guard();

        let Ok(Budgets { request_bytes, shared_response_bytes, _client_permit }) = self.budgets_for(&caller) else {
            // Make idle clients disconnect, so that this client finds a place when it tries again.
            self.crowded.notify_waiters();
            return self.log_refusal(address, "too many clients are connected");
        };

        let (queue, mut frames) = mpsc::channel(CALLS_MAX);
        let responses = Responses::new(queue, shared_response_bytes);
        let unrecorded_certificate = certificate.clone();
        let connection = Connection { caller, unrecorded_certificate, request_bytes, responses, disconnected };
        let ended = tokio::select! {
            ended = self.read_requests(read, connection) => ended,
            ended = write_frames(&mut write, &mut frames, WriteDeadline::MinimumRate) => ended,
            why = tls::no_longer_accepted(certificate) => {
                return self.log_refusal(address, &format!("the caller is no longer accepted: {why}"));
            }
        };
        if let Err(e) = ended {
            tracing::debug!("the connection from {address} ended: {e}");
        }
    }

    fn budgets_for(&self, caller: &Caller) -> std::result::Result<Budgets, TooManyClients> {
        if caller.node.is_some() {
            let request_bytes = Arc::new(Semaphore::new(PEER_BYTES_MAX));
            return Ok(Budgets { request_bytes, shared_response_bytes: None, _client_permit: None });
        }
        let client_permit = self.clients.clone().try_acquire_owned().map_err(|_| TooManyClients)?;
        Ok(Budgets {
            request_bytes: self.client_bytes.clone(),
            shared_response_bytes: Some(self.client_response_bytes.clone()),
            _client_permit: Some(client_permit),
        })
    }

    /// Ends without an error if the caller closes the connection, or is a client that stays idle.
    async fn read_requests(&self, read: impl AsyncRead + Unpin, mut connection: Connection) -> Result<()> {
        let is_peer = connection.caller.node.is_some();
        let buffer_bytes = if is_peer { PEER_BUFFER_BYTES } else { CLIENT_BUFFER_BYTES };
        let mut read = BufReader::with_capacity(buffer_bytes, read);
        let calls = Arc::new(Semaphore::new(CALLS_MAX));
        loop {
            // If a frame arrives just as the idle time ends, the frame wins.
            let prelude = tokio::select! {
                biased;
                prelude = frame::read_prelude(&mut read) => prelude?,
                () = self.idle_timeout(&calls), if !is_peer => return Ok(()),
            };
            let Some(prelude) = prelude else { return Ok(()) };
            let call_permit = permits(calls.clone(), 1).await?;
            let (frame, bytes_permit) =
                self.read_request(&mut read, prelude, &connection.caller, &connection.request_bytes).await?;

            // A calling peer checks this node only after it has got the response to its handshake. So the peer's
            // rejection arrives as a request.
            if frame.message.kind == KIND_REJECTED && is_peer {
                let report = |rejection| self.handler.expelled(rejection);
                return Err(handshake::report_rejection(&frame.message.header, report));
            }

            let call = CallInProgress { number: frame.call, permit: call_permit, request_bytes: bytes_permit };

            // A process without a certificate has no ledger, and passes such a request to the handler like any other.
            if frame.message.kind == KIND_LEDGER
                && let Some(keys) = &self.own.keys
            {
                self.spawn_ledger_request(&connection, call, frame.message, keys);
                continue;
            }

            self.record_first_use(&mut connection, &frame.message);
            let is_large = frame.message.body.len() > SMALL_FRAME_BYTES;
            self.spawn_request(&connection, call, frame.message);
            if is_large {
                // tokio runs the newest task first, so let this request's task begin before the next one is spawned.
                // The order matters to a mount with write-behind, which sends several numbered commands at once. A
                // command that overtakes another is refused, and must be sent again.
                tokio::task::yield_now().await;
            }
        }
    }

    fn record_first_use(&self, connection: &mut Connection, request: &Message) {
        if let Some(certificate) = &connection.unrecorded_certificate
            && self.handler.is_use_of_key(request)
        {
            certificate.record_use();
            connection.unrecorded_certificate = None;
        }
    }

    fn spawn_ledger_request(&self, connection: &Connection, call: CallInProgress, request: Message, keys: &Keys) {
        let Connection { caller, responses, disconnected, .. } = connection;
        let response = gossip::respond(keys.clone(), caller.clone(), request);
        // The largest response has the whole ledger.
        let expected_bytes = keys.ledger().bytes();
        let respond = responses.clone().send(call, expected_bytes, response);
        self.tasks.spawn(disconnected.clone().run_until_cancelled_owned(respond));
    }

    /// `Err` has the response to each request of this peer.
    fn check_peer(&self, node: NodeId, start: &Start) -> std::result::Result<(), Message> {
        self.handler.recall_release(node, start).map_err(Message::refused)?;
        self.handler.admit(node, start).map_err(|rejection| rejection.message())
    }

    fn spawn_request(&self, connection: &Connection, call: CallInProgress, request: Message) {
        let Connection { caller, responses, disconnected, .. } = connection;
        let expected_bytes = self.handler.answer_bytes(&request);
        // A peer was admitted in its handshake, but may have been rejected since.
        let admitted = match caller.node {
            Some(node) => self.check_peer(node, &caller.start),
            None => Ok(()),
        };
        let response = match admitted {
            Ok(()) => Either::Left(self.handler.handle(caller, request)),
            Err(denial) => Either::Right(ready(denial)),
        };
        let respond = responses.clone().send(call, expected_bytes, response).map(drop);

        // The requests of a client are cancelled when its connection ends, which returns their permits to the budgets
        // that all clients share. The requests of a peer use no shared budget, and are completed.
        if caller.node.is_some() {
            self.tasks.spawn(respond);
        } else {
            self.tasks.spawn(disconnected.clone().run_until_cancelled_owned(respond));
        }
    }

    async fn read_request(
        &self,
        read: &mut (impl AsyncRead + Unpin),
        prelude: Prelude,
        caller: &Caller,
        request_bytes: &Arc<Semaphore>,
    ) -> Result<(Frame, OwnedSemaphorePermit)> {
        let bytes = prelude.bytes();
        // The frame of a peer is counted before it takes any memory.
        if caller.node.is_some() {
            let permit = permits(request_bytes.clone(), bytes).await?;
            return Ok((prelude.read_rest(read).await?, permit));
        }

        // The frame of a client is counted after it has arrived. Otherwise clients that begin frames and never end them
        // could use up the budget of all clients. To bound the memory meanwhile, only a limited number of large frames
        // may be arriving. So unfinished frames can delay other large frames, but no small ones.
        let prelude = prelude.within(CLIENT_HEADER_BYTES_MAX, BODY_BYTES_MAX)?;
        let is_large = bytes > SMALL_FRAME_BYTES;
        let _arriving = if is_large { Some(permits(self.large_arriving.clone(), 1).await?) } else { None };
        let frame = prelude.read_rest(read).await?;
        let permit = permits(request_bytes.clone(), bytes).await?;
        Ok((frame, permit))
    }

    /// Returns when an idle client should be disconnected. A client with a call in progress need not give way to
    /// another client.
    async fn idle_timeout(&self, calls: &Semaphore) {
        tokio::time::sleep(CLIENT_IDLE_CROWDED).await;
        let end = Instant::now() + CLIENT_IDLE - CLIENT_IDLE_CROWDED;
        loop {
            let Ok(()) = timeout_at(end, self.crowded.notified()).await else { return };
            let has_calls = calls.available_permits() < CALLS_MAX;
            if !has_calls {
                return;
            }
        }
    }
}

/// Limits the number of handshakes in progress.
///
/// At [`HANDSHAKES_MAX`], the next connection waits for the oldest handshake, and aborts that handshake when it is
/// older than [`HANDSHAKE_TIME_CROWDED`]. So connections that stay silent cannot keep real callers out. A real caller
/// ends its handshake within that time. So even when all callers connect at once after a power failure, they only wait.
#[derive(Default)]
struct Handshakes {
    /// Oldest first. Handshakes that have ended are removed only when the queue is full.
    in_progress: VecDeque<Handshake>,
}

struct Handshake {
    begun: Instant,
    ended: CancellationToken,
}

impl Handshakes {
    async fn begin(&mut self) -> CancellationToken {
        while self.in_progress.len() >= HANDSHAKES_MAX {
            self.in_progress.retain(|handshake| !handshake.ended.is_cancelled());
            if self.in_progress.len() < HANDSHAKES_MAX {
                break;
            }

            let oldest = &self.in_progress[0];
            let ended_in_time = timeout_at(oldest.begun + HANDSHAKE_TIME_CROWDED, oldest.ended.cancelled()).await;
            if ended_in_time.is_err() {
                oldest.ended.cancel();
            }
        }

        let ended = CancellationToken::new();
        self.in_progress.push_back(Handshake { begun: Instant::now(), ended: ended.clone() });
        ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::Direction;
    use crate::{Link, Purpose};

    #[tokio::test(start_paused = true)]
    async fn real_callers_are_all_accepted_and_silent_ones_are_disconnected_when_others_wait() {
        let mut handshakes = Handshakes::default();
        // Each handshake takes longer than the time until the next caller arrives.
        let mut callers = Vec::new();
        for _ in 0..4 * HANDSHAKES_MAX {
            let ended = handshakes.begin().await;
            callers.push(tokio::spawn(async move {
                let handshake = tokio::time::sleep(HANDSHAKE_TIME_CROWDED / 2);
                let completed = ended.run_until_cancelled(handshake).await.is_some();
                ended.cancel();
                completed
            }));
        }
        for completed in callers {
            assert!(completed.await.unwrap(), "disconnected during a handshake in time");
        }
        let mut silent = Vec::new();
        for _ in 0..2 * HANDSHAKES_MAX {
            silent.push(handshakes.begin().await);
        }
        assert_eq!(silent.iter().filter(|ended| ended.is_cancelled()).count(), HANDSHAKES_MAX);
    }

    /// Returns each message at once.
    struct Echo;

    impl Handler for Echo {
        fn handle(&self, _: &Caller, message: Message) -> impl Future<Output = Message> + Send + 'static {
            ready(message)
        }
    }

    #[tokio::test]
    async fn an_idle_client_is_disconnected_when_another_needs_its_place() {
        let own = Identity { cluster: uuid::Uuid::nil(), node: Some(1), start: Start::default(), keys: None };
        let stop = CancellationToken::new();
        let server = Server::new(own.clone(), Arc::new(Echo), stop.clone());
        let server = Server { clients: Arc::new(Semaphore::new(2)), ..server };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let _stop = stop.clone().drop_guard();
        tokio::spawn(async move { stop.run_until_cancelled(Arc::new(server).accept(listener)).await });
        let client = || Link::new(Identity { node: None, ..own.clone() }, address, None, Purpose::Client);
        let call = async |link: &Link| {
            let message = Message { kind: 1, header: Default::default(), body: Default::default() };
            link.call(message, std::time::Instant::now() + Duration::from_secs(30)).await.is_ok()
        };
        let (first, second, third) = (client(), client(), client());
        assert!(call(&first).await && call(&second).await);
        assert!(!call(&third).await, "the other two are not idle yet");
        tokio::time::pause();
        tokio::time::advance(2 * CLIENT_IDLE_CROWDED).await;
        tokio::time::resume();
        let begun = Instant::now();
        while !call(&third).await {
            assert!(begun.elapsed() < Duration::from_secs(30), "idle clients keep their places");
        }
    }

    /// Never responds.
    struct Stuck;

    impl Handler for Stuck {
        fn handle(&self, _: &Caller, _: Message) -> impl Future<Output = Message> + Send + 'static {
            std::future::pending()
        }
    }

    async fn prelude(of: &[u8]) -> Prelude {
        frame::read_prelude(&mut &of[..]).await.unwrap().unwrap()
    }

    fn head(body: &'static [u8]) -> Vec<u8> {
        let message = Message { kind: 1, header: Default::default(), body: body.into() };
        Frame { direction: Direction::Request, call: 1, message }.head().to_vec()
    }

    #[tokio::test]
    async fn unfinished_frames_use_no_budget_and_do_not_delay_small_ones() {
        let own = Identity { cluster: uuid::Uuid::nil(), node: Some(1), start: Start::default(), keys: None };
        let server = Server::new(own, Arc::new(Stuck), CancellationToken::new());
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let (start, purpose) = (Start::default(), Purpose::Client);
        let caller = &Caller { address, node: None, start, purpose, key: 0, limit: None };
        let (large, small) = (head(&[0; BODY_BYTES_MAX]), head(b"small"));
        let mut unfinished = Vec::new();
        for _ in 0..2 * CLIENT_BYTES_MAX / BODY_BYTES_MAX {
            let (prelude, (open, mut silent)) = (prelude(&large).await, tokio::io::duplex(64));
            let bytes = &server.client_bytes;
            let server = &server;
            let mut reading =
                Box::pin(async move { server.read_request(&mut silent, prelude, caller, bytes).await.is_ok() });
            assert!(reading.as_mut().now_or_never().is_none());
            unfinished.push((open, reading));
            // Otherwise this loop would use up the budget that tokio gives to one poll of a task.
            tokio::task::yield_now().await;
        }
        assert_eq!(server.client_bytes.available_permits(), CLIENT_BYTES_MAX);
        let mut rest = &b"small"[..];
        let reading = server.read_request(&mut rest, prelude(&small).await, caller, &server.client_bytes);
        let (frame, _) = timeout(Duration::from_secs(60), reading).await.unwrap().unwrap();
        assert_eq!(frame.message.body, "small");
    }
}
