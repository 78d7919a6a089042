//! The changes of a scoped client.
//!
//! A command must belong to a session of the client's certificate, and stay within its directory. It is translated for
//! the whole tree, and the attributes in its reply are translated back.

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
        if request.session != NO_SESSION {
            let is_own_session = self.owns_once_applied(request.session, until).await?;
            if !is_own_session {
                return Ok(Err(Refusal::SessionEnded));
            }
        }

        let command = match request.command {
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

    /// The node only adds the client's directory to each grant. The state machine then delegates only what lies within
    /// that directory, and lets the queued changes use nothing else.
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

    /// The inode of the client's directory. If that does not exist, the result is 0, within which nothing lies.
    async fn root_inode(&self, until: Instant) -> Result<Ino, TryError> {
        let find_root = |state: &Arc<State>| {
            let root = state.subtree(&self.scope.path, &no_orphans).map_or(Ino(0), |subtree| subtree.root());
            (root, UNKNOWN_DEPENDENCIES)
        };
        self.scoped.server.with_state(Freshness::Linearizable, until, no_blockers, find_root).await
    }

    /// Check that a command stays within the client's directory, and translate it for the whole tree.
    async fn restrict_command(&self, command: &Command, until: Instant) -> Tried<Command> {
        let may_use_orphan = |ino, version| self.has_used(ino, version);
        let check_and_translate =
            |state: &Arc<State>| compute(|| state.admit(command, &self.scope.path, &may_use_orphan).into_parts());

        // The renewal of a session works even without the directory, and so need not wait for a borrower that may have
        // created it.
        let needs_root = !matches!(command, Command::KeepAlive { .. });
        let blockers = |state: &State| {
            let lacks_root = needs_root && state.subtree(&self.scope.path, &may_use_orphan).is_err();
            if lacks_root { self.blockers_of_root(state) } else { Vec::new() }
        };
        self.scoped.server.with_state(Freshness::Linearizable, until, blockers, check_and_translate).await
    }

    /// Remember the file of a reply, and return its attributes as the client may see them. If this node's state lacks
    /// the directory, they are returned unchanged, because the command has succeeded already.
    async fn show_to_client(&self, attributes: Attributes, until: Instant) -> Attributes {
        self.remember(&attributes);
        let replica = &self.scoped.server.inner.replica;
        // Only the links within the directory count, so this node must know all names of the file. The reply comes from
        // the leader, which may be ahead of this node.
        if attributes.kind != FileKind::Directory && attributes.nlink > 1 {
            replica.wait_applied(attributes.change, until).await;
        }
        let state = replica.state();
        let subtree = state.subtree(&self.scope.path, &no_orphans);
        subtree.map_or(attributes, |subtree| compute(|| subtree.shown(attributes)))
    }
}
