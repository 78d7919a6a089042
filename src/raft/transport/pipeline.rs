//! The AppendEntries requests to one follower: several are in flight, and none is sent that a later one can replace.
//!
//! openraft makes a request whenever it is asked for one and has new entries or a new commit index
//! (`replication/stream_state.rs`). Each request costs both nodes more than a small entry does, so it is asked late:
//!
//! * A commit index waits for the next entries. That halves the messages of a change. Nodes with readers are told at
//!   once ([`leases`](crate::leases)).
//! * While a small request has no response, the next entries are gathered.

use crate::base::types::*;
use crate::storage::tail::weight;
use futures_util::{FutureExt, Stream, StreamExt, TryStreamExt, stream};
use openraft::base::BoxStream;
use openraft::errors::RPCError;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// Requests go on while the follower's disk syncs: no change is visible before each node with readers has heard of it.
/// A connection serves 1,024 requests at once, and has at most 32 MiB in flight.
const REQUESTS_MAX: usize = 1000;
const BYTES_MAX: usize = 20 << 20;
/// How long a commit index waits for entries that can carry it.
const COMMIT_DELAY: Duration = Duration::from_millis(5);
/// How long entries are gathered at most, so that a distant follower still has several requests in flight.
const GATHER_TIME: Duration = Duration::from_millis(2);
/// After a larger request, the next one follows at once.
const SMALL_BYTES: usize = 64 << 10;

pub type Rpc<T> = Result<T, RPCError<Types>>;
/// The result of one request.
pub type AppendResponse = Rpc<AppendResult>;

/// The requests in flight.
#[derive(Default)]
struct InFlight {
    requests: usize,
    bytes: usize,
}

pub fn bytes_of(request: &AppendRequest) -> usize {
    request.entries.iter().map(weight).sum()
}

/// The end of a follower's log after this request, as far as the leader knows.
pub fn last_of(request: &AppendRequest) -> Option<LogId> {
    request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
}

/// Take each request when it is worth sending.
fn paced(
    input: impl Stream<Item = AppendRequest> + Send + Unpin,
    appended: watch::Receiver<u64>,
    in_flight: watch::Receiver<InFlight>,
) -> impl Stream<Item = AppendRequest> + Send {
    stream::unfold((input, appended, in_flight, None), async |(mut input, mut appended, mut in_flight, sent)| {
        if let Some((last, bytes)) = sent {
            let _ = timeout(COMMIT_DELAY, appended.wait_for(|appended| *appended > last)).await;
            if bytes <= SMALL_BYTES {
                let _ = timeout(GATHER_TIME, in_flight.wait_for(|all| all.requests == 0)).await;
            }
        }
        in_flight.wait_for(|all| all.bytes < BYTES_MAX).await.ok()?;
        let request = input.next().await?;
        let sent = request.entries.last().map(|entry| (entry.log_id.index, bytes_of(&request)));
        Some((request, (input, appended, in_flight, sent)))
    })
}

/// Send requests in order, wait for several responses at once, and pass them on in order, up to the first one that ends
/// the stream. `appended`: the last index of this node's log.
pub fn pipeline<'s, Sent, Answer>(
    input: impl Stream<Item = AppendRequest> + Send + Unpin + 's,
    appended: watch::Receiver<u64>,
    send: impl Fn(AppendRequest) -> Sent + Send + 's,
) -> BoxStream<'s, AppendResponse>
where
    Sent: Future<Output = Rpc<Answer>> + Send + 's,
    Answer: Future<Output = AppendResponse> + Send + 's,
{
    let in_flight = watch::Sender::new(InFlight::default());
    let sent = in_flight.clone();
    // `then` starts them one by one, so they are sent in order.
    let started = paced(input, appended, in_flight.subscribe()).then(move |request| {
        let bytes = bytes_of(&request);
        sent.send_if_modified(|all| {
            *all = InFlight { requests: all.requests + 1, bytes: all.bytes + bytes };
            // Nobody waits for more requests.
            false
        });
        send(request).map(move |started| (started, bytes))
    });
    let answers = started.map(async |(started, bytes)| Ok((started?.await?, bytes))).buffered(REQUESTS_MAX);
    until_failure(answers.map_ok(move |(result, bytes)| {
        in_flight.send_modify(|all| *all = InFlight { requests: all.requests - 1, bytes: all.bytes - bytes });
        result
    }))
}

/// Pass responses on, up to the first one that ends the stream: a failure, a conflict or a higher vote.
fn until_failure<'s>(answers: impl Stream<Item = AppendResponse> + Send + 's) -> BoxStream<'s, AppendResponse> {
    let ended = stream::unfold(Some(Box::pin(answers)), async |answers| {
        let mut answers = answers?;
        let answer = answers.next().await?;
        let goes_on = matches!(answer, Ok(Ok(_)));
        Some((answer, goes_on.then_some(answers)))
    });
    Box::pin(ended)
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_log::EntryId;
    use openraft::entry::RaftEntry;
    use tokio::sync::{mpsc, oneshot};

    fn at(index: u64) -> Option<LogId> {
        Some(log_id(EntryId { term: 1, node: 1, index }))
    }

    fn request(previous: u64, last: u64) -> AppendRequest {
        let entries = (previous + 1..=last).filter_map(at).map(Entry::new_blank);
        AppendRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: at(previous),
            entries: entries.collect(),
            leader_commit: None,
        }
    }

    type Sent = mpsc::UnboundedReceiver<(oneshot::Sender<AppendResponse>, Option<LogId>)>;

    fn start(
        requests: Vec<AppendRequest>,
        appended: &watch::Sender<u64>,
    ) -> (BoxStream<'static, AppendResponse>, Sent) {
        let (send, sent) = mpsc::unbounded_channel();
        let answers = pipeline(stream::iter(requests), appended.subscribe(), move |request| {
            let (answer, answered) = oneshot::channel();
            send.send((answer, last_of(&request))).unwrap();
            async { Ok(async { answered.await.unwrap() }) }
        });
        (answers, sent)
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_follower_gets_many_small_requests_or_few_large_ones() {
        let large = request(0, ((4_usize << 20).div_ceil(bytes_of(&request(0, 1)))) as u64);
        for (request, count) in [(request(0, 1), 1000), (large, 5)] {
            let (mut answers, sent) = start(vec![request; count + 1], &watch::Sender::new(0));
            assert!(timeout(Duration::from_secs(60), answers.next()).await.is_err());
            assert_eq!(sent.len(), count);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_for_new_entries_and_for_the_last_response_but_not_for_long() {
        let appended = watch::Sender::new(5);
        let (mut answers, mut sent) =
            start(vec![request(4, 5), request(5, 6), request(6, 7), request(7, 7)], &appended);
        let mut run = async |time| while timeout(time, answers.next()).await.is_ok() {};
        let moment = GATHER_TIME / 4;
        run(moment).await;
        appended.send_replace(6);
        run(moment).await;
        let (first, _) = sent.try_recv().unwrap();
        assert!(sent.is_empty(), "the first one has no response");
        first.send(Ok(Ok(at(5)))).unwrap();
        run(Duration::ZERO).await;
        let (second, _) = sent.try_recv().unwrap();
        appended.send_replace(7);
        run(GATHER_TIME + moment).await;
        let (third, _) = sent.try_recv().expect("a slow follower gets more");
        second.send(Ok(Ok(at(6)))).unwrap();
        third.send(Ok(Ok(at(7)))).unwrap();
        run(moment).await;
        assert!(sent.is_empty(), "a commit index alone");
        run(COMMIT_DELAY).await;
        assert_eq!(sent.len(), 1);
    }
}
