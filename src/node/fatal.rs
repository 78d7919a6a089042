//! The errors that end a running node: a failed disk, a failed Raft, the end of a task that the node needs.
//!
//! After a failed write nothing more may be acknowledged, so a separate thread ends the process within a second, even
//! if another part of the process hangs.
//!
//! The removal of the node from its cluster is reported here too, with the code [`Exit::Done`]. It is the only reason
//! after which the node stops in an orderly way, without [`exit_soon`].

use super::diverged;
use super::exit::{Exit, ExitError};
use futures_util::FutureExt;
use keelfs_log::Log;
use keelfs_raft::{Replica, ReplicaFailure};
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How long a failed node may take to log the reason and to clean up.
const EXIT_DELAY: Duration = Duration::from_millis(800);

/// A failed log also stops Raft. The log reports its reason at most this much later than Raft.
const LOG_REASON_DELAY: Duration = Duration::from_millis(50);

/// The reason why this node must end, once there is one.
#[derive(Clone)]
pub(super) struct Fatal {
    reason: watch::Sender<Option<ExitError>>,
}

impl Fatal {
    pub(super) fn new() -> Fatal {
        Fatal { reason: watch::Sender::new(None) }
    }

    pub(super) fn watch_log(&self, log: &Log) {
        let fatal = self.clone();
        log.on_failure(Box::new(move |error| fatal.report(ExitError::from(&*error))));
    }

    /// Report the end of Raft. If the state has diverged, also mark the data directory `data`.
    pub(super) fn watch_replica(&self, replica: Replica, data: PathBuf) {
        let fatal = self.clone();
        tokio::spawn(async move {
            let failure = replica.failed().await;
            // If the log has failed too, its reason is the cause: let it report first.
            tokio::time::sleep(LOG_REASON_DELAY).await;
            fatal.report(match failure {
                ReplicaFailure::Storage(error) => ExitError::from(&*error),
                ReplicaFailure::Diverged(why) => {
                    keelfs_raft::compute(|| diverged::mark(&data, &why));
                    ExitError::new(Exit::Damaged, diverged::message(&data, &why))
                }
                ReplicaFailure::Raft(why) => ExitError::failed(format!("raft has ended: {why}")),
            });
        });
    }

    /// If the task ends or panics before `stop` is cancelled, the node must end.
    pub(super) async fn run_until_stopped(self, what: &str, stop: CancellationToken, task: impl Future<Output = ()>) {
        let panicked = AssertUnwindSafe(task).catch_unwind().await.is_err();
        if !stop.is_cancelled() {
            let how = if panicked { "panicked" } else { "ended by itself" };
            self.report(ExitError::failed(format!("{what} has {how}")));
        }
    }

    /// Record the reason, if it is the first. There is one exception: the disk may fail while a removed node stops. The
    /// failure then replaces the removal as the reason.
    pub(super) fn report(&self, error: ExitError) {
        self.reason.send_if_modified(|reason| {
            let takes_effect = match reason {
                None => true,
                Some(known) => known.exit == Exit::Done && is_of_storage(&error),
            };
            if takes_effect {
                *reason = Some(error);
            }
            takes_effect
        });
    }

    pub(super) async fn reason(&self) -> ExitError {
        self.reason_that(|_| true).await
    }

    /// Wait for a storage failure, which ends the node at once even while it stops.
    pub(super) async fn storage_failure(&self) -> ExitError {
        self.reason_that(is_of_storage).await
    }

    async fn reason_that(&self, is_wanted: impl Fn(&ExitError) -> bool) -> ExitError {
        let mut changes = self.reason.subscribe();
        let has_reason = |reason: &Option<ExitError>| reason.as_ref().is_some_and(&is_wanted);
        let found = changes.wait_for(has_reason).await.map(|reason| reason.clone());
        match found {
            Ok(Some(error)) => error,
            // This cannot happen: `self` keeps the channel open, and the wait ends only with a reason.
            _ => std::future::pending().await,
        }
    }
}

fn is_of_storage(error: &ExitError) -> bool {
    matches!(error.exit, Exit::StorageFailed | Exit::Damaged)
}

/// End the process after [`EXIT_DELAY`], whatever else it is doing.
pub(super) fn exit_soon(exit: Exit) {
    std::thread::spawn(move || {
        std::thread::sleep(EXIT_DELAY);
        std::process::exit(exit as i32);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_reason_is_reported() {
        let fatal = Fatal::new();
        fatal.report(ExitError::new(Exit::Damaged, "a record is damaged"));
        fatal.report(ExitError::new(Exit::StorageFailed, "raft has ended"));
        assert_eq!(fatal.reason().await.exit, Exit::Damaged);
    }

    #[tokio::test]
    async fn a_storage_failure_replaces_the_removal_as_reason() {
        let fatal = Fatal::new();
        fatal.report(ExitError::new(Exit::Done, "removed"));
        assert_eq!(fatal.reason().await.exit, Exit::Done);
        fatal.report(ExitError::failed("a task has ended by itself"));
        assert_eq!(fatal.reason().await.exit, Exit::Done);
        fatal.report(ExitError::new(Exit::StorageFailed, "a sync failed"));
        assert_eq!(fatal.storage_failure().await.exit, Exit::StorageFailed);
    }

    #[tokio::test]
    async fn the_node_ends_if_a_task_ends_before_it_is_stopped() {
        let run = async |stop: CancellationToken, task: futures_util::future::BoxFuture<'static, ()>| {
            let fatal = Fatal::new();
            tokio::spawn(fatal.clone().run_until_stopped("expiry", stop, task)).await.ok();
            fatal.reason.borrow().clone().map(|error| error.message)
        };
        let stopped = CancellationToken::new();
        stopped.cancel();
        let panics = || async { panic!("as planned") }.boxed();
        assert_eq!(run(CancellationToken::new(), panics()).await.as_deref(), Some("expiry has panicked"));
        let ends = run(CancellationToken::new(), async {}.boxed()).await;
        assert_eq!(ends.as_deref(), Some("expiry has ended by itself"));
        assert_eq!(run(stopped, async {}.boxed()).await, None);
    }
}
