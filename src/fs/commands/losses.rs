//! The record of changes that mounts with write-behind may have lost.
//!
//! If a borrower's session ends, or the cluster refuses a queued change, the changes that are still queued are lost.
//! The cluster does not know whether there were any, so it records a possible [`Loss`]. Later the mount reports their
//! number, if necessary in a new session.

use crate::state::{Entry, State};
use crate::{Ino, Loss, LossCause, Outcome, Refusal, Reply, SessionId};
use bytes::Bytes;
use keelfs_base::limits::{LOSS_PATH_BYTES_MAX, LOSS_PATHS_MAX, LOSSES_MAX};

impl State {
    /// End a delegation that its borrower has not returned, and record the possible loss.
    pub(super) fn revoke_delegation(&mut self, session: SessionId, cause: LossCause) {
        let Some(loss) = self.loss_of(session, cause) else { return };
        self.end_delegation(session);
        if !self.rules().has_courtesy() {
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

    /// The loss that would be recorded if the delegation of this session ended now. `None` if it has no delegation.
    pub(crate) fn loss_of(&self, session: SessionId, cause: LossCause) -> Option<Loss> {
        if !self.delegations.active.contains(&session) {
            return None;
        }
        let is_borrowed = |directory| self.delegations.holds(session, directory);
        let is_top = |ino: &Ino| self.derived.parents(*ino).any(|parent| !is_borrowed(parent));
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

    /// `session` may have ended, so the report may arrive in another one, `entry.session`.
    pub(super) fn report_loss(&mut self, entry: &Entry, session: SessionId, changes: u32) -> Outcome {
        let Some(loss) = self.delegations.losses.get(&session).cloned() else { return Ok(Reply::Done) };
        // Only the borrower may report. It is recognized by the label that it gives to all its sessions. A client with
        // a scoped certificate cannot pose as a client with another certificate, because its node appends the
        // certificate's id to the label.
        let reporter = self.sessions.get(&entry.session).ok_or(Refusal::SessionEnded)?;
        if *reporter.label != loss.label {
            return Err(Refusal::NotPermitted);
        }
        // A session that has ended with an empty queue has done no harm, so its record is removed. But a refused change
        // shows a defect in the client, so that record stays, whatever the number.
        if changes == 0 && loss.cause == LossCause::SessionEnded {
            self.delegations.losses.remove(&session);
        } else {
            self.delegations.losses.insert(session, Loss { changes: Some(changes), ..loss });
        }
        Ok(Reply::Done)
    }
}
