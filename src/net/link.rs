//! A link: the calling end of one connection.
//!
//! A link connects when it is first used, and again after its connection was lost. Requests are written in the order in
//! which the calls were started; responses are matched by call number.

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

/// Bytes of calls in flight on one link: queued, sent, or waiting for their responses.
const IN_FLIGHT_BYTES_MAX: usize = 32 << 20;
/// Frames queued for the writer.
const QUEUE_FRAMES_MAX: usize = 256;
/// Time limit of one connection attempt, whatever the deadline of the call is.
const CONNECT_TIME: Duration = Duration::from_secs(2);
/// If the other end refuses the handshake (wrong keys, wrong cluster), it usually does so again. So the next attempt
/// comes after a pause, which doubles up to the maximum. Calls fail at once until then.
const REFUSED_PAUSE: Duration = Duration::from_millis(100);
const REFUSED_PAUSE_MAX: Duration = Duration::from_secs(5);

const _: () = assert!(IN_FLIGHT_BYTES_MAX > 2 * (FRAME_HEADER_BYTES_MAX + FRAME_BODY_BYTES_MAX));

/// A link to one address for one purpose. Clones share the connection.
#[derive(Clone)]
pub struct Link {
    state: Arc<LinkState>,
}

struct LinkState {
    own: Identity,
    address: SocketAddr,
    expected: Option<NodeId>,
    purpose: Purpose,
    admission: Option<Arc<dyn AdmissionCheck>>,
    /// The lock is fair, so requests are written in the order in which the calls were started.
    connection: Arc<tokio::sync::Mutex<Option<Connection>>>,
    failures: Mutex<Failures>,
    /// Logs refusals.
    refused: Repeated,
    in_flight: Arc<Semaphore>,
}

type ConnectionGuard = OwnedMutexGuard<Option<Connection>>;

/// Failed connection attempts.
#[derive(Default)]
struct Failures {
    count: u64,
    last: Option<NetError>,
    /// Refused handshakes in a row.
    refusals: u32,
    /// No new attempt before this time.
    retry_at: Option<Instant>,
}

struct Connection {
    queue: mpsc::Sender<Outgoing>,
    writer: Arc<Writer>,
    pending: Arc<PendingCalls>,
    next_call: u64,
}

/// Calls that wait for their responses; after the connection was lost, the reason.
struct PendingCalls {
    calls: Mutex<Result<HashMap<u64, oneshot::Sender<Message>>, String>>,
}

impl Link {
    /// `expected`: the node that must respond at this address (`None`: any node of the cluster).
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
        let (connection, in_flight) = (Default::default(), Arc::new(Semaphore::new(IN_FLIGHT_BYTES_MAX)));
        let (failures, refused) = Default::default();
        let state = LinkState { own, address, expected, purpose, admission, connection, failures, refused, in_flight };
        Link { state: Arc::new(state) }
    }

    pub fn address(&self) -> SocketAddr {
        self.state.address
    }

    /// Send a message and wait for the response until the deadline.
    pub async fn call(&self, message: Message, deadline: Instant) -> Result<Message, NetError> {
        self.start(message, deadline).await?.await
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
        let queued = timeout_at(deadline.into(), self.state.clone().queue(message, bytes));
        let call = queued
            .await
            .map_err(|_| NetError::Connect { address, why: "not connected before the deadline".into() })??;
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

impl LinkState {
    async fn queue(self: Arc<Self>, message: Message, bytes: u32) -> Result<QueuedCall, NetError> {
        let broken = |why: String| NetError::Broken { address: self.address, why };
        let failures_before = self.failures.lock().count;
        let mut connection = self.connection.clone().lock_owned().await;
        self.check_failures(failures_before)?;
        let permit = self.in_flight.clone().acquire_many_owned(bytes).await.map_err(|e| broken(e.to_string()))?;
        if connection.as_ref().is_none_or(|connection| connection.queue.is_closed()) {
            // The attempt has its own task, which holds the lock. Otherwise calls whose deadline is shorter than the
            // time to connect would start it again and again.
            let connecting = self.clone().spawn_connect(connection);
            connection = connecting.await.map_err(|e| broken(e.to_string()))??;
        }
        let Some(live) = &mut *connection else { return Err(broken("no connection".into())) };
        let number = live.next_call;
        live.next_call += 1;
        let response = live.pending.add(number).map_err(broken)?;
        let (pending, admission) = (live.pending.clone(), self.admission.clone());
        let call = QueuedCall { number, response, pending, admission, _permit: permit };
        let frame = Frame { direction: Direction::Request, call: number, message };
        // `call` holds the permit, because it must last until the response arrives.
        let outgoing = Outgoing { frame, permits: Vec::new() };
        let place = live.queue.reserve().await.map_err(|_| broken("closed before the message was sent".into()))?;
        // With other calls in flight, more may follow at once, and the link's task writes them together.
        if self.in_flight.available_permits() + bytes as usize == IN_FLIGHT_BYTES_MAX {
            live.writer.write_now(|| place.send(outgoing));
        } else {
            place.send(outgoing);
        }
        Ok(call)
    }

    /// Calls that waited for the lock during a failed attempt share its error. If each started its own attempt, they
    /// would time out one after the other.
    fn check_failures(&self, count_before: u64) -> Result<(), NetError> {
        let failures = self.failures.lock();
        let must_pause = failures.retry_at.is_some_and(|at| Instant::now() < at);
        match &failures.last {
            Some(why) if failures.count != count_before || must_pause => Err(why.clone()),
            _ => Ok(()),
        }
    }

    fn note_failure(&self, why: &NetError) {
        let mut failures = self.failures.lock();
        failures.count += 1;
        failures.last = Some(why.clone());
        let is_refusal = why.is_failed_handshake();
        let pause = REFUSED_PAUSE.saturating_mul(1 << failures.refusals.min(16)).min(REFUSED_PAUSE_MAX);
        failures.retry_at = is_refusal.then(|| Instant::now() + pause);
        failures.refusals = if is_refusal { failures.refusals + 1 } else { 0 };
        // An operator has to fix this. Nodes have one control link to each peer, so only that one logs it.
        if is_refusal && self.admission.is_some() && self.purpose == Purpose::Control {
            self.refused.warn("", why);
        }
    }

    #[inline(never)]
    fn spawn_connect(self: Arc<Self>, connection: ConnectionGuard) -> JoinHandle<Result<ConnectionGuard, NetError>> {
        tokio::spawn(self.connect_locked(connection))
    }

    async fn connect_locked(self: Arc<Self>, mut connection: ConnectionGuard) -> Result<ConnectionGuard, NetError> {
        *connection = None;
        *connection = Some(self.connect().await.inspect_err(|e| self.note_failure(e))?);
        self.failures.lock().refusals = 0;
        Ok(connection)
    }

    async fn connect(&self) -> Result<Connection, NetError> {
        let address = self.address;
        match tokio::time::timeout(CONNECT_TIME, self.connect_and_shake_hands()).await {
            Ok(Ok((wire, peer))) => Ok(Connection::run(wire, peer)),
            Ok(Err(e)) => Err(connect_error(address, &e)),
            Err(_) => Err(NetError::Connect { address, why: "no response".into() }),
        }
    }

    /// Returns the server too, if this process has keys.
    async fn connect_and_shake_hands(&self) -> std::io::Result<(Wire, Option<PeerCertificate>)> {
        let hello = Hello {
            cluster: self.own.cluster,
            node: self.own.node,
            start: self.own.start,
            purpose: self.purpose,
            expected: self.expected,
        };
        let wire = wire::dial(self.address, self.purpose).await?;
        let (mut wire, peer) = match &self.own.keys {
            Some(keys) => Box::pin(tls::connect(wire, keys)).await.map(|(wire, peer)| (wire, Some(peer)))?,
            None => (wire, None),
        };
        let mut both = tokio::io::join(&mut wire.read, &mut wire.write);
        // If the server does not accept our certificate, the error comes with its first response.
        handshake::connect(&mut both, &hello, self.admission.as_deref()).await.map_err(tls::described)?;
        Ok((wire, peer))
    }
}

fn connect_error(address: SocketAddr, error: &std::io::Error) -> NetError {
    if let Some(&why) = error.get_ref().and_then(|inner| inner.downcast_ref::<DateError>()) {
        return NetError::CertificateDate { address, why };
    }
    match error.kind() {
        // A process responded, but refused the handshake or speaks another protocol. The kernel denies for a firewall.
        ErrorKind::PermissionDenied | ErrorKind::InvalidData | ErrorKind::Unsupported
            if error.raw_os_error().is_none() =>
        {
            NetError::Handshake { address, why: error.to_string() }
        }
        ErrorKind::ConnectionRefused => NetError::Connect { address, why: NOTHING_LISTENS.into() },
        _ => NetError::Connect { address, why: error.to_string() },
    }
}

impl Connection {
    /// Start the task of a new connection. It ends when either direction fails, the link is dropped, or the key of the
    /// other end is no longer accepted.
    fn run(Wire { read, write }: Wire, peer: Option<PeerCertificate>) -> Connection {
        let (queue, frames) = mpsc::channel(QUEUE_FRAMES_MAX);
        let pending = Arc::new(PendingCalls { calls: Mutex::new(Ok(HashMap::new())) });
        let writer = Arc::new(Writer::new(Box::pin(write_requests(write, frames))));
        let (task_pending, task_writer) = (pending.clone(), writer.clone());
        tokio::spawn(async move {
            let why = tokio::select! {
                why = task_writer.drive() => why,
                why = read_responses(read, &task_pending) => why,
                why = tls::no_longer_accepted(peer) => format!("this node is no longer accepted: {why}"),
            };
            task_writer.close();
            task_pending.fail(why);
        });
        Connection { queue, writer, pending, next_call: 1 }
    }
}

async fn write_requests(mut write: impl AsyncWrite + Unpin, mut frames: mpsc::Receiver<Outgoing>) -> String {
    match write_frames(&mut write, &mut frames, WriteDeadline::None).await {
        Ok(()) => "the link was dropped".into(),
        Err(e) => e.to_string(),
    }
}

async fn read_responses(read: impl AsyncRead + Unpin, pending: &PendingCalls) -> String {
    let mut read = BufReader::with_capacity(64 << 10, read);
    loop {
        match frame::read_frame(&mut read).await {
            Ok(frame) if frame.direction == Direction::Response => pending.complete(frame.call, frame.message),
            Ok(_) => return "the server sent a request".into(),
            Err(e) => return e.to_string(),
        }
    }
}

impl PendingCalls {
    fn add(&self, call: u64) -> Result<oneshot::Receiver<Message>, String> {
        let (sender, receiver) = oneshot::channel();
        match &mut *self.calls.lock() {
            Ok(calls) => calls.insert(call, sender),
            Err(why) => return Err(why.clone()),
        };
        Ok(receiver)
    }

    fn complete(&self, call: u64, response: Message) {
        let sender = self.calls.lock().as_mut().ok().and_then(|calls| calls.remove(&call));
        if let Some(sender) = sender {
            // An error means that the call was abandoned.
            let _ = sender.send(response);
        }
    }

    fn remove(&self, call: u64) {
        if let Ok(calls) = &mut *self.calls.lock() {
            calls.remove(&call);
        }
    }

    /// End all calls, because the connection was lost.
    fn fail(&self, why: String) {
        // Their callers are woken after the lock is released.
        let calls = std::mem::replace(&mut *self.calls.lock(), Err(why));
        drop(calls);
    }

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
    _permit: OwnedSemaphorePermit,
}

impl QueuedCall {
    async fn response(mut self, address: SocketAddr, deadline: Instant) -> Result<Message, NetError> {
        let message = match timeout_at(deadline.into(), &mut self.response).await {
            Err(_) => return Err(NetError::Timeout { address }),
            Ok(Err(_)) => return Err(NetError::Broken { address, why: self.pending.failure() }),
            Ok(Ok(message)) => message,
        };
        let why = match message.kind {
            KIND_REFUSED => String::from_utf8_lossy(&message.header).into_owned(),
            KIND_REJECTED => {
                let report = |rejection| handshake::notify(self.admission.as_deref(), rejection);
                handshake::rejected(&message.header, report).to_string()
            }
            _ => return Ok(message),
        };
        Err(NetError::Refused { address, why })
    }
}

impl Drop for QueuedCall {
    fn drop(&mut self) {
        self.pending.remove(self.number);
    }
}
