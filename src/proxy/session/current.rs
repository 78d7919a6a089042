//! The session that a proxy has now: opened when needed, and again after its end.

use super::Session;
use crate::ask::typed;
use crate::client::Client;
use bytes::Bytes;
use keelfs_base::limits::SESSION_LABEL_BYTES_MAX;
use keelfs_fs::{Command, Credentials, MountProfile, Request};
use keelfs_protocol::{Executed, Failure};
use parking_lot::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::time::timeout_at;

/// How long the registration of a mount may take.
const REGISTRATION_TIME: Duration = Duration::from_secs(2);

/// The session that a proxy has now, if any.
pub(crate) struct CurrentSession {
    client: Client,
    /// Describes the session to people.
    pub(crate) label: String,
    /// Set if this is the session of a mount.
    pub(crate) mount: OnceLock<MountProfile>,
    state: Mutex<SessionState>,
    /// Held while a session is being opened, so that only one is.
    opening: tokio::sync::Mutex<()>,
}

#[derive(Clone, Default)]
pub(crate) enum SessionState {
    /// No command has needed one.
    #[default]
    Never,
    Live(Arc<Session>),
    Ended,
    /// The proxy is closed.
    Closed,
}

impl CurrentSession {
    pub(crate) fn new(client: Client, label: &str) -> CurrentSession {
        let label = label[..label.floor_char_boundary(SESSION_LABEL_BYTES_MAX)].to_string();
        CurrentSession { client, label, mount: OnceLock::new(), state: Mutex::default(), opening: Default::default() }
    }

    /// The live session. If there is none, it is opened.
    pub(crate) async fn session(&self, deadline: Instant) -> Result<Arc<Session>, Failure> {
        if let Some(session) = self.live()? {
            return Ok(session);
        }
        let _opening = timeout_at(deadline.into(), self.opening.lock()).await.map_err(|_| Failure::NoMajority)?;
        if let Some(session) = self.live()? {
            return Ok(session);
        }
        let session = self.open(deadline).await?;
        tracing::info!("opened session {}", session.id.0);
        self.register_mount(&session).await;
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
            // The command that needs the session has not been sent.
            Err(Failure::Unknown) => Err(Failure::NoMajority),
            Err(failure) => Err(failure),
        }
    }

    /// Does nothing unless this is a mount that has not registered. A cluster refuses the request until its upgrade is
    /// complete, so each sign of life repeats the request.
    pub(crate) async fn register_mount(&self, session: &Arc<Session>) {
        let Some(profile) = self.mount.get().filter(|_| !session.is_registered.load(Relaxed)) else { return };
        let deadline = Instant::now() + REGISTRATION_TIME;
        let Some(guard) = session.begin(deadline).await else { return };
        let request = guard.request(Credentials::default(), Command::RegisterMount(profile.clone()));
        let executed = self.client.submit(&request, &Bytes::new(), deadline).await;
        session.is_registered.store(matches!(executed, Ok(Executed { outcome: Ok(_), .. })), Relaxed);
        // A late copy can undo no other command.
        guard.settle();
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

    /// The cluster has ended this session.
    pub(crate) fn ended(&self, session: &Session, open_inodes: usize) {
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

    /// Have no session from now on. Returns the live one.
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
