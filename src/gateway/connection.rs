//! Serves one connection: reads the requests, and answers them in order. Every wait has a deadline.
//!
//! An idle client uses a socket and a task. Buffers are allocated when bytes arrive, and freed after the last response.

use super::budget::{Budget, Permit};
use super::clients::IdleTimer;
use super::operations::{self, Download};
use super::parser::{Parsed, Parser, Request};
use super::responses::Response;
use keelfs_base::limits::{CS733_IDLE_SECONDS_MAX, CS733_TRANSFER_SECONDS_MAX};
use keelfs_base::telemetry::repeated::Repeated;
use keelfs_client::Client;
use keelfs_net::Users;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

/// How long a client may be silent between two requests.
const IDLE: Duration = Duration::from_secs(CS733_IDLE_SECONDS_MAX);
/// How long a request may take to arrive, or a part of a response to be sent.
const TRANSFER: Duration = Duration::from_secs(CS733_TRANSFER_SECONDS_MAX);
/// How long the client's remaining bytes are read and dropped after the last response.
const LINGER: Duration = Duration::from_secs(2);
/// Responses to pipelined requests are sent when there are this many bytes of them.
const BATCH_BYTES: usize = 64 << 10;

/// Shared by all clients.
#[derive(Clone)]
pub struct Common {
    pub client: Client,
    pub budget: Budget,
    pub users: Users,
    pub warnings: Repeated,
}

/// Serve one client until it disconnects, is too slow, sends a request whose end cannot be found, or `stop` is
/// cancelled.
pub async fn serve(common: Common, socket: TcpStream, idle: IdleTimer, stop: CancellationToken) {
    let _ = socket.set_nodelay(true);
    let mut connection = Connection {
        common,
        socket,
        parser: Parser::default(),
        permit: None,
        request_clock: RequestClock::Stopped,
        out: Vec::new(),
        idle,
    };
    if let Err(error) = connection.run(&stop).await {
        tracing::debug!(%error, "cs733 connection ended");
    }
}

struct Connection {
    common: Common,
    socket: TcpStream,
    parser: Parser,
    /// The permit for the content of the request that is arriving.
    permit: Permit,
    request_clock: RequestClock,
    /// Responses that have not been sent yet.
    out: Vec<u8>,
    idle: IdleTimer,
}

/// Measures how long a request takes to arrive, for the limit [`TRANSFER`].
enum RequestClock {
    /// The clock starts at the next wait within a request.
    Stopped,
    RunningSince(Instant),
}

impl RequestClock {
    /// Returns when the request must have arrived.
    fn start_or_continue(&mut self) -> Instant {
        let start = match *self {
            RequestClock::Stopped => Instant::now(),
            RequestClock::RunningSince(start) => start,
        };
        *self = RequestClock::RunningSince(start);
        start + TRANSFER
    }
}

enum Received {
    Bytes,
    EndOfStream,
}

impl Connection {
    async fn run(&mut self, stop: &CancellationToken) -> io::Result<()> {
        if let Err(why) = self.common.users.check(self.socket.local_addr()?, self.socket.peer_addr()?) {
            // A client that reads no response learns of this only from the log.
            self.common.warnings.warn("user", format_args!("refused a cs733 client: {why}"));
            // The check itself can fail, for example without a free file descriptor.
            let is_denied = why.kind() == io::ErrorKind::PermissionDenied;
            let response = if is_denied { Response::AccessDenied } else { Response::Internal };
            response.append_to(&mut self.out);
            // Boxed for the same reason as below.
            Box::pin(self.close()).await?;
            return Err(why);
        }
        loop {
            while let Some(event) = self.parser.next_event() {
                self.request_clock = RequestClock::Stopped;
                // The content stays in memory until the request has been executed, so keep its permit until then.
                let _permit = self.permit.take();
                match event {
                    // Boxed, so that an idle connection does not hold the memory of this future.
                    Parsed::Request(request) => Box::pin(self.execute(request)).await?,
                    Parsed::Malformed => self.respond(Response::Malformed).await?,
                    Parsed::OutOfSync => {
                        self.respond(Response::Malformed).await?;
                        return Box::pin(self.close()).await;
                    }
                }
                if stop.is_cancelled() {
                    return Box::pin(self.close()).await;
                }
            }

            self.send_buffered().await?;
            match stop.run_until_cancelled(self.receive()).await {
                Some(Ok(Received::Bytes)) => {}
                Some(Ok(Received::EndOfStream)) => return Ok(()),
                Some(Err(error)) => return Err(error),
                None => return Ok(()),
            }
        }
    }

    async fn receive(&mut self) -> io::Result<Received> {
        self.ensure_permit().await;
        let deadline = self.read_deadline();
        loop {
            self.idle.start();
            tokio::select! {
                ready = timeout_at(deadline, self.socket.readable()) => ready??,
                () = self.common.budget.used_up(), if self.permit.is_some() => return Err(too_slow()),
            }
            self.idle.stop();
            match self.socket.try_read_buf(&mut self.parser.space()) {
                Ok(0) => return Ok(Received::EndOfStream),
                Ok(_) => return Ok(Received::Bytes),
                // The socket only seemed readable.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
    }

    async fn ensure_permit(&mut self) {
        if self.permit.is_some() {
            return;
        }
        if let Some(granted) = self.common.budget.take(self.parser.awaited_content_bytes()).await {
            self.permit = Some(granted);
            // The time limit of the request does not include the wait for the permit.
            self.request_clock = RequestClock::Stopped;
        }
    }

    /// Within a request, all waits share the time [`TRANSFER`], so that a client cannot prolong a request by sending
    /// single bytes.
    fn read_deadline(&mut self) -> Instant {
        if self.parser.is_within_request() { self.request_clock.start_or_continue() } else { Instant::now() + IDLE }
    }

    async fn execute(&mut self, request: Request) -> io::Result<()> {
        let response = match request {
            Request::Read { name } => match operations::open(&self.common.client, &self.common.budget, &name).await {
                Ok(contents) => return self.send_contents(contents).await,
                Err(error) => error.into(),
            },
            Request::Write { name, expiry_ns, content } => {
                operations::write(&self.common.client, name, None, expiry_ns, content).await
            }
            Request::Cas { name, version, expiry_ns, content } => {
                operations::write(&self.common.client, name, Some(version), expiry_ns, content).await
            }
            Request::Delete { name } => operations::delete(&self.common.client, name).await,
        };
        self.respond(response).await
    }

    async fn respond(&mut self, response: Response) -> io::Result<()> {
        response.append_to(&mut self.out);
        self.send_if_full().await
    }

    /// If the file changes between two pieces, the connection is closed: the client gets fewer bytes than announced,
    /// but never bytes of another version.
    async fn send_contents(&mut self, mut contents: Download) -> io::Result<()> {
        contents.first_line().append_to(&mut self.out);
        while let Some(piece) = contents.reader.chunk().await? {
            if piece.len() < BATCH_BYTES {
                self.out.extend_from_slice(&piece);
                self.send_if_full().await?;
            } else {
                // Send a large piece without copying it to the buffer.
                self.send_buffered().await?;
                // A piece of this size counts as large, so `contents` holds a permit.
                tokio::select! {
                    sent = timeout(TRANSFER, self.socket.write_all(&piece)) => sent??,
                    () = self.common.budget.used_up() => return Err(too_slow()),
                }
            }
        }
        self.out.extend_from_slice(b"\r\n");
        self.send_if_full().await
    }

    async fn send_if_full(&mut self) -> io::Result<()> {
        if self.out.len() >= BATCH_BYTES { self.send_buffered().await } else { Ok(()) }
    }

    async fn send_buffered(&mut self) -> io::Result<()> {
        if !self.out.is_empty() {
            timeout(TRANSFER, self.socket.write_all(&self.out)).await??;
            // Unlike `clear`, this frees the buffer.
            self.out = Vec::new();
        }
        Ok(())
    }

    /// Closing a socket with unread bytes resets the connection, and the client may lose the last responses. So what it
    /// still sends is read and dropped for a short time.
    async fn close(&mut self) -> io::Result<()> {
        self.send_buffered().await?;
        self.socket.shutdown().await?;
        let mut sink = [0; 4096];
        let drain = async { while self.socket.read(&mut sink).await.is_ok_and(|length| length > 0) {} };
        let _ = timeout(LINGER, drain).await;
        Ok(())
    }
}

fn too_slow() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the client is too slow, and others wait for the memory that it uses")
}
