//! Which sessions a scoped client may use.
//!
//! Without a check, a scoped client could name the session of another client, and close it. So a session belongs to the
//! certificate that has opened it. The node appends the id of the certificate to the session's label: `web` becomes
//! `web, key 00000000000004d2`. Labels are part of the replicated state, so all nodes know the owner.

use super::client::ScopedClient;
use keelfs_base::limits::SESSION_LABEL_BYTES_MAX;
use keelfs_fs::{LogIndex, SessionId};
use keelfs_protocol::*;
use std::time::Instant;

impl ScopedClient<'_> {
    fn label_suffix(&self) -> String {
        format!(", key {:016x}", self.certificate)
    }

    pub(super) fn label(&self, label: &str) -> String {
        let suffix = self.label_suffix();
        // The suffix always has 22 bytes, far less than the limit.
        let end = label.floor_char_boundary(SESSION_LABEL_BYTES_MAX - suffix.len());
        label[..end].to_owned() + &suffix
    }

    /// Whether this certificate has opened the session, according to this node's current state.
    pub(super) fn owns(&self, session: SessionId) -> bool {
        let state = self.scoped.server.inner.replica.state();
        state.session_label(session).is_some_and(|label| label.ends_with(&self.label_suffix()))
    }

    /// A follower may lag behind the leader's reply to `OpenSession`, and [`Self::owns`] would then refuse the client's
    /// own new session.
    pub(super) async fn owns_once_applied(&self, session: SessionId, until: Instant) -> Result<bool, TryError> {
        // The number of a session is the index of the entry that opened it.
        let is_applied = self.scoped.server.inner.replica.wait_applied(LogIndex(session.0), until).await;
        if is_applied { Ok(self.owns(session)) } else { Err(Unavailable::Lagging.into()) }
    }
}
