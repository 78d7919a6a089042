//! Applying a log entry: its times, and exactly-once execution. [`dispatch`] then executes the command.
//!
//! Exactly-once execution follows Ongaro's thesis, section 6.3, as LogCabin implements it. A session keeps the result
//! of each request until its client reports with `first_outstanding` that it no longer needs the result. A request is
//! not executed if its session has ended, or if its sequence number is below `first_outstanding`.
//!
//! A refusal is kept like any other result. But `TooManyOutstanding` and `Delegated` hold only for the moment, and are
//! not kept, so that the request may be executed when it arrives again.

mod dispatch;

use crate::state::events::Events;
use crate::state::{Entry, State};
use crate::{Command, LockHolder, NANOS_PER_SECOND, Outcome, Refusal, Reply, Request, SessionId, Stamp, Timestamp};
use keelfs_base::limits::{BODY_BYTES_MAX, SESSION_OUTSTANDING_MAX};

const NO_SESSION: SessionId = SessionId(0);

impl State {
    /// Apply one committed request. A command that states another length than `body_length` is refused with `Invalid`.
    ///
    /// The applied index becomes `stamp.index` whatever the result. If `stamp.index` is not above the applied index,
    /// the request is refused with `Invalid` and nothing changes.
    pub fn apply(&mut self, stamp: Stamp, request: &Request, body_length: u64) -> Outcome {
        self.events = Events::default();
        if stamp.index <= self.applied {
            return Err(Refusal::Invalid);
        }
        self.advance(stamp);
        let entry = Entry {
            index: self.applied,
            now: self.cluster,
            format: self.format,
            wall: self.wall,
            clock: self.clock,
            session: request.session,
            credentials: request.credentials,
            body_offset: 0,
            made: None,
        };
        if request.session == NO_SESSION {
            self.apply_outside_session(&entry, &request.command, body_length)
        } else {
            self.apply_in_session(&entry, request, body_length)
        }
    }

    /// Take over the index and the times of an entry.
    fn advance(&mut self, stamp: Stamp) {
        self.applied = stamp.index;
        self.cluster = self.cluster.max(stamp.cluster);
        let nanos = stamp.wall.nanos.min(NANOS_PER_SECOND.saturating_sub(1));
        self.clock = Timestamp { seconds: stamp.wall.seconds, nanos };
        self.wall = self.next_wall(self.clock);
        if self.rules().has_global_tokens() {
            self.locks.raise_tokens(stamp.index);
        }
    }

    /// Apply `OpenSession`, or a command of a node. No result is kept for these.
    fn apply_outside_session(&mut self, entry: &Entry, command: &Command, body_length: u64) -> Outcome {
        // A rewrite is the only such command with a body. It changes no inode, so it conflicts with no delegation.
        if let Command::Rewrite(rewrite) = command {
            self.check_body_and_format(command, body_length)?;
            return self.rewrite(entry, rewrite);
        }
        if body_length != 0 {
            return Err(Refusal::Invalid);
        }

        self.recall_and_refuse_if_any(self.conflicts(command))?;
        match command {
            Command::Recall(blocked) => {
                self.recall(*blocked);
                Ok(Reply::Done)
            }
            Command::OpenSession { label } => self.open_session(entry, label),
            Command::EndSession { session, last_seen } => self.expire_session(entry, *session, *last_seen),
            Command::Expire { ino, deadline } => self.expire(entry, *ino, *deadline),
            Command::Tick => Ok(Reply::Done),
            Command::Node(command) => self.apply_node_command(entry, command),
            Command::Snapshot(snapshot_command) if command.is_for_nodes() => {
                self.check_body_and_format(command, body_length)?;
                self.apply_snapshot_command(entry, snapshot_command)
            }
            // All other commands need a session.
            _ => Err(Refusal::SessionEnded),
        }
    }

    fn apply_in_session(&mut self, entry: &Entry, request: &Request, body_length: u64) -> Outcome {
        if let Some(ended) = self.outages.ended.get(&request.session) {
            return self.outcome_after_end(ended, request);
        }
        let session = self.renew_session(entry, request)?;

        // `Queued` commands have numbers of their own, and so need no kept results.
        if let Command::Queued(queued) = &request.command {
            self.check_body_and_format(&request.command, body_length)?;
            return self.apply_queued(entry, queued);
        }

        if request.sequence < session.first_outstanding {
            return Err(Refusal::GivenUp);
        }
        if let Some(kept) = self.kept_reply(request) {
            return kept.clone();
        }
        if session.kept as usize >= SESSION_OUTSTANDING_MAX {
            return Err(Refusal::TooManyOutstanding);
        }

        self.execute_and_keep_result(entry, request, body_length)
    }

    /// Each `?` here returns `Delegated`, which is not kept.
    fn execute_and_keep_result(&mut self, entry: &Entry, request: &Request, body_length: u64) -> Outcome {
        let command = &request.command;
        self.recall_and_refuse_if_any(self.conflicts(command))?;
        let outcome = self.check_body_and_format(command, body_length).and_then(|()| self.execute(entry, command));

        // A command that a quota has refused might fit without the reserves of delegations.
        self.recall_and_refuse_if_any(self.reserves_in_the_way(command, &outcome))?;
        if matches!(outcome, Err(Refusal::LockConflict)) {
            self.recall_overdue_lock_holder(request)?;
        }

        self.keep_reply(request.session, request.sequence, &outcome);
        outcome
    }

    /// If an overdue mount holds the conflicting lock, recall its courtesy, and refuse the request only for the moment.
    fn recall_overdue_lock_holder(&mut self, request: &Request) -> Result<(), Refusal> {
        let Command::Lock { ino, owner, range, mode, pid, .. } = &request.command else { return Ok(()) };
        let wanted = LockHolder { session: request.session, owner: *owner, range: *range, mode: *mode, pid: *pid };
        if let Some(blocked) = self.overdue_lock_holder(*ino, wanted) {
            self.recall_and_refuse_if_any(vec![blocked])?;
        }
        Ok(())
    }

    fn check_body_and_format(&self, command: &Command, body_length: u64) -> Result<(), Refusal> {
        let description = command.describe();
        if description.body_length != body_length || body_length > BODY_BYTES_MAX as u64 {
            return Err(Refusal::Invalid);
        }
        if description.format > self.format { Err(Refusal::Unsupported) } else { Ok(()) }
    }
}
