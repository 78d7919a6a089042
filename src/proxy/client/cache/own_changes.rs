//! How the commands of this client, its *own changes*, outdate its cache.
//!
//! The node sends no invalidations for them. So the client works out what such a command touches. All answers about
//! that count as outdated from before the command is sent until after its reply ([`OwnChange`]).
//!
//! Each own change is also reported to the front end. So are the changes of borrowed inodes, whose answers come from
//! the shadow, and bypass the cache.

use super::answers::CacheFill;
use super::parts::{Cache, EVERYTHING, Lease};
use super::replies::Earlier;
use crate::client::changes::Touch;
use bytes::Bytes;
use keelfs_base::bugs::{self, Bug};
use keelfs_fs::{Attributes, Ino, Object, Reply, Request, Sequence, SessionId};

/// A command of this client that is in flight. End it with [`OwnChange::complete`] if its outcome is known.
pub(crate) struct OwnChange<'a> {
    cache: &'a Cache,
    touches: Vec<Touch>,
    outcome: Outcome,
    /// The answers that the reply can update, and the attributes in the reply.
    earlier: Option<Earlier>,
    changed: Option<Attributes>,
}

/// What is known about a command when its [`OwnChange`] is dropped.
#[derive(PartialEq, Eq)]
enum Outcome {
    Known,
    /// The command may still be executed at any time, and no invalidation would tell. So the lease ends.
    Unknown,
}

impl Cache {
    /// Call this before sending the request.
    pub(crate) fn begin_change(&self, request: &Request, body: &Bytes) -> OwnChange<'_> {
        let mut touches = Touch::of(&request.command);
        let mut lease = self.lease.write();
        let after_command = (request.session, Sequence(request.sequence.0 + 1));
        // Concurrent commands can get here in any order. The greater pair is the newer one, because a later session has
        // a higher id.
        lease.next_sequence = lease.next_sequence.max(Some(after_command));
        let earlier = self.earlier_answers(&lease, &request.command, body);
        self.report_own_change(&lease, &touches);
        lease.changes.begin(&touches);
        if bugs::is_enabled(Bug::WriterNotInvalidated) {
            lease.changes.end(&std::mem::take(&mut touches));
        }
        OwnChange { cache: self, touches, outcome: Outcome::Unknown, earlier, changed: None }
    }

    /// Outdate what a queued change of write-behind touches. It counts as in flight until [`Cache::end_queued`].
    pub(crate) fn begin_queued(&self, touches: &[Touch]) {
        let mut lease = self.lease.write();
        self.report_own_change(&lease, touches);
        lease.changes.begin(touches);
    }

    /// End queued changes, which the cluster has confirmed, or which were given up.
    pub(crate) fn end_queued(&self, touches: Vec<Touch>) {
        drop(OwnChange { cache: self, touches, outcome: Outcome::Known, earlier: None, changed: None });
    }

    /// Tell the front end to drop what the shadow has answered about these inodes.
    pub(crate) fn invalidate_shadow_answers(&self, inodes: Vec<Ino>) {
        let objects: Vec<Object> = inodes.into_iter().map(Object::Inode).collect();
        self.report_objects(&self.lease.write(), &objects);
    }

    pub(crate) fn invalidate_all_shadow_answers(&self) {
        // A `CacheGuard` holds this lock for reading while the front end passes an answer on to the kernel.
        let _excludes_cache_guards = self.lease.write();
        (self.on_drop)(EVERYTHING);
    }

    fn report_own_change(&self, lease: &Lease, touches: &[Touch]) {
        if !touches.is_empty() {
            let objects: Vec<Object> = touches.iter().map(Touch::object).collect();
            self.report_objects(lease, &objects);
        }
    }

    /// A list of objects promises the front end that nothing else has changed. Without a lease, the changes of other
    /// clients go unreported, so everything must be dropped.
    fn report_objects(&self, lease: &Lease, objects: &[Object]) {
        let outdated = if lease.is_valid(&self.awake) { Some(objects) } else { EVERYTHING };
        (self.on_drop)(outdated);
    }

    pub(crate) fn next_sequence(&self) -> Option<(SessionId, Sequence)> {
        self.lease.read().next_sequence
    }
}

impl OwnChange<'_> {
    /// The command was executed, or certainly will not be. The rest happens in `drop`.
    pub(crate) fn complete(mut self, reply: Option<&Reply>) {
        if let Some(Reply::Attributes(changed)) = reply {
            self.changed = Some(*changed);
        }
        if !self.touches.is_empty() {
            // Tell the front end a second time, because the shadow may have answered since `begin_change`, without the
            // effect of this command. The write lock waits for the answers that are still on their way to the kernel.
            self.cache.report_own_change(&self.cache.lease.write(), &self.touches);
        }
        self.outcome = Outcome::Known;
    }
}

impl Drop for OwnChange<'_> {
    fn drop(&mut self) {
        if self.touches.is_empty() {
            return;
        }
        let mut lease = self.cache.lease.write();
        if let Some(earlier) = &mut self.earlier {
            earlier.keep_undisturbed(&lease);
        }
        lease.changes.end(&self.touches);
        if let (Some(node), Some(earlier), Some(changed)) = (lease.node, self.earlier.take(), self.changed) {
            self.cache.store_reply(CacheFill { node, requested_at: lease.changes.now }, earlier, changed);
        }
        // Each renewal checks this too, but a client without a lease gets no renewals.
        if lease.changes.is_full() {
            lease.changes.touch_all();
            (self.cache.on_drop)(EVERYTHING);
        }
        if self.outcome == Outcome::Unknown {
            lease.is_abandoned = true;
            self.cache.end_locked_lease(&mut lease);
        }
    }
}
