//! A link: the calling end of one connection.
//!
//! A link connects when it is first used, and again after its connection was lost. Each connection has a task, which
//! writes the queued requests and reads the responses. For example, a mount starts a slow read as call 1, and then a
//! lookup as call 2. The response to call 2 arrives first, and the task hands it to the caller that waits for that
//! number.
//!
//! Invariants:
//!
//! * Requests are written in the order in which the calls were started.
//! * A request is never sent twice. If the connection is lost, all its calls fail, and the next call connects again.
//! * At most one connection attempt runs at a time. Calls that wait for it share its result.

use super::frame::{self, Direction, Frame, Outgoing, WriteDeadline, write_frames};
use super::handshake::{self, Hello};
use super::identity::{AdmissionCheck, Identity, NodeId};
use super::keys::PeerCertificate;
use super::message::{KIND_REFUSED, KIND_REJECTED, Message, NOTHING_LISTENS, NetError, Purpose};
use super::tls;
use super::tls_error::DateError;
use super::wire::{self, Wire};
use super::writer::Writer;
use keelfs_base::limits::{FRAME_BODY_BYTES_MAX, FRAME_HEADER_BYTES_MAX};
use keelfs_base::telemetry::repeated::Repeated;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout_at;

/// The most bytes of requests in flight on one link: queued, or sent and waiting for their responses.
const IN_FLIGHT_BYTES_MAX: usize = 32 << 20;
/// The most frames that wait to be written.
const QUEUE_FRAMES_MAX: usize = 256;
/// The buffer for reading responses.
const READ_BUFFER_BYTES: usize = 64 << 10;
/// Time limit of one connection attempt, whatever the deadline of the call is.
const CONNECT_TIME: Duration = Duration::from_secs(2);
/// A handshake is *refused* if either end does not accept the other, for example for a wrong certificate or cluster.
/// That usually happens again. So the next attempt comes after a pause, which doubles up to the maximum. Calls fail at
/// once until then.
const REFUSED_PAUSE: Duration = Duration::from_millis(100);
const REFUSED_PAUSE_MAX: Duration = Duration::from_secs(5);

// A request above the limit would wait forever. The limit even leaves room for two of the largest requests at once.
const _: () = assert!(IN_FLIGHT_BYTES_MAX > 2 * (FRAME_HEADER_BYTES_MAX + FRAME_BODY_BYTES_MAX));

/// A link to one address for one purpose. Clones share the connection.
#[derive(Clone)]
pub struct Link {
    state: Arc<LinkState>,
}

/// What the clones of a link share.
struct LinkState {
    /// The identity of this process.
    own: Identity,
    address: SocketAddr,
    /// The node that must respond at the address. `None`: any node of the cluster.
    expected: Option<NodeId>,
    purpose: Purpose,
    /// On a link between nodes: decides in each handshake whether the other node may take part in the cluster, and is
    /// notified if the other node decides that this one may not.
    admission: Option<Arc<dyn AdmissionCheck>>,
    /// `None`: not connected. A call holds this lock until its request is queued. The lock is fair, so requests are
    /// written in the order in which the calls were started.
    connection: Arc<tokio::sync::Mutex<Option<Connection>>>,
    failures: Mutex<Failures>,
    /// Logs refused handshakes, and only counts their repetitions.
    refused: Repeated,
    /// One permit for each byte of the requests in flight.
    in_flight: Arc<Semaphore>,
}

type ConnectionGuard = OwnedMutexGuard<Option<Connection>>;

/// Failed connection attempts.
#[derive(Default)]
struct Failures {
    /// The number of all failed attempts of this link.
    count: u64,
    /// The error of the last failed attempt.
    last: Option<NetError>,
    /// Refused handshakes in a row.
    refused_handshakes: u32,
    /// No new attempt before this time.
    retry_at: Option<Instant>,
}

/// The callers' handle to an established connection and its task.
struct Connection {
    /// The requests to be written. It is closed when the connection is lost.
    queue: mpsc::Sender<Outgoing>,
    /// Writes the queued requests to the socket. It normally runs in the connection's task, but a call can also run it
    /// on the call's own thread ([`Writer::write_now`]).
    writer: Arc<Writer>,
    pending: Arc<PendingCalls>,
    /// The number of the next call.
    next_call: u64,
}

/// The calls of one connection that wait for their responses.
struct PendingCalls {
    /// Where to deliver each response, by call number. `Err`: the connection was lost, for this reason.
    calls: Mutex<Result<HashMap<u64, oneshot::Sender<Message>>, String>>,
}

impl Link {
    /// A link that connects at its first call. `expected` is the node that must respond at this address; with `None`,
    /// any node of the cluster may.
    pub fn new(own: Identity, address: SocketAddr, expected: Option<NodeId>, purpose: Purpose) -> Link {
        Link::with_admission(own, address, expected, purpose, None)
    }

    /// A link between nodes. `admission` checks the peer, and is notified if the peer rejects this process.
    pub fn to_peer(
        own: Identity,
        address: SocketAddr,
        node: NodeId,
        purpose: Purpose,
        admission: Arc<dyn AdmissionCheck>,
    ) -> Link {
        Link::with_admission(own, address, Some(node), purpose, Some(admission))
    }

    fn with_admission(
        own: Identity,
        address: SocketAddr,
        expected: Option<NodeId>,
        purpose: Purpose,
        admission: Option<Arc<dyn AdmissionCheck>>,
    ) -> Link {
        let state = LinkState {
            own,
            address,
            expected,
            purpose,
            admission,
            connection: Arc::default(),
            failures: Mutex::default(),
            refused: Repeated::default(),
            in_flight: Arc::new(Semaphore::new(IN_FLIGHT_BYTES_MAX)),
        };
        Link { state: Arc::new(state) }
    }

    pub fn address(&self) -> SocketAddr {
        self.state.address
    }

    /// Send a message and wait for the response until the deadline.
    pub async fn call(&self, message: Message, deadline: Instant) -> Result<Message, NetError> {
        let response = self.start(message, deadline).await?;
        response.await
    }

    /// Queue a message and return a future of the response, for pipelining. Messages are sent in the order of these
    /// calls. Dropping the future abandons the call, but the server may still handle the message.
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

/// The bytes of a message's header and body together. An error if either is too large for a frame.
fn checked_bytes(message: &Message) -> Result<u32, NetError> {
    let too_large = |what, length, limit| Err(NetError::TooLarge { what, length, limit });
    match (message.header.len(), message.body.len()) {
        (length, _) if length > FRAME_HEADER_BYTES_MAX => too_large("message header", length, FRAME_HEADER_BYTES_MAX),
        (_, length) if length > FRAME_BODY_BYTES_MAX => too_large("message body", length, FRAME_BODY_BYTES_MAX),
        (header, body) => Ok((header + body) as u32),
    }
}

impl LinkState {
    /// Queue a request of this many bytes. Connects first if there is no working connection.
    async fn queue(self: Arc<Self>, message: Message, bytes: u32) -> Result<QueuedCall, NetError> {
        let broken = |why: String| NetError::Broken { address: self.address, why };

        // Wait for the earlier calls to be queued. Fail if a connection attempt has failed during that wait, or if
        // attempts are paused. Then wait for space among the bytes in flight.
        let failures_before = self.failures.lock().count;
        let mut guard = self.connection.clone().lock_owned().await;
        self.check_failures(failures_before)?;
        let permit = self.in_flight.clone().acquire_many_owned(bytes).await.map_err(|e| broken(e.to_string()))?;

        if guard.as_ref().is_none_or(|connection| connection.queue.is_closed()) {
            // Connect in a separate task, which takes the lock and gives it back. So the attempt continues if this call
            // times out. Otherwise calls whose deadline is shorter than the time to connect would never get a
            // connection.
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
        let call = QueuedCall { number, response, pending, admission: self.admission.clone(), _permit: permit };

        let frame = Frame { direction: Direction::Request, call: number, message };
        // The frame carries no permit: `call` holds it, because the bytes count as in flight until the response
        // arrives.
        let outgoing = Outgoing { frame, permits: Vec::new() };
        let slot = connection.queue.reserve().await.map_err(|_| broken("closed before the message was sent".into()))?;

        // If all permits in use are this call's, no other call is in flight. Then write the request on this thread,
        // which saves waking the connection's task. Otherwise more requests may follow at once, and that task writes
        // them together.
        let is_only_call = self.in_flight.available_permits() + bytes as usize == IN_FLIGHT_BYTES_MAX;
        if is_only_call {
            connection.writer.write_now(|| slot.send(outgoing));
        } else {
            slot.send(outgoing);
        }
        Ok(call)
    }

    /// Returns the error of the last connection attempt, if this call should not make an attempt of its own. There are
    /// two such cases:
    ///
    /// * The pause after a refused handshake has not ended.
    /// * An attempt has failed while this call waited for the lock, so the count of failures is no longer
    ///   `count_before`. If each waiting call made its own attempt, they would time out one after the other.
    fn check_failures(&self, count_before: u64) -> Result<(), NetError> {
        let failures = self.failures.lock();
        let must_pause = failures.retry_at.is_some_and(|at| Instant::now() < at);
        match &failures.last {
            Some(why) if failures.count != count_before || must_pause => Err(why.clone()),
            _ => Ok(()),
        }
    }

    /// Remember a failed connection attempt. After a refused handshake, start a pause.
    fn note_failure(&self, why: &NetError) {
        let mut failures = self.failures.lock();
        failures.count += 1;
        failures.last = Some(why.clone());
        if !why.is_failed_handshake() {
            failures.retry_at = None;
            failures.refused_handshakes = 0;
            return;
        }

        // The limit on the doublings prevents an overflow.
        let doublings = failures.refused_handshakes.min(16);
        let pause = REFUSED_PAUSE.saturating_mul(1 << doublings).min(REFUSED_PAUSE_MAX);
        failures.retry_at = Some(Instant::now() + pause);
        failures.refused_handshakes += 1;

        // An operator has to fix a refused handshake, so it is logged. A node has several links to each peer, and all
        // would log the same. So only the link for votes and heartbeats (`Control`) does.
        let is_between_nodes = self.admission.is_some();
        if is_between_nodes && self.purpose == Purpose::Control {
            // All refused handshakes of this link count as repetitions of one message, whatever their reasons.
            let kind_of_message = "";
            self.refused.warn(kind_of_message, why);
        }
    }

    /// Run [`Self::connect_locked`] in a new task. This is a separate function that is never inlined, so that the large
    /// future is compiled once, and not again in each crate that awaits a call.
    #[inline(never)]
    fn spawn_connect(self: Arc<Self>, connection: ConnectionGuard) -> JoinHandle<Result<ConnectionGuard, NetError>> {
        tokio::spawn(self.connect_locked(connection))
    }

    /// Replace the connection in `guard` with a new one, and return the guard.
    async fn connect_locked(self: Arc<Self>, mut guard: ConnectionGuard) -> Result<ConnectionGuard, NetError> {
        *guard = None;
        match self.connect().await {
            Ok(connection) => *guard = Some(connection),
            Err(why) => {
                self.note_failure(&why);
                return Err(why);
            }
        }
        // After a success, the next refused handshake starts with the shortest pause again.
        self.failures.lock().refused_handshakes = 0;
        Ok(guard)
    }

    async fn connect(&self) -> Result<Connection, NetError> {
        let address = self.address;
        match tokio::time::timeout(CONNECT_TIME, self.connect_and_shake_hands()).await {
            Ok(Ok((wire, certificate))) => Ok(Connection::run(wire, certificate)),
            Ok(Err(e)) => Err(connect_error(address, &e)),
            Err(_elapsed) => Err(NetError::Connect { address, why: "no response".into() }),
        }
    }

    /// Open a connection, and complete its handshakes. Also returns the server's certificate, if this process uses
    /// certificates.
    async fn connect_and_shake_hands(&self) -> std::io::Result<(Wire, Option<PeerCertificate>)> {
        let hello = Hello {
            cluster: self.own.cluster,
            node: self.own.node,
            start: self.own.start,
            purpose: self.purpose,
            expected: self.expected,
        };

        let wire = wire::dial(self.address, self.purpose).await?;
        let (mut wire, certificate) = match &self.own.keys {
            Some(keys) => {
                let (encrypted, certificate) = Box::pin(tls::connect(wire, keys)).await?;
                (encrypted, Some(certificate))
            }
            None => (wire, None),
        };

        let mut stream = tokio::io::join(&mut wire.read, &mut wire.write);
        // In TLS 1.3, `tls::connect` returns before the server has checked our certificate. If the server does not
        // accept it, the TLS error comes from the first read, which is in our own handshake. `tls::described` gives
        // such an error a readable reason.
        handshake::connect(&mut stream, &hello, self.admission.as_deref()).await.map_err(tls::described)?;
        Ok((wire, certificate))
    }
}

/// Classify the error of a connection attempt.
fn connect_error(address: SocketAddr, error: &std::io::Error) -> NetError {
    if let Some(&why) = error.get_ref().and_then(|inner| inner.downcast_ref::<DateError>()) {
        return NetError::CertificateDate { address, why };
    }

    // A refused handshake is `PermissionDenied`. The kernel reports that kind too, for a firewall, but its errors have
    // an error number, and those of this crate do not.
    let is_from_kernel = error.raw_os_error().is_some();
    match error.kind() {
        // A process has responded, but refused the handshake or speaks another protocol.
        ErrorKind::PermissionDenied | ErrorKind::InvalidData | ErrorKind::Unsupported if !is_from_kernel => {
            NetError::Handshake { address, why: error.to_string() }
        }
        ErrorKind::ConnectionRefused => NetError::Connect { address, why: NOTHING_LISTENS.into() },
        _ => NetError::Connect { address, why: error.to_string() },
    }
}

impl Connection {
    /// Start the task of a new connection. It ends when either direction fails, the link is dropped, or the certificate
    /// of the other end is no longer accepted.
    fn run(Wire { read, write }: Wire, certificate: Option<PeerCertificate>) -> Connection {
        let (queue, frames) = mpsc::channel(QUEUE_FRAMES_MAX);
        let pending = Arc::new(PendingCalls { calls: Mutex::new(Ok(HashMap::new())) });
        let writer = Arc::new(Writer::new(Box::pin(write_requests(write, frames))));

        let task_pending = pending.clone();
        let task_writer = writer.clone();
        tokio::spawn(async move {
            let why = tokio::select! {
                why = task_writer.drive() => why,
                why = read_responses(read, &task_pending) => why,
                // "This node" in the message is the server.
                why = tls::no_longer_accepted(certificate) => format!("this node is no longer accepted: {why}"),
            };
            task_writer.close();
            task_pending.fail(why);
        });
        Connection { queue, writer, pending, next_call: 1 }
    }
}

/// Write the queued requests until that fails or the queue is closed. Returns why the writing has ended.
async fn write_requests(mut write: impl AsyncWrite + Unpin, mut frames: mpsc::Receiver<Outgoing>) -> String {
    // The writes have no deadline, because a busy server may stop reading until it has memory for more requests.
    match write_frames(&mut write, &mut frames, WriteDeadline::None).await {
        Ok(()) => "the link was dropped".into(),
        Err(e) => e.to_string(),
    }
}

/// Deliver responses to their calls until the connection ends. Returns why it has ended.
async fn read_responses(read: impl AsyncRead + Unpin, pending: &PendingCalls) -> String {
    let mut read = BufReader::with_capacity(READ_BUFFER_BYTES, read);
    loop {
        match frame::read_frame(&mut read).await {
            Ok(frame) if frame.direction == Direction::Response => pending.complete(frame.call, frame.message),
            Ok(_) => return "the server sent a request".into(),
            Err(e) => return e.to_string(),
        }
    }
}

impl PendingCalls {
    /// Register a call, and return the receiver of its response. `Err`: why the connection was lost.
    fn add(&self, call: u64) -> Result<oneshot::Receiver<Message>, String> {
        let (sender, receiver) = oneshot::channel();
        match &mut *self.calls.lock() {
            Ok(calls) => calls.insert(call, sender),
            Err(why) => return Err(why.clone()),
        };
        Ok(receiver)
    }

    /// Hand a response to its caller, if the caller still waits.
    fn complete(&self, call: u64, response: Message) {
        let sender = self.remove(call);
        if let Some(sender) = sender {
            // An error means that the call was abandoned.
            let _ = sender.send(response);
        }
    }

    /// Forget a call, and return the sender of its response if the call was still registered.
    fn remove(&self, call: u64) -> Option<oneshot::Sender<Message>> {
        match &mut *self.calls.lock() {
            Ok(calls) => calls.remove(&call),
            Err(_) => None,
        }
    }

    /// End all calls, because the connection was lost.
    fn fail(&self, why: String) {
        // Dropping the senders wakes their callers. That happens after the lock is released.
        let calls = std::mem::replace(&mut *self.calls.lock(), Err(why));
        drop(calls);
    }

    /// Why the connection was lost.
    fn failure(&self) -> String {
        self.calls.lock().as_ref().err().cloned().unwrap_or_else(|| "closed".into())
    }
}

/// A call whose request has been queued.
struct QueuedCall {
    number: u64,
    response: oneshot::Receiver<Message>,
    pending: Arc<PendingCalls>,
    admission: Option<Arc<dyn AdmissionCheck>>,
    /// Counts the bytes of the request as in flight.
    _permit: OwnedSemaphorePermit,
}

impl QueuedCall {
    /// Wait for the response. Two kinds of responses become errors: the server has *refused* this one message, or it
    /// has *rejected* this node, which may then never take part in the cluster.
    async fn response(mut self, address: SocketAddr, deadline: Instant) -> Result<Message, NetError> {
        let message = match timeout_at(deadline.into(), &mut self.response).await {
            Err(_elapsed) => return Err(NetError::Timeout { address }),
            Ok(Err(_sender_dropped)) => return Err(NetError::Broken { address, why: self.pending.failure() }),
            Ok(Ok(message)) => message,
        };
        let why = match message.kind {
            KIND_REFUSED => String::from_utf8_lossy(&message.header).into_owned(),
            KIND_REJECTED => {
                // The server has rejected this node. Pass the rejection to this node's admission check, and fail the
                // call with the rejection's reason.
                let notify_admission = |rejection| handshake::notify(self.admission.as_deref(), rejection);
                let error = handshake::report_rejection(&message.header, notify_admission);
                error.to_string()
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
