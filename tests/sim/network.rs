//! The simulated network: connections with latency, loss, limits of size and rate, one-way partitions, stalls and resets.
//!
//! It behaves like TCP. Bytes arrive in order; lost ones arrive late; if they cannot arrive, the connection stalls, and
//! breaks after the time for which the kernel would retransmit. Different connections do not keep an order between
//! them. Nothing arrives in the tick in which it was sent, so the order in which machines run has no effect.

use crate::os::{self, Rng};
use crate::trace::Trace;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, poll_fn};
use keelfs_net::{Dialer, Listener, Unsent, Wire};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The shortest latency: one tick of the simulation.
pub const TICK_MS: u64 = 2;
/// Like the `TCP_USER_TIMEOUT` that keelfs sets.
const UNACKNOWLEDGED_MS: u64 = 8_000;
/// How much one direction of a connection holds before its writer has to wait.
const IN_FLIGHT_MAX: usize = 256 << 10;
const RETRY_MS: u64 = 20;
/// The most bytes in a small packet, and in the piece that a connection sends in its turn on a slow link.
const PACKET_BYTES: usize = 1400;

/// A machine: first the founding nodes, from 1 on, then the client machines, then those for new nodes.
pub type Host = u64;

pub fn address(host: Host) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, host as u8], 7700))
}

fn host_of(address: SocketAddr) -> Host {
    match address {
        SocketAddr::V4(v4) => v4.ip().octets()[3].into(),
        SocketAddr::V6(_) => 0,
    }
}

#[derive(Clone)]
pub struct Network {
    inner: Arc<Mutex<Inner>>,
}

struct Inner {
    rng: Rng,
    trace: Trace,
    current: Host,
    hosts: BTreeMap<Host, HostState>,
    pipes: BTreeMap<u64, Pipe>,
    dials: BTreeMap<u64, Dial>,
    next_id: u64,
    due: BinaryHeap<Reverse<(u64, u64, Event)>>,
    /// Impairments from the first host to the second, each with the fault that caused it.
    impairments: BTreeMap<(Host, Host), Vec<(u64, Impairment)>>,
    /// Faults that have delayed or dropped something.
    effective: BTreeSet<u64>,
    /// Until which microsecond each slow link is busy.
    busy_until_us: BTreeMap<(Host, Host), u64>,
}

/// An impairment of the way from one host to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impairment {
    /// Nothing arrives.
    Cut,
    /// Percent of the packets that are lost and sent again.
    Loss(u64),
    /// The largest additional latency, in milliseconds.
    Delay(u64),
    /// A constant additional latency, in milliseconds.
    Distance(u64),
    /// A write of more than [`PACKET_BYTES`] never arrives, and blocks its connection.
    SmallPackets,
    /// So many bytes arrive each second. The connections take turns.
    Rate(u64),
}

#[derive(Default)]
struct HostState {
    powered: bool,
    /// Counts power failures. The machine does not know connections from before the last one.
    boot: u64,
    listening: bool,
    arrived: VecDeque<(Wire, SocketAddr)>,
    acceptor: Option<Waker>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Deliver(u64),
    Arrive(u64),
    Answer(u64, bool),
}

struct Dial {
    from: Host,
    to: Host,
    unsent: Unsent,
    waker: Option<Waker>,
    answer: Option<io::Result<Wire>>,
}

/// One direction of a connection.
struct Pipe {
    from: Host,
    to: Host,
    /// The `boot` counters of both machines when the connection was made.
    boots: (u64, u64),
    other: u64,
    /// An empty vector marks the end of the stream.
    sent: VecDeque<(u64, Vec<u8>)>,
    ready: VecDeque<u8>,
    in_flight: usize,
    last_due: u64,
    stuck_since: Option<u64>,
    /// When the first packet will have crossed a slow link.
    crossed_at: Option<u64>,
    ended: bool,
    reader_gone: bool,
    writer_broken: bool,
    reader_broken: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Network {
    pub fn new(seed: u64, trace: Trace) -> Network {
        let inner = Inner {
            rng: Rng::new(seed, 1),
            trace,
            current: 0,
            hosts: BTreeMap::new(),
            pipes: BTreeMap::new(),
            dials: BTreeMap::new(),
            next_id: 1,
            due: BinaryHeap::new(),
            impairments: BTreeMap::new(),
            effective: BTreeSet::new(),
            busy_until_us: BTreeMap::new(),
        };
        Network { inner: Arc::new(Mutex::new(inner)) }
    }

    /// Select the host whose code runs now.
    pub fn enter(&self, host: Host) {
        self.inner.lock().current = host;
    }

    pub fn power_on(&self, host: Host) {
        let mut inner = self.inner.lock();
        let state = inner.hosts.entry(host).or_default();
        state.powered = true;
    }

    /// The machine disappears without closing its connections.
    pub fn power_off(&self, host: Host) {
        let mut inner = self.inner.lock();
        let state = inner.hosts.entry(host).or_default();
        state.powered = false;
        state.boot += 1;
        drop(inner);
        self.process_ended(host);
    }

    /// The process has ended, so nothing listens any more.
    pub fn process_ended(&self, host: Host) {
        let mut inner = self.inner.lock();
        let state = inner.hosts.entry(host).or_default();
        state.listening = false;
        state.acceptor = None;
        let arrived = std::mem::take(&mut state.arrived);
        drop(inner);
        // Not under the lock, because dropping a connection takes it.
        drop(arrived);
    }

    pub fn listen(&self, host: Host) -> Listening {
        self.inner.lock().hosts.entry(host).or_default().listening = true;
        Listening { network: self.clone(), host }
    }

    /// Add an impairment, until `repair` is called for this fault. Several impairments add up.
    pub fn impair(&self, fault: u64, from: Host, to: Host, impairment: Impairment) {
        self.inner.lock().impairments.entry((from, to)).or_default().push((fault, impairment));
    }

    /// Whether the link between these hosts has no impairment, in either direction.
    pub fn is_sound(&self, one: Host, other: Host) -> bool {
        let inner = self.inner.lock();
        inner.impairments(one, other).chain(inner.impairments(other, one)).next().is_none()
    }

    /// Remove the impairments that this fault caused.
    pub fn repair(&self, fault: u64) {
        let mut inner = self.inner.lock();
        inner.impairments.values_mut().for_each(|impairments| impairments.retain(|(by, _)| *by != fault));
    }

    pub fn heal(&self) {
        self.inner.lock().impairments.clear();
    }

    /// Whether this fault has delayed or dropped something.
    pub fn had_effect(&self, fault: u64) -> bool {
        self.inner.lock().effective.contains(&fault)
    }

    /// Execute all events that are due.
    pub fn deliver(&self) {
        let mut wakers = Vec::new();
        let mut inner = self.inner.lock();
        let now = os::now_ms();
        while inner.due.peek().is_some_and(|Reverse((at, _, _))| *at <= now) {
            let Some(Reverse((_, _, event))) = inner.due.pop() else { break };
            match event {
                Event::Deliver(pipe) => inner.deliver(pipe, now, &mut wakers),
                Event::Arrive(dial) => inner.arrive(dial, self, &mut wakers),
                Event::Answer(dial, accepted) => inner.answer(dial, accepted, &mut wakers),
            }
        }
        drop(inner);
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl Inner {
    fn id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    fn schedule(&mut self, at: u64, event: Event) {
        let order = self.id();
        self.due.push(Reverse((at, order, event)));
    }

    fn latency(&mut self, from: Host, to: Host) -> u64 {
        let base = 1 + (os::splitmix(from.min(to) * 31 + from.max(to)) % 4);
        let mut latency = TICK_MS + base + self.rng.below(4);
        for (fault, impairment) in self.impairments.get(&(from, to)).into_iter().flatten() {
            let more = match impairment {
                Impairment::Cut | Impairment::SmallPackets | Impairment::Rate(_) => 0,
                Impairment::Distance(ms) => *ms,
                Impairment::Loss(percent) if self.rng.chance(*percent) => self.rng.between(200, 1500),
                Impairment::Loss(_) => 0,
                Impairment::Delay(ms) => self.rng.below(ms + 1),
            };
            latency += more;
            if more > 0 {
                self.effective.insert(*fault);
            }
        }
        latency
    }

    fn boot(&self, host: Host) -> u64 {
        self.hosts.get(&host).map_or(0, |state| state.boot)
    }

    fn reachable(&mut self, from: Host, to: Host) -> bool {
        let impairments = self.impairments.get(&(from, to)).into_iter().flatten();
        let by: Vec<u64> =
            impairments.filter(|(_, impairment)| *impairment == Impairment::Cut).map(|(fault, _)| *fault).collect();
        self.effective.extend(&by);
        by.is_empty() && self.hosts.get(&to).is_some_and(|state| state.powered)
    }

    fn impairments(&self, from: Host, to: Host) -> impl Iterator<Item = Impairment> {
        self.impairments.get(&(from, to)).into_iter().flatten().map(|(_, impairment)| *impairment)
    }

    /// The largest write that arrives.
    fn bytes_max(&self, from: Host, to: Host) -> usize {
        let is_limited = self.impairments(from, to).any(|impairment| impairment == Impairment::SmallPackets);
        if is_limited { PACKET_BYTES } else { usize::MAX }
    }

    fn rate(&self, from: Host, to: Host) -> Option<u64> {
        let rates = self.impairments(from, to).filter_map(|impairment| match impairment {
            Impairment::Rate(rate) => Some(rate),
            _ => None,
        });
        rates.min()
    }

    fn send(&mut self, id: u64, bytes: Vec<u8>) {
        let Some(pipe) = self.pipes.get(&id) else { return };
        // A machine without power sends nothing, not even the end of the stream.
        if self.boot(pipe.from) != pipe.boots.0 {
            return;
        }
        let (from, to, last_due) = (pipe.from, pipe.to, pipe.last_due);
        let at = last_due.max(os::now_ms() + self.latency(from, to));
        if let Some(pipe) = self.pipes.get_mut(&id) {
            pipe.last_due = at;
            pipe.in_flight += bytes.len();
            pipe.sent.push_back((at, bytes));
        }
        self.schedule(at, Event::Deliver(id));
    }

    /// Only a slow link has unsent bytes. On other links, all are on their way already.
    fn drop_unsent(&mut self, id: u64) {
        let Some(pipe) = self.pipes.get(&id) else { return };
        let is_slow = self.rate(pipe.from, pipe.to).is_some();
        if let Some(pipe) = self.pipes.get_mut(&id).filter(|_| is_slow) {
            pipe.sent.clear();
            pipe.crossed_at = None;
        }
    }

    fn deliver(&mut self, id: u64, now: u64, wakers: &mut Vec<Waker>) {
        let Some(pipe) = self.pipes.get(&id) else { return };
        let (from, to, boots, stuck_since) = (pipe.from, pipe.to, pipe.boots, pipe.stuck_since);
        if pipe.sent.is_empty() {
            return;
        }
        let vanished = self.boot(from) != boots.0;
        let unknown = self.boot(to) != boots.1 || pipe.reader_gone;
        let bytes_max = self.bytes_max(from, to);
        let is_too_large = pipe.sent.front().is_some_and(|(_, bytes)| bytes.len() > bytes_max);
        if !self.reachable(from, to) || is_too_large {
            if vanished {
                return;
            }
            if now - stuck_since.unwrap_or(now) > UNACKNOWLEDGED_MS {
                self.break_at(id, from, wakers);
                return;
            }
            if let Some(pipe) = self.pipes.get_mut(&id) {
                pipe.stuck_since.get_or_insert(now);
            }
            return self.schedule(now + RETRY_MS, Event::Deliver(id));
        }
        if unknown {
            return self.break_at(id, from, wakers);
        }
        let rate = self.rate(from, to);
        while let Some(bytes) = self.take_arrived(id, now, bytes_max, rate) {
            self.trace.note("net", &[from, to, bytes.len() as u64, crc32c::crc32c(&bytes).into()]);
            let Some(pipe) = self.pipes.get_mut(&id) else { return };
            pipe.ended |= bytes.is_empty();
            pipe.ready.extend(bytes);
            wakers.extend(pipe.reader.take());
        }
    }

    /// The next bytes that arrive now. If a write is due but held up, its next delivery is scheduled.
    fn take_arrived(&mut self, id: u64, now: u64, bytes_max: usize, rate: Option<u64>) -> Option<Vec<u8>> {
        let pipe = self.pipes.get_mut(&id)?;
        pipe.stuck_since = None;
        let (_, bytes) = pipe.sent.front_mut().filter(|(at, _)| *at <= now)?;
        if bytes.len() > bytes_max {
            self.schedule(now + RETRY_MS, Event::Deliver(id));
            return None;
        }
        let Some(rate) = rate else { return pipe.sent.pop_front().map(|(_, bytes)| bytes) };
        let packet_bytes = bytes.len().min(PACKET_BYTES);
        let Some(crossed_at) = pipe.crossed_at else {
            // The link may have become free between two ticks.
            let busy_until_us = self.busy_until_us.entry((pipe.from, pipe.to)).or_default();
            let start_us = (*busy_until_us).max(now.saturating_sub(TICK_MS) * 1000);
            *busy_until_us = start_us + packet_bytes as u64 * 1_000_000 / rate;
            let crossed_at = *busy_until_us / 1000;
            pipe.crossed_at = Some(crossed_at);
            self.schedule(crossed_at, Event::Deliver(id));
            return None;
        };
        if now < crossed_at {
            return None;
        }
        pipe.crossed_at = None;
        if packet_bytes < bytes.len() {
            return Some(bytes.drain(..packet_bytes).collect());
        }
        pipe.sent.pop_front().map(|(_, bytes)| bytes)
    }

    /// This host learns that the connection is broken: its writer, and the reader of the other direction.
    fn break_at(&mut self, out: u64, host: Host, wakers: &mut Vec<Waker>) {
        let Some(pipe) = self.pipes.get_mut(&out) else { return };
        let other = pipe.other;
        pipe.writer_broken = true;
        pipe.sent.clear();
        wakers.extend(pipe.writer.take());
        if let Some(pipe) = self.pipes.get_mut(&other).filter(|pipe| pipe.to == host) {
            pipe.reader_broken = true;
            wakers.extend(pipe.reader.take());
        }
    }

    fn arrive(&mut self, id: u64, network: &Network, wakers: &mut Vec<Waker>) {
        let Some(dial) = self.dials.get(&id) else { return };
        let (from, to, unsent) = (dial.from, dial.to, dial.unsent);
        // If it is unreachable there is no response, and the dialling side times out.
        if !self.reachable(from, to) || !self.reachable(to, from) {
            return;
        }
        let accepted = self.hosts.get(&to).is_some_and(|state| state.listening);
        if accepted {
            let boots = (self.boot(from), self.boot(to));
            let (there, back) = (self.id(), self.id());
            self.pipes.insert(there, Pipe::new(from, to, boots, back));
            self.pipes.insert(back, Pipe::new(to, from, (boots.1, boots.0), there));
            let called = network.wire(there, back, Unsent::Delivered);
            let caller = network.wire(back, there, unsent);
            if let Some(state) = self.hosts.get_mut(&to) {
                state.arrived.push_back((called, address(from)));
                wakers.extend(state.acceptor.take());
            }
            if let Some(dial) = self.dials.get_mut(&id) {
                dial.answer = Some(Ok(caller));
            }
        }
        let at = os::now_ms() + self.latency(to, from);
        self.schedule(at, Event::Answer(id, accepted));
    }

    fn answer(&mut self, id: u64, accepted: bool, wakers: &mut Vec<Waker>) {
        let Some(dial) = self.dials.get_mut(&id) else { return };
        if !accepted {
            dial.answer = Some(Err(io::ErrorKind::ConnectionRefused.into()));
        }
        wakers.extend(dial.waker.take());
        dial.waker = None;
        dial.to = 0;
    }
}

impl Pipe {
    fn new(from: Host, to: Host, boots: (u64, u64), other: u64) -> Pipe {
        Pipe {
            from,
            to,
            boots,
            other,
            sent: VecDeque::new(),
            ready: VecDeque::new(),
            in_flight: 0,
            last_due: 0,
            stuck_since: None,
            crossed_at: None,
            ended: false,
            reader_gone: false,
            writer_broken: false,
            reader_broken: false,
            reader: None,
            writer: None,
        }
    }
}

impl Network {
    /// One end of a connection. It reads one pipe and writes the other.
    fn wire(&self, read: u64, write: u64, unsent: Unsent) -> Wire {
        Wire {
            read: Box::new(ReadEnd { network: self.clone(), pipe: read }),
            write: Box::new(WriteEnd { network: self.clone(), pipe: write, unsent }),
        }
    }
}

impl Dialer for Network {
    fn dial(&self, to: SocketAddr, unsent: Unsent) -> BoxFuture<'static, io::Result<Wire>> {
        let network = self.clone();
        let id = {
            let mut inner = self.inner.lock();
            let (id, from, to) = (inner.id(), inner.current, host_of(to));
            inner.dials.insert(id, Dial { from, to, unsent, waker: None, answer: None });
            let at = os::now_ms() + inner.latency(from, to);
            inner.schedule(at, Event::Arrive(id));
            id
        };
        let dialling = Dialling { network, id };
        poll_fn(move |context| dialling.poll(context)).boxed()
    }
}

/// Dropping it removes the dial.
struct Dialling {
    network: Network,
    id: u64,
}

impl Dialling {
    fn poll(&self, context: &mut Context<'_>) -> Poll<io::Result<Wire>> {
        let mut inner = self.network.inner.lock();
        let Some(dial) = inner.dials.get_mut(&self.id) else {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        };
        // `to` is 0 once the response has arrived.
        match dial.answer.take_if(|_| dial.to == 0) {
            Some(answer) => Poll::Ready(answer),
            None => {
                dial.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for Dialling {
    fn drop(&mut self) {
        let dial = self.network.inner.lock().dials.remove(&self.id);
        drop(dial);
    }
}

pub struct Listening {
    network: Network,
    host: Host,
}

impl Listener for Listening {
    fn accept(&self) -> impl Future<Output = io::Result<(Wire, SocketAddr)>> + Send {
        poll_fn(|context| {
            let mut inner = self.network.inner.lock();
            let state = inner.hosts.entry(self.host).or_default();
            match state.arrived.pop_front() {
                Some(arrived) => Poll::Ready(Ok(arrived)),
                None => {
                    state.acceptor = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        })
    }
}

struct ReadEnd {
    network: Network,
    pipe: u64,
}

impl AsyncRead for ReadEnd {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.network.inner.lock();
        let Some(pipe) = inner.pipes.get_mut(&self.pipe) else { return Poll::Ready(Ok(())) };
        if !pipe.ready.is_empty() {
            let count = pipe.ready.len().min(buffer.remaining());
            buffer.put_slice(&pipe.ready.make_contiguous()[..count]);
            pipe.ready.drain(..count);
            pipe.in_flight -= count;
            let writer = pipe.writer.take();
            drop(inner);
            writer.into_iter().for_each(Waker::wake);
            return Poll::Ready(Ok(()));
        }
        match (pipe.reader_broken, pipe.ended) {
            (true, _) => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            (_, true) => Poll::Ready(Ok(())),
            _ => {
                pipe.reader = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for ReadEnd {
    fn drop(&mut self) {
        let mut inner = self.network.inner.lock();
        let mut wakers = Vec::new();
        if let Some(pipe) = inner.pipes.get_mut(&self.pipe) {
            pipe.reader_gone = true;
            pipe.reader = None;
            pipe.ready.clear();
            wakers.extend(pipe.writer.take());
        }
        drop(inner);
        drop(wakers);
    }
}

struct WriteEnd {
    network: Network,
    pipe: u64,
    unsent: Unsent,
}

impl AsyncWrite for WriteEnd {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut inner = self.network.inner.lock();
        let Some(pipe) = inner.pipes.get_mut(&self.pipe) else { return Poll::Ready(Ok(bytes.len())) };
        if pipe.writer_broken {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if pipe.in_flight >= IN_FLIGHT_MAX {
            pipe.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        if !bytes.is_empty() {
            inner.send(self.pipe, bytes.to_vec());
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.network.inner.lock().send(self.pipe, Vec::new());
        Poll::Ready(Ok(()))
    }
}

impl Drop for WriteEnd {
    fn drop(&mut self) {
        let mut inner = self.network.inner.lock();
        if self.unsent == Unsent::Dropped {
            inner.drop_unsent(self.pipe);
        }
        inner.send(self.pipe, Vec::new());
    }
}
