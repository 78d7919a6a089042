//! One leader's AppendEntries requests, on their way into openraft, in order.
//!
//! A leader sends the next request before it has the response to the last one. If one request overtook another here,
//! its response would be a conflict at an index that the leader later learns to match. openraft would treat this
//! follower as one that has lost its log. So all requests pass one queue into `Raft::stream_append`, which keeps their
//! order.
//!
//! A conflict or a higher vote ends a session. openraft refuses the later requests of that session, and the leader
//! repeats them. Requests that still wait in the queue begin the next session, and cause the same conflict there.

use crate::base::errors::unless_stopped;
use crate::base::types::Types;
use crate::parts::Parts;
use crate::peers::messages::{self, AppendAnswer};
use crate::storage::machine::Raft;
use futures_util::{StreamExt, stream};
use keelfs_net::Message;
use openraft::raft::AppendEntriesRequest;
use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// The most requests that wait for openraft. A leader has far fewer in flight.
const QUEUED_MAX: usize = 256;
/// The most requests that openraft processes at the same time, as in `Raft::stream_append`.
const PIPELINED_MAX: usize = 64;

struct Queued {
    request: AppendEntriesRequest<Types>,
    reply: oneshot::Sender<Message>,
}

/// The queue of one leader. It ends when it is dropped or the replica stops.
pub struct Lane {
    queue: mpsc::Sender<Queued>,
}

impl Lane {
    pub fn new(raft: Raft, parts: Arc<Parts>) -> Lane {
        let (queue, queued) = mpsc::channel(QUEUED_MAX);
        tokio::spawn(async move { unless_stopped(&parts.stop, run(raft, &parts, queued)).await });
        Lane { queue }
    }

    /// Queue a request now. The future returns its response.
    pub fn submit(&self, request: AppendEntriesRequest<Types>) -> impl Future<Output = Message> + Send + use<> {
        let (reply, answer) = oneshot::channel();
        let queued = self.queue.try_send(Queued { request, reply });
        async move {
            match queued {
                Ok(()) => answer.await.unwrap_or_else(|_| Message::refused("an entry before these was not accepted")),
                Err(e) => Message::refused(e.to_string()),
            }
        }
    }
}

async fn run(raft: Raft, parts: &Parts, mut queue: mpsc::Receiver<Queued>) {
    while let Some(first) = queue.recv().await {
        session(&raft, parts, first, &mut queue).await;
    }
}

fn response(answer: AppendAnswer, parts: &Parts) -> Message {
    let report = matches!(answer, AppendAnswer::Success).then(|| parts.leases.carried_report()).flatten();
    messages::with_report(messages::appended(answer, parts.disks.report()), report)
}

/// Pass requests to openraft and its responses back, until one of them ends the session.
async fn session(raft: &Raft, parts: &Parts, first: Queued, queue: &mut mpsc::Receiver<Queued>) {
    let (feed, mut fed) = mpsc::channel(PIPELINED_MAX);
    let mut answers = pin!(raft.stream_append(stream::poll_fn(move |context| fed.poll_recv(context))));
    let mut replies = VecDeque::new();
    let mut next = Some(first);
    loop {
        if let Some(Queued { request, reply }) = next.take() {
            replies.push_back(reply);
            if feed.send(request).await.is_err() {
                return;
            }
        }
        tokio::select! {
            queued = queue.recv(), if replies.len() < PIPELINED_MAX => match queued {
                Some(queued) => next = Some(queued),
                None => return,
            },
            answer = answers.next(), if !replies.is_empty() => {
                let Some(answer) = answer else { return };
                let goes_on = matches!(answer, Ok(Ok(_)));
                let message = answer.map_or_else(
                    |fatal| Message::refused(fatal.to_string()),
                    |result| response(result.into(), parts),
                );
                // The leader may have disconnected.
                let _ = replies.pop_front().map(|reply: oneshot::Sender<Message>| reply.send(message));
                if !goes_on {
                    return;
                }
            }
        }
    }
}
