//! One attempt to get a lock, from its command until its outcome is recorded.

use super::request::{AttemptOutcome, LockRequest};
use crate::locks::Requester;
use crate::mounted::Mounted;
use crate::operations::call::Call;
use futures_util::future::BoxFuture;
use keelfs_fs::{LockMode, Reply};
use keelfs_proxy::Failure;
use std::sync::Arc;
use std::time::Instant;

/// The command runs to its end even if the caller is killed and the request is dropped. The drop then releases the lock
/// that the command got.
pub(super) struct Attempt {
    mounted: Arc<Mounted>,
    request: LockRequest,
    requester: Requester,
    stage: Stage,
}

/// An attempt that is dropped before `Recorded` is abandoned.
enum Stage {
    InFlight(BoxFuture<'static, Result<Reply, Failure>>),
    /// The command has ended. The request may still wait in the queue.
    Replied,
    /// The lock table has the outcome.
    Recorded,
}

impl Attempt {
    pub(super) fn start(call: &Call, request: LockRequest, requester: Requester, deadline: Instant) -> Attempt {
        let credentials = call.credentials;
        let mounted = call.mounted.clone();
        let submission = Box::pin(async move {
            if request.is_claimed {
                mounted.claim(request.ino, requester.session, deadline).await?;
                // This command never reaches the cluster, so no refusal would show that the claim's session has ended.
                mounted.proxy.confirm_session(requester.session, deadline).await?;
                return mounted.apply_under_claim(requester.session, &request.command());
            }
            mounted.submit_lock(requester.session, credentials, request.command(), deadline).await
        });
        Attempt { mounted: call.mounted.clone(), request, requester, stage: Stage::InFlight(submission) }
    }

    pub(super) async fn reply(&mut self) -> Result<Reply, Failure> {
        let Stage::InFlight(submission) = &mut self.stage else { return Err(Failure::Unknown) };
        let reply = submission.await;
        self.stage = Stage::Replied;
        reply
    }

    /// Record the outcome in the lock table, unless the request must be abandoned.
    pub(super) fn record_outcome(&mut self, outcome: &Result<AttemptOutcome, Failure>) {
        let granted_range = match outcome {
            Ok(AttemptOutcome::Held) => Some(self.request.range),
            Ok(AttemptOutcome::Interrupted | AttemptOutcome::Retry) => None,
            Err(Failure::Refused(_) | Failure::NoMajority | Failure::Borrowed | Failure::Backlog) => None,
            // The outcome is unknown, so the request may be queued or granted. Leave it unrecorded: the drop of this
            // attempt then undoes either, before the next attempt begins.
            Err(_) if self.request.wait => return,
            // The outcome is unknown, and the lock may be granted. Count it as held, so that the close of the file
            // releases it.
            Err(_) => Some(self.request.range),
        };
        self.stage = Stage::Recorded;
        self.mounted.locks.end(self.request.ino, self.requester, granted_range);
        if granted_range.is_some() {
            self.mounted.fencing.add_holder(self.request.ino, self.requester, self.request.pid);
        }
        self.mounted.release_unused_claim(self.request.ino);
    }

    /// Undo the request in the background.
    fn abandon(&mut self) {
        let mounted = self.mounted.clone();
        let stage = std::mem::replace(&mut self.stage, Stage::Recorded);
        let request = self.request;
        let requester = self.requester;
        // New requests on the inode wait until this one is undone, as they wait for any release.
        mounted.locks.release_started(request.ino);
        mounted.locks.abandon(request.ino, requester);
        let runtime = mounted.runtime.clone();
        runtime.spawn(async move {
            if let Stage::InFlight(submission) = stage {
                // The command must end before it is cancelled. The reply to the cancel tells whether it got the lock.
                let _ = submission.await;
            }
            mounted.cancel_and_unlock(request, requester).await;
            mounted.release_unused_claim(request.ino);
            mounted.locks.release_ended(request.ino);
            mounted.fencing.remove_former_holders(request.ino);
        });
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        match self.stage {
            Stage::InFlight(_) | Stage::Replied => self.abandon(),
            Stage::Recorded => {}
        }
    }
}

impl Mounted {
    /// Cancel an abandoned request and release the lock that it got, unless the owner may be using it.
    async fn cancel_and_unlock(&self, request: LockRequest, requester: Requester) {
        self.locks.count_cancel();
        let submit = async |command| {
            if request.is_claimed {
                self.apply_under_claim(requester.session, &command).ok()
            } else {
                self.submit_until_done(command).await
            }
        };
        let cancelled = submit(request.cancel()).await;
        let is_held = matches!(cancelled, Some(Reply::Locked { .. }));
        if is_held {
            let must_release = self.locks.must_release(request.ino, requester, request.range);
            if !must_release {
                return;
            }
            let unlock = LockRequest { mode: LockMode::Unlock, wait: false, ..request };
            submit(unlock.command()).await;
        }
        self.locks.abandoned_ended(request.ino, requester);
    }
}
