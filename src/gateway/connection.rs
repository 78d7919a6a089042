//! Serves one connection of the gateway for cs733, a text protocol for files: reads the requests, and answers them in
//! order. Every wait has a deadline.
//!
//! An idle client uses a socket and a task. Buffers are allocated when bytes arrive, and freed after the last response.
//!
//! Large contents are limited by a memory [budget](super::budget) that all connections share. A connection waits for a
//! *permit* from that budget before it receives or sends such a content.
//!
//! A client that stalls must not keep a permit that others need. So the connection is ended if a wait for the socket in
//! a large transfer has lasted some seconds, and the budget is used up. [`Budget::used_up`] detects that.

use super::budget::{Budget, Permit};
use super::clients::IdleTimer;
use super::operations::{self, Download};
use super::parser::{Parsed, Parser, Request};
use super::responses::Response;
use keelfs_base::limits::{CS733_IDLE_SECONDS_MAX, CS733_TRANSFER_SECONDS_MAX};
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
    /// The permit for the content of the request that is arriving. `None`: no large content is arriving, or its permit
    /// has not been granted yet.
    permit: Permit,
    request_clock: RequestClock,
    /// Responses that have not been sent yet.
    out: Vec<u8>,
    /// Tells the listener how long this connection has waited for its client. After a long wait, the listener may end
    /// this connection to make space for a new client.
    idle: IdleTimer,
}

/// Measures how long a request takes to arrive, for the limit [`TRANSFER`].
enum RequestClock {
    /// The clock starts at the next wait within a request.
    Stopped,
    RunningSince(Instant),
}

impl RequestClock {
    /// Start the clock unless it runs, and return when the request must have arrived.
    fn start_or_continue(&mut self) -> Instant {
        let start = match *self {
            RequestClock::Stopped => Instant::now(),
            RequestClock::RunningSince(start) => start,
        };
        *self = RequestClock::RunningSince(start);
        start + TRANSFER
    }
}

/// What a wait for the client has brought.
enum Received {
    Bytes,
    /// The client has finished sending.
    EndOfStream,
}

impl Connection {
    async fn run(&mut self, stop: &CancellationToken) -> io::Result<()> {
        if let Err(why) = self.common.users.check(self.socket.local_addr()?, self.socket.peer_addr()?) {
            Response::AccessDenied.append_to(&mut self.out);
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
                    // The end of the malformed request is unknown, so no further request can be found.
                    Parsed::OutOfSync => {
                        self.respond(Response::Malformed).await?;
                        return Box::pin(self.close()).await;
                    }
                }
                if stop.is_cancelled() {
                    return Box::pin(self.close()).await;
                }
            }

            // All complete requests are executed. Send their responses, and wait for more bytes.
            self.send_buffered().await?;
            match stop.run_until_cancelled(self.receive()).await {
                Some(Ok(Received::Bytes)) => {}
                Some(Ok(Received::EndOfStream)) => return Ok(()),
                Some(Err(error)) => return Err(error),
                // `stop` was cancelled.
                None => return Ok(()),
            }
        }
    }

    /// Wait for bytes of the client, and pass them to the parser.
    async fn receive(&mut self) -> io::Result<Received> {
        self.ensure_permit().await;
        let deadline = self.read_deadline();
        loop {
            self.idle.start();
            tokio::select! {
                ready = timeout_at(deadline, self.socket.readable()) => ready??,
                // The client holds a permit and has sent nothing for some seconds, while others need the memory.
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

    /// If the parser awaits a large content that has no permit yet, wait for one.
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

    /// When the wait for the next bytes must end. Between requests, each wait gets the time [`IDLE`]. Within a request,
    /// all waits share the time [`TRANSFER`], so that a client cannot prolong a request by sending single bytes.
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

    /// Add a response to the buffer. It is sent when the buffer is full, or no further request is waiting.
    async fn respond(&mut self, response: Response) -> io::Result<()> {
        response.append_to(&mut self.out);
        self.send_if_full().await
    }

    /// Send the response to a `read`: a line with the version and the size, and then the content in pieces.
    ///
    /// If the file changes between two pieces, fetching the next piece from the cluster fails. That closes the
    /// connection: the client gets fewer bytes than announced, but never bytes of another version.
    async fn send_contents(&mut self, mut contents: Download) -> io::Result<()> {
        contents.first_line().append_to(&mut self.out);
        while let Some(piece) = contents.reader.chunk().await? {
            if piece.len() < BATCH_BYTES {
                self.out.extend_from_slice(&piece);
                self.send_if_full().await?;
            } else {
                // Send a large piece without copying it to the buffer. What is in the buffer must go first.
                self.send_buffered().await?;
                // A piece of this size counts as large, so `contents` holds a permit. End the connection if the client
                // does not take the piece for some seconds, while others need the memory.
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
            // Unlike `clear`, this frees the buffer, so that an idle connection holds no memory for responses.
            self.out = Vec::new();
        }
        Ok(())
    }

    /// Send the remaining responses and close. Closing a socket with unread bytes resets the connection, and the client
    /// may lose the last responses; so what it still sends is read and dropped for a short time.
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
