//! One attempt to get a lock, from its command until its outcome is recorded.
//!
//! The mount sends a lock command, and the cluster grants or refuses the lock. If the lock is taken and the caller
//! wants to wait, the cluster *queues* the request instead. A lock belongs to an *owner*: a process for `fcntl`, or an
//! open file for `flock`. A close must release a file's locks, so the mount records each request and its outcome in its
//! [*lock table*](crate::locks).
//!
//! A caller may be killed while its command is in flight or queued, and the cluster may still grant the lock. The
//! request is then *abandoned*: the mount cancels it in the background, and releases the lock that it may have got.
//!
//! Usually the cluster keeps the locks. The exception is the shared index of an SQLite or LMDB database, which only one
//! mount at a time can use. The mount takes one lock on that file in the cluster, its [*claim*](super::claims), and
//! then grants the locks of its own programs itself. Such a request has `is_claimed` set.

use super::request::{AttemptOutcome, LockRequest};
use crate::locks::Requester;
use crate::mounted::Mounted;
use crate::operations::call::Call;
use futures_util::future::BoxFuture;
use keelfs_fs::{LockMode, Reply};
use keelfs_proxy::Failure;
use std::sync::Arc;
use std::time::Instant;

/// A lock command in flight. The command runs to its end even if the caller is killed and the request is dropped. The
/// drop then releases the lock that the command got.
pub(super) struct Attempt {
    mounted: Arc<Mounted>,
    request: LockRequest,
    requester: Requester,
    stage: Stage,
}

/// How far an attempt has got. If it is dropped before `Recorded`, its request is abandoned.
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
                // The claim ends with the session. This command never reaches the cluster, so no refusal would show
                // that the session has ended. Check that separately.
                mounted.proxy.confirm_session(requester.session, deadline).await?;
                return mounted.apply_under_claim(requester.session, &request.command());
            }
            mounted.submit_lock(requester.session, credentials, request.command(), deadline).await
        });
        Attempt { mounted: call.mounted.clone(), request, requester, stage: Stage::InFlight(submission) }
    }

    /// Send the command, and wait for its reply.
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
            // The outcome is unknown, but the request cannot be queued. The lock may be granted. Count it as held, so
            // that the close of the file releases it.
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
        // A cancel also ends the waits of the owner's other threads for this range, and such an end can look like a
        // grant. So count the cancel: each thread compares the count before and after its wait.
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
            // An unlock could also remove the owner's other locks on the inode. So if the owner has or requests any,
            // the lock stays until the owner closes the file. `must_release` then records that, and ends the request.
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
