//! Opens, renews and ends sessions. A *session* represents one client in the state, and owns that client's locks.
//!
//! A request renews its session. A session that stays silent for its lifetime, in cluster time, is due to end. But it
//! ends only by an `EndSession` that the leader proposes, and each node checks again when it applies that entry. For
//! example, the leader proposes the end of a session, but a request of the client enters the log first: then the
//! session continues. When a session ends, its locks and its ephemeral files are removed, and it no longer keeps
//! *orphans* alive: the files without a name that it may have open.
//!
//! The state keeps the reply to each request of a session, so that a repeated request is not executed again. Each
//! request also carries `first_outstanding`, the lowest sequence number whose reply the client still needs. The replies
//! below that number are deleted. `Session::kept` counts the replies that the state still has for the session.
//!
//! The replies of a mount outlast the expiry of its session. So a call that has waited through an outage still learns
//! whether it was executed.

use crate::state::records::Session;
use crate::state::{Entry, State};
use crate::{ClusterTime, Command, Ino, LossCause, Outcome, Refusal, Reply, Request, Sequence, SessionId};
use keelfs_base::bugs::{self, Bug};
use keelfs_base::limits::{ENDED_SESSIONS_MAX, SESSION_LABEL_BYTES_MAX, SESSION_LIFETIMES_NS, SESSIONS_MAX};

impl State {
    pub fn session_exists(&self, session: SessionId) -> bool {
        self.sessions.contains(&session)
    }

    pub fn session_count(&self) -> usize {
        self.sessions.len()
    }

    pub fn session_labels(&self) -> impl Iterator<Item = &str> {
        self.sessions.iter().map(|(_, session)| &*session.label)
    }

    pub(crate) fn open_session(&mut self, entry: &Entry, label: &str) -> Outcome {
        if label.len() > SESSION_LABEL_BYTES_MAX {
            return Err(Refusal::Invalid);
        }
        if self.sessions.len() >= SESSIONS_MAX {
            return Err(Refusal::TooManySessions);
        }
        let id = SessionId(entry.index.0);
        let session = Session { label: label.into(), last_seen: entry.now, first_outstanding: Sequence(1), kept: 0 };
        self.put_session(id, session);
        Ok(Reply::Session(id))
    }

    /// Record that the session is active, and delete replies that its client no longer needs. Returns the updated
    /// session.
    pub(super) fn renew_session(&mut self, entry: &Entry, request: &Request) -> Result<Session, Refusal> {
        let mut session = self.sessions.get(&request.session).ok_or(Refusal::SessionEnded)?.clone();
        // Normally every request renews its session. The exception is a mount that makes other clients wait, because
        // they need inodes that are delegated to it for write-behind. Its request counts only if the mount is still
        // sending its queued changes (see `renews`). Otherwise the mount could keep those clients waiting just by
        // staying alive.
        if self.renews(request) {
            session.last_seen = entry.now;
            // The leader lets the session of a silent mount outlive its lifetime, which is called *courtesy*. When
            // another client needs what the session holds, the courtesy is withdrawn, so that the leader ends the
            // session. If this request has come before that end, the mount gets courtesy again for its next silence.
            self.restore_courtesy(request.session);
        }
        session.first_outstanding = session.first_outstanding.max(request.first_outstanding);
        let deleted = self.delete_replies(request.session, session.first_outstanding);
        session.kept = session.kept.saturating_sub(deleted);
        self.put_session(request.session, session.clone());
        Ok(session)
    }

    /// Delete the replies of a session below a sequence number. Returns their number.
    fn delete_replies(&mut self, id: SessionId, below: Sequence) -> u32 {
        let keys: Vec<_> = self.replies.range((id, Sequence(0))..(id, below)).map(|(key, _)| *key).collect();
        for key in &keys {
            self.replies.remove(key);
        }
        u32::try_from(keys.len()).unwrap_or(u32::MAX)
    }

    /// Keep the result of a request in case it arrives again. Does nothing if the request has ended the session.
    pub(crate) fn keep_reply(&mut self, id: SessionId, sequence: Sequence, outcome: &Outcome) {
        let Some(mut session) = self.sessions.get(&id).cloned() else { return };
        let is_new = self.replies.insert((id, sequence), outcome.clone()).is_none();
        if is_new {
            session.kept = session.kept.saturating_add(1);
            self.put_session(id, session);
        }
    }

    /// The result of this request, if it has been executed, and its session lasts.
    pub fn kept_reply(&self, request: &Request) -> Option<&Outcome> {
        // `Queued` commands have numbers of their own. `Bug::NoDedup` is a deliberate bug that the tests must find.
        let is_queued = matches!(request.command, Command::Queued(_));
        if is_queued || !self.session_exists(request.session) || bugs::is_enabled(Bug::NoDedup) {
            return None;
        }
        self.replies.get(&(request.session, request.sequence))
    }

    /// Execute `KeepAlive`. The session is renewed already, as by any request.
    ///
    /// A session *holds* each orphan that its client may have open, and an orphan is deleted when no session holds it.
    /// `closed` are the orphans that the client does not have open.
    pub(super) fn keep_alive(&mut self, entry: &Entry, closed: &[Ino]) -> Outcome {
        for ino in closed {
            self.release_hold(entry.session, *ino);
        }
        Ok(Reply::Done)
    }

    /// Set how long the session of this entry may be silent, as `keelfs lock` does.
    pub(super) fn set_lifetime(&mut self, entry: &Entry, ns: u64) -> Outcome {
        if !SESSION_LIFETIMES_NS.contains(&ns) {
            return Err(Refusal::Invalid);
        }
        // The index `session_deadlines` lists the session under a deadline that is computed from its lifetime. So the
        // session leaves the index while it has the old lifetime, and enters it again with the new one.
        let session = self.remove_session(entry.session).ok_or(Refusal::SessionEnded)?;
        self.lifetimes.insert(entry.session, ns);
        self.put_session(entry.session, session);
        Ok(Reply::Done)
    }

    /// End the session of this entry, because its client asks for that.
    pub(super) fn close_session(&mut self, entry: &Entry) -> Outcome {
        self.delete_all_replies(entry.session);
        self.end_session(entry, entry.session);
        Ok(Reply::Done)
    }

    /// End a silent session, as proposed by the leader, unless it has been active since `last_seen`.
    pub(super) fn expire_session(&mut self, entry: &Entry, id: SessionId, last_seen: ClusterTime) -> Outcome {
        let is_due = |session: &Session| session.last_seen == last_seen && self.deadline_of(id, session) <= entry.now;
        let Some(session) = self.sessions.get(&id).cloned().filter(is_due) else { return Ok(Reply::Done) };

        // Only the replies of a mount outlast its session. A mount registers its session, and only that registration
        // adds an item to `courtesies`.
        let is_mount = self.outages.courtesies.contains(&id);
        if is_mount {
            self.keep_ended_session(id, session);
        } else {
            self.delete_all_replies(id);
        }
        self.end_session(entry, id);
        Ok(Reply::Done)
    }

    /// Keep an expired session for the sake of its replies. If too many are kept, the oldest one is forgotten.
    fn keep_ended_session(&mut self, id: SessionId, session: Session) {
        let ended = &mut self.outages.ended;
        ended.insert(id, session);
        let oldest = ended.iter().min_by_key(|(_, session)| session.last_seen).map(|(id, _)| *id);
        if ended.len() > ENDED_SESSIONS_MAX
            && let Some(oldest) = oldest
        {
            ended.remove(&oldest);
            self.delete_all_replies(oldest);
        }
    }

    /// The result of a request whose session, `ended`, has expired but still has its replies. The result is one of:
    ///
    /// * The kept reply.
    /// * `SessionEndedBefore`: the request has had no lasting effect.
    /// * `SessionEnded`: it is unknown whether the request was executed.
    pub(super) fn outcome_after_end(&self, ended: &Session, request: &Request) -> Outcome {
        // For two kinds of requests, a missing reply does not prove that the request was not executed. Replies to
        // `Queued` (the changes of write-behind) are never kept, and replies below `first_outstanding` were deleted.
        let is_queued = matches!(request.command, Command::Queued(_));
        if is_queued || request.sequence < ended.first_outstanding {
            return Err(Refusal::SessionEnded);
        }
        // The effect of some commands, such as a lock, has ended with the session. The kept reply would tell the client
        // that it still has the lock.
        if request.command.delivery().ends_with_session {
            return Err(Refusal::SessionEndedBefore);
        }
        let kept = self.replies.get(&(request.session, request.sequence));
        kept.cloned().unwrap_or(Err(Refusal::SessionEndedBefore))
    }

    fn delete_all_replies(&mut self, id: SessionId) {
        // `delete_replies` excludes its bound, so a reply with the highest sequence number is removed separately.
        self.delete_replies(id, Sequence(u64::MAX));
        self.replies.remove(&(id, Sequence(u64::MAX)));
    }

    fn end_session(&mut self, entry: &Entry, id: SessionId) {
        // Remove what the state has recorded about the session as a mount.
        self.outages.courtesies.remove(&id);
        self.outages.mounts.remove(&id);
        self.remove_fenced_programs(id);

        // The changes that write-behind has not sent yet are lost.
        self.revoke_delegation(id, LossCause::SessionEnded);
        self.delegations.queues.remove(&id);

        // Removing an ephemeral file leaves an orphan, which every existing session then holds until it reports that it
        // does not have the file open. This session will report nothing more, so it is removed before its files.
        self.remove_session(id);
        self.locks.end_session(id);
        self.end_ephemerals(entry, id);
        self.release_all_holds(id);
    }

    /// The session ends and expiries that a leader should propose at cluster time `now`. Within each kind, the oldest
    /// first.
    pub fn due(&self, now: ClusterTime) -> impl Iterator<Item = Command> {
        let overdue = self.derived.session_deadlines.iter().take_while(move |(deadline, _)| *deadline <= now);
        let ends = overdue.filter_map(|(_, id)| {
            Some(Command::EndSession { session: *id, last_seen: self.sessions.get(id)?.last_seen })
        });
        ends.chain(self.due_expiries(now))
    }

    /// The earliest deadline of an inode, if any.
    pub fn next_expiry(&self) -> Option<ClusterTime> {
        self.derived.deadlines.get_min().map(|(deadline, _)| *deadline)
    }

    /// The earliest time at which an inode expires, a session ends, or a schedule takes a snapshot, if any.
    pub fn next_deadline(&self) -> Option<ClusterTime> {
        let session = self.derived.session_deadlines.get_min().map(|(deadline, _)| *deadline);
        let schedules = self.snapshots.schedules.iter().map(|(_, schedule)| schedule.next);
        session.into_iter().chain(self.next_expiry()).chain(schedules).min()
    }
}
