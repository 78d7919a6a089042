//! The session that a proxy has now.
//!
//! The first command opens a session. If the cluster ends that session, the next command opens a new one. A proxy has
//! at most one session at a time, and none after it was closed.

use super::Session;
use crate::ask::typed;
use crate::client::ClusterClient;
use bytes::Bytes;
use keelfs_base::limits::SESSION_LABEL_BYTES_MAX;
use keelfs_fs::{Command, Credentials, MountProfile, Request};
use keelfs_protocol::{Executed, Failure};
use parking_lot::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::time::timeout_at;

const REGISTRATION_TIME: Duration = Duration::from_secs(2);

pub(crate) struct CurrentSession {
    client: ClusterClient,
    pub(crate) label: String,
    /// Set only for a mount.
    pub(crate) mount: OnceLock<MountProfile>,
    state: Mutex<SessionState>,
    /// Held while a session is being opened, so that only one is.
    opening: tokio::sync::Mutex<()>,
}

#[derive(Clone, Default)]
pub(crate) enum SessionState {
    /// No command has needed a session yet.
    #[default]
    Never,
    Live(Arc<Session>),
    /// The last session has ended, and no new one is open yet.
    Ended,
    Closed,
}

impl CurrentSession {
    pub(crate) fn new(client: ClusterClient, label: &str) -> CurrentSession {
        let label = label[..label.floor_char_boundary(SESSION_LABEL_BYTES_MAX)].to_string();
        CurrentSession { client, label, mount: OnceLock::new(), state: Mutex::default(), opening: Default::default() }
    }

    /// The live session. If there is none, it is opened.
    pub(crate) async fn session(&self, deadline: Instant) -> Result<Arc<Session>, Failure> {
        if let Some(session) = self.live()? {
            return Ok(session);
        }
        // The caller's command was never sent, and `NoMajority` says that nothing was changed.
        let _opening = timeout_at(deadline.into(), self.opening.lock()).await.map_err(|_| Failure::NoMajority)?;
        if let Some(session) = self.live()? {
            return Ok(session);
        }

        let session = self.open(deadline).await?;
        tracing::info!("opened session {}", session.id.0);
        self.register_mount(&session).await;

        // If the proxy was closed meanwhile, nobody renews the new session, so the cluster ends it.
        match &mut *self.state.lock() {
            SessionState::Closed => Err(closed()),
            state => {
                *state = SessionState::Live(session.clone());
                Ok(session)
            }
        }
    }

    async fn open(&self, deadline: Instant) -> Result<Arc<Session>, Failure> {
        let request = Request::sessionless(Command::OpenSession { label: self.label.clone() });
        match self.client.submit(&request, &Bytes::new(), deadline).await {
            Ok(Executed { outcome, .. }) => typed(outcome?).map(Session::new),
            // A session may have been opened, but the caller's own command was never sent.
            Err(Failure::Unknown) => Err(Failure::NoMajority),
            Err(failure) => Err(failure),
        }
    }

    /// Tell the cluster that this session belongs to a mount, so that the session outlasts a longer silence.
    pub(crate) async fn register_mount(&self, session: &Arc<Session>) {
        let Some(profile) = self.mount.get() else { return };
        if session.is_registered.load(Relaxed) {
            return;
        }

        let deadline = Instant::now() + REGISTRATION_TIME;
        let Some(sequence) = session.begin(deadline).await else { return };
        let request = sequence.request(Credentials::default(), Command::RegisterMount(profile.clone()));
        let executed = self.client.submit(&request, &Bytes::new(), deadline).await;
        let has_succeeded = matches!(executed, Ok(Executed { outcome: Ok(_), .. }));
        session.is_registered.store(has_succeeded, Relaxed);

        // A late registration does no harm, so complete the number even if the outcome is unknown. Otherwise later lock
        // commands would wait.
        sequence.complete();
    }

    pub(crate) fn state(&self) -> SessionState {
        self.state.lock().clone()
    }

    fn live(&self) -> Result<Option<Arc<Session>>, Failure> {
        match &*self.state.lock() {
            SessionState::Live(session) => Ok(Some(session.clone())),
            SessionState::Never | SessionState::Ended => Ok(None),
            SessionState::Closed => Err(closed()),
        }
    }

    /// `open_inodes` is for the error message.
    pub(crate) fn mark_ended(&self, session: &Session, open_inodes: usize) {
        let mut state = self.state.lock();
        if matches!(&*state, SessionState::Live(live) if live.id == session.id) {
            *state = SessionState::Ended;
            tracing::error!(
                "session {} has expired, because the cluster received nothing from it in time: its locks are lost, and so are \
                 the contents of unlinked files among the {open_inodes} inodes in use; opening a new session",
                session.id.0
            );
        }
    }

    /// Open no more sessions. Returns the live session, if there is one.
    pub(crate) fn close(&self) -> Option<Arc<Session>> {
        match std::mem::replace(&mut *self.state.lock(), SessionState::Closed) {
            SessionState::Live(session) => Some(session),
            _ => None,
        }
    }
}

fn closed() -> Failure {
    Failure::Stopped("the client is closed".into())
}
