//! Applying a log entry: its times, and exactly-once execution. [`dispatch`] then executes the command.
//!
//! Exactly-once execution follows Ongaro's thesis, section 6.3, as LogCabin implements it. A session keeps the result
//! of each request until its client reports with `first_outstanding` that it no longer needs the result. For example, a
//! client sends an `Append` with the sequence number 7, loses its connection, and sends the request again. The log then
//! has the request twice, but the second entry only returns the kept result of the first.
//!
//! A request is not executed if its session has ended, or if its client has abandoned it: its sequence number is below
//! `first_outstanding`.
//!
//! A refusal is kept like any other result. But two refusals hold only for the moment, and are not kept, so that the
//! request may be executed when it arrives again:
//!
//! * `TooManyOutstanding`: the session keeps too many results already.
//! * `Delegated`: another mount has something that the request needs, and can be made to give it up. The state then
//!   records a *recall*, which says that somebody waits for that mount.

mod dispatch;

use crate::state::events::Events;
use crate::state::{Entry, State};
use crate::{Command, LockHolder, NANOS_PER_SECOND, Outcome, Refusal, Reply, Request, SessionId, Stamp, Timestamp};
use keelfs_base::limits::{BODY_BYTES_MAX, SESSION_OUTSTANDING_MAX};

/// The session id in a request that belongs to no session.
const NO_SESSION: SessionId = SessionId(0);

impl State {
    /// Apply one committed request. Equal states, stamps, requests and body lengths give equal results on all replicas.
    ///
    /// `body_length` is the length of the entry's body. A command that states another length is refused with `Invalid`.
    ///
    /// The applied index becomes `stamp.index` whatever the result. If `stamp.index` is not above the applied index,
    /// the request is refused with `Invalid` and nothing changes.
    pub fn apply(&mut self, stamp: Stamp, request: &Request, body_length: u64) -> Outcome {
        // The state has only the events (for `keelfs watch`) of the latest entry.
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
            // The next two fields matter only for the queued changes of write-behind. Several such changes share one
            // body, each from its `body_offset` on, and `made` is the number that the mount has chosen for a new inode.
            body_offset: 0,
            made: None,
        };
        if request.session == NO_SESSION {
            self.apply_outside_session(&entry, &request.command, body_length)
        } else {
            self.apply_in_session(&entry, request, body_length)
        }
    }

    /// Take over the index and the times of an entry. The state has three times:
    ///
    /// * `cluster` is the cluster time, which never falls.
    /// * `clock` is the leader's wall clock, which may jump in either direction.
    /// * `wall` is the time that changed files get. It follows `clock`, but rises with each entry, unless the leader's
    ///   clock was set far back.
    fn advance(&mut self, stamp: Stamp) {
        self.applied = stamp.index;
        self.cluster = self.cluster.max(stamp.cluster);
        let nanos = stamp.wall.nanos.min(NANOS_PER_SECOND.saturating_sub(1));
        self.clock = Timestamp { seconds: stamp.wall.seconds, nanos };
        self.wall = self.next_wall(self.clock);
        // A lock that is granted from now on gets at least the index of this entry as its fencing token.
        if self.rules().has_global_tokens() {
            self.locks.raise_tokens(stamp.index);
        }
    }

    /// Apply `OpenSession`, or a command of a node. No result is kept for these.
    fn apply_outside_session(&mut self, entry: &Entry, command: &Command, body_length: u64) -> Outcome {
        // A rewrite, which defragments a file, is the only such command with a body. It changes no inode, so it
        // conflicts with no delegation.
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
            // The leader proposes some snapshot commands itself. The others come from clients, and need a session.
            Command::Snapshot(snapshot_command) if command.is_for_nodes() => {
                self.check_body_and_format(command, body_length)?;
                self.apply_snapshot_command(entry, snapshot_command)
            }
            // All other commands need a session.
            _ => Err(Refusal::SessionEnded),
        }
    }

    fn apply_in_session(&mut self, entry: &Entry, request: &Request, body_length: u64) -> Outcome {
        // The session of a mount may expire before the result of a request has reached the mount. So the state keeps
        // the results of such a session, and a repeated request can learn whether it was executed.
        if let Some(ended) = self.outages.ended.get(&request.session) {
            return self.outcome_after_end(ended, request);
        }
        // Record that the session is alive, take over the request's `first_outstanding`, and drop the results below it.
        let session = self.renew_session(entry, request)?;

        // A mount with write-behind numbers its `Queued` commands itself, and `apply_queued` executes each number only
        // once. So these commands need no kept results.
        if let Command::Queued(queued) = &request.command {
            self.check_body_and_format(&request.command, body_length)?;
            return self.apply_queued(entry, queued);
        }

        // Execute the request at most once.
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

    /// Execute a request that has no kept result. Each `?` here returns `Delegated`, which is not kept.
    ///
    /// A *delegation* lends inodes to a mount for write-behind, and reserves space for it in quotas. If the request
    /// needs either, the delegation is recalled, and the mount then returns it.
    fn execute_and_keep_result(&mut self, entry: &Entry, request: &Request, body_length: u64) -> Outcome {
        let command = &request.command;
        self.recall_and_refuse_if_any(self.conflicts(command))?;
        let outcome = self.check_body_and_format(command, body_length).and_then(|()| self.execute(entry, command));

        // A command that a quota has refused might fit without the space that delegations have reserved in the quota.
        self.recall_and_refuse_if_any(self.reserves_in_the_way(command, &outcome))?;
        if matches!(outcome, Err(Refusal::LockConflict)) {
            self.recall_overdue_lock_holder(request)?;
        }

        self.keep_reply(request.session, request.sequence, &outcome);
        outcome
    }

    /// If an *overdue* mount holds the conflicting lock, recall that mount, and refuse the request only for the moment.
    ///
    /// An overdue mount has been silent beyond the lifetime of its session. The session lives on only while no other
    /// client needs what it holds. So after the recall, the leader ends the session.
    fn recall_overdue_lock_holder(&mut self, request: &Request) -> Result<(), Refusal> {
        let Command::Lock { ino, owner, range, mode, pid, .. } = &request.command else { return Ok(()) };
        let wanted = LockHolder { session: request.session, owner: *owner, range: *range, mode: *mode, pid: *pid };
        if let Some(blocked) = self.overdue_lock_holder(*ino, wanted) {
            self.recall_and_refuse_if_any(vec![blocked])?;
        }
        Ok(())
    }

    /// Check that the body has the length that the command states, and that the format of the state has the command.
    fn check_body_and_format(&self, command: &Command, body_length: u64) -> Result<(), Refusal> {
        let description = command.describe();
        if description.body_length != body_length || body_length > BODY_BYTES_MAX as u64 {
            return Err(Refusal::Invalid);
        }
        if description.format > self.format { Err(Refusal::Unsupported) } else { Ok(()) }
    }
}
