//! The session that a volume has now: opened when needed, and again after its end.

use super::Session;
use crate::fs::{Command, Request};
use crate::limits::SESSION_LABEL_BYTES_MAX;
use crate::volume::ask::typed;
use crate::volume::client::Client;
use crate::volume::protocol::Executed;
use crate::volume::results::Failure;
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Instant;
use tokio::time::timeout_at;

/// The session that a volume has now, if any.
pub(in crate::volume) struct CurrentSession {
    client: Client,
    /// Describes the session to people.
    pub(in crate::volume) label: String,
    state: Mutex<State>,
    /// Held while a session is being opened, so that only one is.
    opening: tokio::sync::Mutex<()>,
}

#[derive(Clone, Default)]
pub(in crate::volume) enum State {
    /// No command has needed one.
    #[default]
    Never,
    Live(Arc<Session>),
    Ended,
    /// The volume is closed.
    Closed,
}

impl CurrentSession {
    pub(in crate::volume) fn new(client: Client, label: &str) -> CurrentSession {
        let label = label[..label.floor_char_boundary(SESSION_LABEL_BYTES_MAX)].to_string();
        CurrentSession { client, label, state: Mutex::default(), opening: Default::default() }
    }

    /// The live session. If there is none, it is opened.
    pub(in crate::volume) async fn session(&self, deadline: Instant) -> Result<Arc<Session>, Failure> {
        if let Some(session) = self.live()? {
            return Ok(session);
        }
        let _opening = timeout_at(deadline.into(), self.opening.lock()).await.map_err(|_| Failure::NoMajority)?;
        if let Some(session) = self.live()? {
            return Ok(session);
        }
        let session = self.open(deadline).await?;
        tracing::info!("opened session {}", session.id.0);
        match &mut *self.state.lock() {
            State::Closed => Err(closed()),
            state => {
                *state = State::Live(session.clone());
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

    pub(in crate::volume) fn state(&self) -> State {
        self.state.lock().clone()
    }

    fn live(&self) -> Result<Option<Arc<Session>>, Failure> {
        match &*self.state.lock() {
            State::Live(session) => Ok(Some(session.clone())),
            State::Never | State::Ended => Ok(None),
            State::Closed => Err(closed()),
        }
    }

    /// The cluster has ended this session.
    pub(in crate::volume) fn ended(&self, session: &Session, open_inodes: usize) {
        let mut state = self.state.lock();
        if matches!(&*state, State::Live(live) if live.id == session.id) {
            *state = State::Ended;
            tracing::error!(
                "session {} has expired, because the cluster received nothing from it in time: its locks are lost, and so are \
                 the contents of unlinked files among the {open_inodes} inodes in use; opening a new session",
                session.id.0
            );
        }
    }

    /// Have no session from now on. Returns the live one.
    pub(in crate::volume) fn close(&self) -> Option<Arc<Session>> {
        match std::mem::replace(&mut *self.state.lock(), State::Closed) {
            State::Live(session) => Some(session),
            _ => None,
        }
    }
}

fn closed() -> Failure {
    Failure::Stopped("the volume is closed".into())
}
