//! The changes of a [*scoped client*](super), whose certificate restricts it to one directory, to reading, or both.
//!
//! Such a client sees its directory as the whole tree. If the directory is `/app`, with the inode 9, then a command
//! that creates a file in the root must create the file in inode 9. So a command is checked, and translated: it must
//! belong to a session of the client's certificate, and stay within the directory. The translated command goes to the
//! ordinary server, and the attributes in its reply are translated back.
//!
//! A deleted file that is still open, an *orphan*, has no path to check. So the node *remembers* which files the client
//! has used, and allows only those files [as orphans](super::orphans).

use super::client::{NO_SESSION, ScopedClient};
use super::orphans::no_orphans;
use crate::delegations::FlushSender;
use crate::requests::{UNKNOWN_DEPENDENCIES, no_blockers};
use bytes::Bytes;
use keelfs_fs::{self as fs, Attributes, Command, FileKind, Ino, QueuedStep, Refusal, Reply, State, only_reads};
use keelfs_protocol::*;
use keelfs_raft::compute;
use std::sync::Arc;
use std::time::Instant;

impl ScopedClient<'_> {
    /// Check a command against the scope, and have it executed.
    pub(super) async fn submit(
        &self,
        request: fs::Request,
        body: Bytes,
        client_time: Option<fs::ClusterTime>,
        until: Instant,
    ) -> Tried<Reply> {
        let server = &self.scoped.server;
        if self.scope.read_only && !only_reads(&request) {
            return Ok(Err(Refusal::ReadOnly));
        }
        // A request without a session, such as `OpenSession`, has no owner to check.
        if request.session != NO_SESSION {
            let is_own_session = self.owns_once_applied(request.session, until).await?;
            if !is_own_session {
                return Ok(Err(Refusal::SessionEnded));
            }
        }

        let command = match request.command {
            // The new label names the certificate, and so records who owns the session.
            Command::OpenSession { label } => Command::OpenSession { label: self.label(&label) },
            command => match self.restrict_command(&command, until).await? {
                Ok(command) => command,
                Err(refusal) => return Ok(Err(refusal)),
            },
        };
        Ok(match server.submit(fs::Request { command, ..request }, body, client_time, until).await? {
            Ok(Reply::Attributes(attributes)) => Ok(Reply::Attributes(self.show_to_client(attributes, until).await)),
            outcome => outcome,
        })
    }

    /// Pass on the queued entries of a mount with write-behind. Such a mount queues changes to the inodes that are
    /// reserved for it by a *delegation*, and asks for the delegation with a *grant* entry.
    ///
    /// The state machine checks these entries, so the node only adds the client's directory to each grant. The state
    /// machine then delegates only what lies within that directory, and lets the queued changes use nothing else.
    pub(super) async fn flush(&self, mut flush: Flush, body: Bytes) -> Tried<Box<fs::DelegationStatus>> {
        let server = &self.scoped.server;
        let until = deadline(flush.wait_ms);
        if self.scope.read_only {
            return Ok(Err(Refusal::ReadOnly));
        }
        let is_own_session = self.owns_once_applied(flush.session, until).await?;
        if !is_own_session {
            return Ok(Err(Refusal::SessionEnded));
        }

        for entry in &mut flush.entries {
            match &mut entry.step {
                QueuedStep::Grant(grant) => grant.within = Some(self.root_inode(until).await?),
                QueuedStep::Changes(changes) => {
                    for created in changes.iter().filter_map(|change| change.made) {
                        self.remember_queued_creation(created);
                    }
                }
                QueuedStep::Return => {}
            }
        }
        server.flush(flush, body, FlushSender::Borrower).await
    }

    /// The inode of the client's directory. If that directory does not exist, the result is 0: no inode has this
    /// number, so nothing lies within it.
    async fn root_inode(&self, until: Instant) -> Result<Ino, TryError> {
        let find_root = |state: &Arc<State>| {
            let root = state.subtree(&self.scope.path, &no_orphans).map_or(Ino(0), |subtree| subtree.root());
            (root, UNKNOWN_DEPENDENCIES)
        };
        self.scoped.server.with_state(Freshness::Linearizable, until, no_blockers, find_root).await
    }

    /// Check that a command stays within the client's directory, and translate it for the whole tree.
    async fn restrict_command(&self, command: &Command, until: Instant) -> Tried<Command> {
        // The check runs like a query: `with_state` first ends the delegations that `blockers` names, and then calls
        // `check_and_translate` with a fresh state. `admit` may take long, and so runs in `compute`.
        let may_use_orphan = |ino, version| self.has_used(ino, version);
        let check_and_translate =
            |state: &Arc<State>| compute(|| state.admit(command, &self.scope.path, &may_use_orphan).into_parts());

        // If the client's directory is missing, its creation may still be in the queue of a mount with write-behind.
        // The renewal of a session works even without the directory, and so need not wait for that mount.
        let needs_root = !matches!(command, Command::KeepAlive { .. });
        let blockers = |state: &State| {
            let lacks_root = needs_root && state.subtree(&self.scope.path, &may_use_orphan).is_err();
            if lacks_root { self.blockers_of_root(state) } else { Vec::new() }
        };
        self.scoped.server.with_state(Freshness::Linearizable, until, blockers, check_and_translate).await
    }

    /// Remember the file of a reply, and return its attributes as the client may see them: the client's directory has
    /// the number of the root, and only the links within that directory count. If this node's state lacks the
    /// directory, neither can be computed. The command has succeeded already, so the attributes are returned unchanged.
    async fn show_to_client(&self, attributes: Attributes, until: Instant) -> Attributes {
        self.remember(&attributes);
        let replica = &self.scoped.server.inner.replica;
        // To count the links of a file with several names, this node must know these names. The reply comes from the
        // leader, so wait until this node has applied the file's last change too.
        if attributes.kind != FileKind::Directory && attributes.nlink > 1 {
            replica.wait_applied(attributes.change, until).await;
        }
        let state = replica.state();
        let subtree = state.subtree(&self.scope.path, &no_orphans);
        subtree.map_or(attributes, |subtree| compute(|| subtree.shown(attributes)))
    }
}
