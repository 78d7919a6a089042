//! The leader's AppendEntries requests to one follower: several are in flight at once, and small ones are combined.
//!
//! Whenever openraft's stream of requests is polled, it makes one request of all new entries and the newest commit
//! index (`replication/stream_state.rs`). Each request costs both nodes more than a small entry does, so the stream is
//! polled late:
//!
//! * A new commit index waits for the next entries. That halves the messages of a change. Leaseholders cannot wait, and
//!   get the commit index at once in a separate message ([`leases`](crate::leases)).
//! * While a small request has no response, the next entries are *gathered*: they wait, and then share one request.

use crate::base::types::*;
use crate::storage::tail::weight;
use futures_util::{FutureExt, Stream, StreamExt, TryStreamExt, stream};
use openraft::base::BoxStream;
use openraft::errors::RPCError;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// The most requests in flight. It is just below the 1,024 requests that a connection serves at once.
///
/// The limit is high so that a leaseholder's slow disk does not delay all changes. Its report does not wait for the
/// disk, but its response does. With a low limit, the missing responses would hold back further entries, and with them
/// the reports.
const REQUESTS_MAX: usize = 1000;
/// No further request is sent while so many bytes are in flight. A connection allows 32 MiB.
const BYTES_MAX: usize = 20 << 20;
/// How long a commit index waits for entries that can carry it.
const COMMIT_DELAY: Duration = Duration::from_millis(5);
/// How long entries are gathered at most, so that a distant follower still has several requests in flight.
const GATHER_TIME: Duration = Duration::from_millis(2);
/// Entries are gathered only after a request of at most so many bytes.
const SMALL_BYTES: usize = 64 << 10;

pub type Rpc<T> = Result<T, RPCError<Types>>;
pub type AppendResponse = Rpc<AppendResult>;

#[derive(Default)]
struct InFlight {
    requests: usize,
    bytes: usize,
}

struct LastRequest {
    last_index: u64,
    bytes: usize,
}

pub fn bytes_of(request: &AppendRequest) -> usize {
    request.entries.iter().map(weight).sum()
}

/// The end of a follower's log after this request, as far as the leader knows.
pub fn last_of(request: &AppendRequest) -> Option<LogId> {
    request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
}

/// Delays the polls of openraft's stream of requests.
struct Pacer<S> {
    input: S,
    /// The last index of this node's log.
    appended: watch::Receiver<u64>,
    in_flight: watch::Receiver<InFlight>,
    /// The previous request, if it had entries.
    previous: Option<LastRequest>,
}

impl<S: Stream<Item = AppendRequest> + Unpin> Pacer<S> {
    /// Wait until a request is worth sending, and take it. `None`: the stream has ended.
    async fn next(&mut self) -> Option<AppendRequest> {
        if let Some(LastRequest { last_index, bytes }) = self.previous {
            let _ = timeout(COMMIT_DELAY, self.appended.wait_for(|appended| *appended > last_index)).await;
            if bytes <= SMALL_BYTES {
                let _ = timeout(GATHER_TIME, self.in_flight.wait_for(|in_flight| in_flight.requests == 0)).await;
            }
        }
        self.in_flight.wait_for(|in_flight| in_flight.bytes < BYTES_MAX).await.ok()?;

        let request = self.input.next().await?;
        let last_entry = request.entries.last();
        self.previous =
            last_entry.map(|entry| LastRequest { last_index: entry.log_id.index, bytes: bytes_of(&request) });
        Some(request)
    }
}

/// Send the requests of `input` in order, without waiting for each response. Returns the responses in the same order,
/// up to and including the first one that is no success.
///
/// `appended` is the last index of this node's log. The future `Queuing` resolves when the request is queued on the
/// connection, and `Responding` resolves to the response.
pub fn pipeline<'s, Queuing, Responding>(
    input: impl Stream<Item = AppendRequest> + Send + Unpin + 's,
    appended: watch::Receiver<u64>,
    send: impl Fn(AppendRequest) -> Queuing + Send + 's,
) -> BoxStream<'s, AppendResponse>
where
    Queuing: Future<Output = Rpc<Responding>> + Send + 's,
    Responding: Future<Output = AppendResponse> + Send + 's,
{
    let in_flight = watch::Sender::new(InFlight::default());
    let pacer = Pacer { input, appended, in_flight: in_flight.subscribe(), previous: None };
    let requests = stream::unfold(pacer, async |mut pacer| Some((pacer.next().await?, pacer)));

    // `then` queues the requests one by one, so they are sent in order.
    let started = requests.then({
        let in_flight = in_flight.clone();
        move |request| {
            let bytes = bytes_of(&request);
            in_flight.send_if_modified(|in_flight| {
                in_flight.requests += 1;
                in_flight.bytes += bytes;
                // The pacer need not be woken, because it only waits for these numbers to fall.
                false
            });
            send(request).map(move |queued| (queued, bytes))
        }
    });

    let answers = started.map(async |(queued, bytes)| Ok((queued?.await?, bytes))).buffered(REQUESTS_MAX);
    // A request that fails in the network is not subtracted from `in_flight`, because the stream ends with it.
    until_failure(answers.map_ok(move |(result, bytes)| {
        in_flight.send_modify(|in_flight| {
            in_flight.requests -= 1;
            in_flight.bytes -= bytes;
        });
        result
    }))
}

/// Pass responses on, up to the first one that ends the stream: a failure, a conflict or a higher vote.
fn until_failure<'s>(answers: impl Stream<Item = AppendResponse> + Send + 's) -> BoxStream<'s, AppendResponse> {
    let passed_on = stream::unfold(Some(Box::pin(answers)), async |answers| {
        let mut answers = answers?;
        let answer = answers.next().await?;
        // The outer result is that of the network, and the inner one that of the follower.
        let goes_on = matches!(answer, Ok(Ok(_)));
        Some((answer, goes_on.then_some(answers)))
    });
    Box::pin(passed_on)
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
