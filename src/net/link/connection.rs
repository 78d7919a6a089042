//! An established connection, and the task that writes its requests and reads its responses. The two directions end
//! together.

use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::sync::{Notify, mpsc};
use uuid::Uuid;

use super::arrivals::{Arrivals, LARGE_BYTES};
use super::calls::PendingCalls;
use crate::frame::{self, Direction, Frame, Outgoing, WriteDeadline, write_frames};
use crate::keys::PeerCertificate;
use crate::tls;
use crate::wire::Wire;
use crate::writer::Writer;

const QUEUE_FRAMES_MAX: usize = 256;
const READ_BUFFER_BYTES: usize = 64 << 10;

pub(super) struct Connection {
    /// Closed when the connection is lost.
    pub(super) queue: mpsc::Sender<Outgoing>,
    pub(super) writer: Arc<Writer>,
    pub(super) pending: Arc<PendingCalls>,
    pub(super) next_call: u64,
    /// The cluster that the server has named in the handshake.
    pub(super) cluster: Uuid,
}

impl Connection {
    /// Start the task of a new connection. It ends when either direction fails, the link is dropped or aborted, or the
    /// server's `certificate` is no longer accepted.
    pub(super) fn run(
        Wire { read, write }: Wire,
        certificate: Option<PeerCertificate>,
        cluster: Uuid,
        arrivals: Arc<Arrivals>,
        abort: Arc<Notify>,
    ) -> Connection {
        let (queue, frames) = mpsc::channel(QUEUE_FRAMES_MAX);
        let pending = Arc::new(PendingCalls::new());
        let writer = Arc::new(Writer::new(Box::pin(write_requests(write, frames))));

        let task_pending = pending.clone();
        let task_writer = writer.clone();
        let aborted = abort.notified_owned();
        tokio::spawn(async move {
            let why = tokio::select! {
                why = task_writer.drive() => why,
                why = read_responses(read, &task_pending, &arrivals) => why,
                () = aborted => "the connection was aborted".into(),
                // "This node" in the message is the server.
                why = tls::no_longer_accepted(certificate) => format!("this node is no longer accepted: {why}"),
            };
            // `Connection` shares the writer, so the end of this task would not drop it. The next call sees the closed
            // queue, and connects again.
            task_writer.close();
            task_pending.fail(why);
        });
        Connection { queue, writer, pending, next_call: 1, cluster }
    }
}

/// Returns why the writing has ended.
async fn write_requests(mut write: impl AsyncWrite + Unpin, mut frames: mpsc::Receiver<Outgoing>) -> String {
    match write_frames(&mut write, &mut frames, WriteDeadline::None).await {
        Ok(()) => "the link was dropped".into(),
        Err(e) => e.to_string(),
    }
}

/// Returns why the connection has ended.
async fn read_responses(read: impl AsyncRead + Unpin, pending: &PendingCalls, arrivals: &Arrivals) -> String {
    let mut read = BufReader::with_capacity(READ_BUFFER_BYTES, read);
    loop {
        match read_response(&mut read, pending, arrivals).await {
            Ok(frame) if frame.direction == Direction::Response => pending.complete(frame.call, frame.message),
            Ok(_) => return "the server sent a request".into(),
            Err(e) => return e.to_string(),
        }
    }
}

async fn read_response(
    read: &mut (impl AsyncRead + Unpin),
    pending: &PendingCalls,
    arrivals: &Arrivals,
) -> std::io::Result<Frame> {
    let prelude = frame::expect_prelude(read).await?;
    let is_large = prelude.bytes() >= LARGE_BYTES;
    let call = prelude.call();
    let on_bytes = || {
        if is_large {
            arrivals.record(pending.queued_at(call));
        }
    };
    prelude.read_rest_reporting(read, on_bytes).await
}
