//! Lets many linearizable reads share one request for a read index.
//!
//! One such request to the leader is a *round*. Only one round runs at a time, and it serves every read that was
//! waiting when it started.
//!
//! A read must never join a round that is already running: a write may have completed after that round started, and the
//! round's index may be older than the write. (etcd issue 20418 shows the result of breaking this rule.)
//!
//! Cost: under load, a read waits for half a round on average before its own begins.

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use keelfs_fs::LogIndex;
use keelfs_protocol::{TryError, Unavailable};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Semaphore;
use tokio::time::timeout_at;

const WAITING_MAX: usize = 65_536;

type RoundResult = Result<LogIndex, TryError>;

/// Clones share the rounds.
#[derive(Clone)]
pub(crate) struct ReadGate {
    rounds: Arc<Rounds>,
}

struct Rounds {
    start_round: Box<dyn Fn() -> BoxFuture<'static, RoundResult> + Send + Sync>,
    /// The round that has not started yet. `None`: no read waits for one.
    next: Mutex<Option<Shared<BoxFuture<'static, RoundResult>>>>,
    /// Locked during a round.
    running: tokio::sync::Mutex<()>,
    /// Each waiting read holds one permit.
    permits: Semaphore,
}

impl ReadGate {
    /// `start_round` asks the leader for a read index. Its future must end in bounded time, because all later rounds
    /// wait for it.
    pub(crate) fn new(start_round: impl Fn() -> BoxFuture<'static, RoundResult> + Send + Sync + 'static) -> ReadGate {
        let rounds = Rounds {
            start_round: Box::new(start_round),
            next: Mutex::default(),
            running: Default::default(),
            permits: Semaphore::new(WAITING_MAX),
        };
        ReadGate { rounds: Arc::new(rounds) }
    }

    /// Wait for the next round, and return its result.
    pub(crate) async fn pass(&self, deadline: Instant) -> RoundResult {
        let _waiting = self.rounds.permits.try_acquire().map_err(|_| Unavailable::Overloaded)?;
        let round = self.rounds.next.lock().get_or_insert_with(|| self.clone().schedule_round()).clone();
        timeout_at(deadline.into(), round).await.unwrap_or(Err(TryError::NoMajority))
    }

    /// The round is a task of its own, so that it continues for the other reads if the read that has scheduled it is
    /// cancelled.
    fn schedule_round(self) -> Shared<BoxFuture<'static, RoundResult>> {
        let round = tokio::spawn(async move {
            let _one_at_a_time = self.rounds.running.lock().await;
            // From here on, new reads wait for another round.
            *self.rounds.next.lock() = None;
            (self.rounds.start_round)().await
        });
        // The task fails only if it panics, or the runtime stops.
        round.map(|ended| ended.unwrap_or(Err(TryError::Unknown))).boxed().shared()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::sync::{mpsc, oneshot};

    /// A gate whose rounds the test ends.
    fn scripted_gate() -> (ReadGate, mpsc::Receiver<oneshot::Sender<RoundResult>>) {
        let (started, rounds) = mpsc::channel(8);
        let gate = ReadGate::new(move || {
            let started = started.clone();
            async move {
                let (end, ended) = oneshot::channel();
                started.send(end).await.unwrap();
                ended.await.unwrap()
            }
            .boxed()
        });
        (gate, rounds)
    }

    fn later() -> Instant {
        Instant::now() + Duration::from_secs(20)
    }

    fn read(gate: &ReadGate) -> tokio::task::JoinHandle<RoundResult> {
        let gate = gate.clone();
        tokio::spawn(async move { gate.pass(later()).await })
    }

    /// Wait until `count` reads wait for the next round. One more permit is held by the read whose round is running.
    async fn waiting(gate: &ReadGate, count: usize) {
        while WAITING_MAX - gate.rounds.permits.available_permits() != count + 1 {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn a_read_never_joins_a_round_that_runs_and_one_round_serves_all_who_waited() {
        let (gate, mut rounds) = scripted_gate();
        let first = read(&gate);
        let end_first = rounds.recv().await.unwrap();
        let late = [read(&gate), read(&gate), read(&gate)];
        waiting(&gate, late.len()).await;
        end_first.send(Ok(LogIndex(1))).unwrap();
        assert_eq!(first.await.unwrap(), Ok(LogIndex(1)));
        let end_second = rounds.recv().await.unwrap();
        end_second.send(Ok(LogIndex(2))).unwrap();
        for read in late {
            assert_eq!(read.await.unwrap(), Ok(LogIndex(2)));
        }
        assert!(rounds.try_recv().is_err(), "one round was enough for the three");
    }

    #[tokio::test]
    async fn a_failed_round_fails_the_reads_that_waited_for_it() {
        let (gate, mut rounds) = scripted_gate();
        let unlucky = read(&gate);
        let end = rounds.recv().await.unwrap();
        let next = read(&gate);
        waiting(&gate, 1).await;
        end.send(Err(TryError::NoMajority)).unwrap();
        assert_eq!(unlucky.await.unwrap(), Err(TryError::NoMajority));
        rounds.recv().await.unwrap().send(Ok(LogIndex(7))).unwrap();
        assert_eq!(next.await.unwrap(), Ok(LogIndex(7)));
    }

    #[tokio::test]
    async fn a_round_that_panics_fails_only_the_reads_that_waited_for_it() {
        let (gate, mut rounds) = scripted_gate();
        let unlucky = read(&gate);
        drop(rounds.recv().await.unwrap());
        assert_eq!(unlucky.await.unwrap(), Err(TryError::Unknown));
        let next = read(&gate);
        rounds.recv().await.unwrap().send(Ok(LogIndex(3))).unwrap();
        assert_eq!(next.await.unwrap(), Ok(LogIndex(3)));
    }

    #[tokio::test]
    async fn a_cancelled_read_does_not_hold_up_others() {
        let (gate, mut rounds) = scripted_gate();
        let gone = read(&gate);
        let end = rounds.recv().await.unwrap();
        gone.abort();
        assert!(gone.await.is_err());
        end.send(Ok(LogIndex(1))).unwrap();
        let next = read(&gate);
        rounds.recv().await.unwrap().send(Ok(LogIndex(2))).unwrap();
        assert_eq!(next.await.unwrap(), Ok(LogIndex(2)));
    }
}
