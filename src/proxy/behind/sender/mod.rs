//! The *sender*: the background task that brings the queue to the cluster. It tries until the cluster has the queue, or
//! the session has ended.
//!
//! The sender gathers changes for a moment, unless somebody waits for them. Then it sends the next entries in a `Flush`
//! request. The status in the response also tells of a recall. A node cannot call a client, so a sender that has a
//! delegation, but nothing to send, polls its node for the status.
//!
//! The sender never waits for a synchronous command, not even before the return. Otherwise two clients could deadlock,
//! if each has sent a synchronous command that needs an inode of the other.

mod answers;
mod delivery;
mod request;

use super::calls::WriteBehindClient;
use crate::session::Session;
use crate::session::current::SessionState;
use bytes::Bytes;
use delivery::GATHER_TIME;
use keelfs_base::timing::FLUSH_TRY_TIME;
use keelfs_fs::{DelegationStatus, QueuedStep};
use keelfs_protocol::Failure;
use request::{PendingFlush, flush_request};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// How often an idle sender checks whether its proxy still exists.
const IDLE_TIME: Duration = Duration::from_secs(5);

/// Runs until the proxy is closed or dropped.
pub async fn run(behind: Weak<WriteBehindClient>) {
    // A queue is never sent in another session, so this changes only between delegations.
    let mut session = None;
    while let Some(behind) = behind.upgrade().filter(|behind| !behind.is_closed()) {
        let is_idle = || behind.borrower.lock().is_idle();
        let pause = if is_idle() { IDLE_TIME } else { GATHER_TIME };
        let _ = timeout(pause, behind.wake_sender.notified()).await;
        if is_idle() {
            continue;
        }

        if behind.borrower.lock().delegation.is_none() {
            session = behind.session_for_grant().await;
        }
        if let Some(session) = &session {
            behind.send_next(session).await;
        }
        behind.progress.notify_waiters();
    }
}

impl WriteBehindClient {
    fn is_closed(&self) -> bool {
        matches!(self.shared.current.state(), SessionState::Closed)
    }

    /// `None`: no session can be opened.
    async fn session_for_grant(&self) -> Option<Arc<Session>> {
        let session = self.shared.current.session(Instant::now() + FLUSH_TRY_TIME).await.ok()?;

        self.shared.client.borrower_session.store(session.id.0, SeqCst);
        Some(session)
    }

    async fn ask_about_delegation(&self, session: &Session) -> Result<DelegationStatus, Failure> {
        let request = flush_request(session, Vec::new());
        self.shared.client.flush(&request, &Bytes::new(), Instant::now() + FLUSH_TRY_TIME).await
    }

    /// Send the next request, and any that are streamed behind it. Returns when all have their final answers.
    async fn send_next(&self, session: &Session) {
        let batch = self.borrower.lock().next_request(self.options.lifetime, Instant::now());
        let first = PendingFlush::new(session, batch);
        if first.flush.entries.is_empty() {
            return self.poll_for_recall(session).await;
        }
        if first.flush.entries.iter().any(|entry| entry.step == QueuedStep::Return) {
            self.invalidate_before_return();
        }

        let unconfirmed = self.stream(session, first).await;
        for request in unconfirmed {
            let result = self.repeat(&request).await;
            self.apply_answer(session, request, result);
        }
    }

    /// Make the front end drop what the shadow has answered. Otherwise this could happen:
    ///
    /// 1. The shadow answers that inode 7 has two links, and the kernel caches that answer.
    /// 2. This client returns inode 7.
    /// 3. Another client unlinks one of the two names. That invalidates only the name, and not the inode.
    /// 4. The kernel still shows two links.
    ///
    /// An answer of a node would be dropped in step 3, because it depends on the name too. An answer of the shadow
    /// depends only on the inode.
    fn invalidate_before_return(&self) {
        let held = self.borrower.lock().delegation.as_ref().map(|delegation| delegation.shadow.held());
        let Some(cache) = self.shared.cache.get() else { return };
        match held {
            Some(inodes) => cache.invalidate_shadow_answers(inodes),
            None => cache.invalidate_all_shadow_answers(),
        }
    }

    /// The request is abandoned as soon as a call waits for the sender.
    async fn poll_for_recall(&self, session: &Session) {
        tokio::select! {
            biased;
            () = self.wake_sender.notified() => {}
            status = self.ask_about_delegation(session) => {
                let Ok(DelegationStatus { delegation, recalled: Some(cause), .. }) = status else { return };
                let mut borrower = self.borrower.lock();
                // The node's state may be old, and describe an earlier delegation.
                if borrower.delegation_id() != delegation {
                    return;
                }
                borrower.recall(cause, Instant::now());
            }
        }
        // A call is waiting, or the delegation was recalled, so skip the sender's next pause.
        self.wake_sender.notify_one();
    }
}
