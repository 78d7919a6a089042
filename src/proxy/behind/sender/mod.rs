//! The sender: the background task that brings a client's queued changes to the cluster. It tries until the cluster has
//! them, or the session has ended.
//!
//! With write-behind, the cluster delegates inodes to a client. The client changes in-memory copies of them, the
//! *shadow*, and queues the changes. The queue has numbered entries of three kinds: a *grant* asks for inodes, a list
//! of changes modifies them, and the *return* gives them all back.
//!
//! The sender gathers changes for a moment, unless somebody waits for them. Then it sends the next entries in a `Flush`
//! request. The response is the *status* of the delegation, which also tells whether another client has *recalled* the
//! delegation, that is, waits for the return. A node cannot call a client. So a sender that has a delegation, but
//! nothing to send, asks its node for the status.
//!
//! Not every command is queued. A *synchronous* command is sent by its caller, who waits for the cluster. The sender
//! never waits for such a command, not even before the return. Otherwise two clients could deadlock. Suppose that A and
//! B have each sent a synchronous command that needs an inode of the other. A's command waits for B's return, which
//! would wait for B's command, which waits for A's return, which would wait for A's command.
//!
//! This file has the loop of the task. `request` builds a request, `delivery` sends it until it has a final answer, and
//! `answers` applies that answer. The queue and the delegation are in the client's field `borrower`.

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

/// Run the sender until the proxy is closed or dropped.
pub async fn run(behind: Weak<WriteBehindClient>) {
    // The session of the delegation. A queue is never sent in another session, so this changes only between
    // delegations.
    let mut session = None;
    while let Some(behind) = behind.upgrade().filter(|behind| !behind.is_closed()) {
        // `is_idle` is evaluated again after the pause, during which a call may have brought work.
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

    /// The session in which to ask for a new delegation. `None`: no session can be opened.
    async fn session_for_grant(&self) -> Option<Arc<Session>> {
        let session = self.shared.current.session(Instant::now() + FLUSH_TRY_TIME).await.ok()?;

        // From now on, the client's reads name this session, so that they do not recall the client's own delegation.
        self.shared.client.borrower_session.store(session.id.0, SeqCst);
        Some(session)
    }

    /// Send a request without entries, which the node answers from its own state.
    async fn ask_about_delegation(&self, session: &Session) -> Result<DelegationStatus, Failure> {
        let request = flush_request(session, Vec::new());
        self.shared.client.flush(&request, &Bytes::new(), Instant::now() + FLUSH_TRY_TIME).await
    }

    /// Send the next request. If much data is queued, further requests follow without waiting for the first answer,
    /// which is called *streaming*. Returns when all these requests have their final answers.
    async fn send_next(&self, session: &Session) {
        // This also queues a grant or the return, if one is due. A grant carries `lifetime`: how long the cluster is to
        // wait for this client if the client falls silent.
        let batch = self.borrower.lock().next_request(self.options.lifetime, Instant::now());
        let first = PendingFlush::new(session, batch);
        if first.flush.entries.is_empty() {
            return self.poll_for_recall(session).await;
        }
        if first.flush.entries.iter().any(|entry| entry.step == QueuedStep::Return) {
            self.invalidate_before_return();
        }

        // `stream` tries each request once, and applies the answers until a try fails. The failed request and those
        // behind it are then repeated, one after the other.
        let unconfirmed = self.stream(session, first).await;
        for request in unconfirmed {
            let result = self.repeat(&request).await;
            self.apply_answer(session, request, result);
        }
    }

    /// Make the front end, such as a mount's kernel, drop what the shadow has answered. Otherwise this could happen:
    ///
    /// 1. The shadow answers that inode 7 has two links, and the kernel caches that answer.
    /// 2. This client returns inode 7.
    /// 3. Another client unlinks one of the two names. That invalidates only the name, and not the inode.
    /// 4. The kernel still shows two links.
    ///
    /// An answer of a node would be dropped in step 3, because it depends on the inode and on its name. An answer of
    /// the shadow depends only on the inode, which suffices only while no other client can change the inode.
    fn invalidate_before_return(&self) {
        let held = self.borrower.lock().delegation.as_ref().map(|delegation| delegation.shadow.held());
        let Some(cache) = self.shared.cache.get() else { return };
        match held {
            Some(inodes) => cache.invalidate_shadow_answers(inodes),
            None => cache.invalidate_all_shadow_answers(),
        }
    }

    /// Ask the node whether the delegation was recalled. The request is abandoned as soon as a call waits for the
    /// sender.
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
        // A call is waiting, or the delegation was recalled. Either way there is work, so skip the sender's next pause.
        self.wake_sender.notify_one();
    }
}
