//! The record of delegations that have ended without a return.
//!
//! For example, the session of a mount with write-behind expires during a partition. The cluster knows what the mount
//! had borrowed, but not whether it had queued changes, so it records a possible loss. When the mount reconnects, it
//! reports the number of its lost changes. The record is removed if there were none.

use crate::state::{Entry, State};
use crate::{COURTESY_FORMAT, Ino, Loss, LossCause, Outcome, Refusal, Reply, SessionId};
use bytes::Bytes;
use keelfs_base::limits::{LOSS_PATH_BYTES_MAX, LOSS_PATHS_MAX, LOSSES_MAX};

impl State {
    /// End the delegation of a session, if it has one, although its holder has not returned it.
    pub(super) fn revoke_delegation(&mut self, session: SessionId, cause: LossCause) {
        let Some(loss) = self.loss_of(session, cause) else { return };
        self.put_delegation(session, None);
        if self.format < COURTESY_FORMAT {
            self.delegations.abandoned = loss.time;
            return;
        }

        let losses = &mut self.delegations.losses;
        let oldest = losses.iter().min_by_key(|(_, loss)| loss.time).map(|(session, _)| *session);
        if losses.len() >= LOSSES_MAX
            && let Some(oldest) = oldest
        {
            losses.remove(&oldest);
        }
        losses.insert(session, loss);
    }

    /// What is recorded if the delegation of this session ends now. `None`: it has none.
    pub(crate) fn loss_of(&self, session: SessionId, cause: LossCause) -> Option<Loss> {
        if !self.delegations.active.contains(&session) {
            return None;
        }
        // Only the topmost borrowed inodes are listed: those with a name in a directory that is not borrowed.
        let is_held = |directory| self.delegations.holds(session, directory);
        let is_top = |ino: &Ino| self.derived.parents(*ino).any(|parent| !is_held(parent));
        let mut tops = self.delegations.held_by(session).filter(is_top);
        let paths = tops.by_ref().take(LOSS_PATHS_MAX).map(|ino| self.short_path(ino)).collect();
        let more_paths = tops.count() as u32;

        let label = self.sessions.get(&session)?.label.to_string();
        Some(Loss { session, label, time: self.clock, cause, paths, more_paths, changes: None })
    }

    fn short_path(&self, ino: Ino) -> Bytes {
        match self.path_to(ino) {
            Some(path) if path.len() <= LOSS_PATH_BYTES_MAX => path.into(),
            _ => format!("<inode {}>", ino.0).into(),
        }
    }

    /// Record how many changes a client had queued in its earlier `session`.
    pub(super) fn report_loss(&mut self, entry: &Entry, session: SessionId, changes: u32) -> Outcome {
        let Some(loss) = self.delegations.losses.get(&session).cloned() else { return Ok(Reply::Done) };
        // Only the same client may report, and all sessions of a client have one label. For a scoped certificate, the
        // node adds that certificate to the label, so such a client cannot speak for others.
        let reporter = self.sessions.get(&entry.session).ok_or(Refusal::SessionEnded)?;
        if *reporter.label != loss.label {
            return Err(Refusal::NotPermitted);
        }
        if changes == 0 && loss.cause == LossCause::SessionEnded {
            self.delegations.losses.remove(&session);
        } else {
            self.delegations.losses.insert(session, Loss { changes: Some(changes), ..loss });
        }
        Ok(Reply::Done)
    }
}
