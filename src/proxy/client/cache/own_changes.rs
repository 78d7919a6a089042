//! How the commands of this client outdate its cache.
//!
//! The client caches answers while it has a *lease*, during which its node sends an invalidation for each change by
//! others. The node sends none for the client's *own changes*, the commands that the client has sent itself.
//!
//! So the client works out what such a command *touches*: the inodes and names that it changes, or for a write, the
//! file's attributes and the written range. All answers about these count as outdated from before the command is sent
//! until after its reply ([`OwnChange`]). Some [replies](super::replies) are cached.
//!
//! The *front end*, such as a mount, passes answers on to the kernel, which caches them too. So each own change is
//! also reported to the front end, through its callback `Cache::on_drop`, which drops the answers there.
//!
//! With write-behind, the front end also gets answers that bypass the cache: they come from the *shadow*, the client's
//! in-memory copy of the inodes that are delegated to it. The changes of those inodes are reported in the same way.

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
    /// The command was executed, or certainly will not be.
    Known,
    /// The command may still be executed at any time, and no invalidation would tell. So the lease ends, and with it
    /// the use of all cached answers.
    Unknown,
}

impl Cache {
    /// Outdate what an own command touches, as long as the returned [`OwnChange`] exists. Call this before
    /// sending the request.
    pub(crate) fn begin_change(&self, request: &Request, body: &Bytes) -> OwnChange<'_> {
        let mut touches = Touch::of(&request.command);
        let mut lease = self.lease.write();
        let after_command = (request.session, Sequence(request.sequence.0 + 1));
        // Advance `Lease::next_sequence` past this command. Concurrent commands can get here in any order, so keep
        // the greater pair. That is the newer one, also across sessions, because a later session has a higher id.
        lease.next_sequence = lease.next_sequence.max(Some(after_command));
        let earlier = self.earlier_answers(&lease, &request.command, body);
        self.report_own_change(&lease, &touches);
        lease.changes.begin(&touches);
        // A deliberate bug that the tests must find: answers may be cached again while the command is in flight.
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
        // They end like any other own change, by the `drop` of an `OwnChange`.
        drop(OwnChange { cache: self, touches, outcome: Outcome::Known, earlier: None, changed: None });
    }

    /// Tell the front end to drop what the shadow has answered about these inodes.
    pub(crate) fn invalidate_shadow_answers(&self, inodes: Vec<Ino>) {
        let objects: Vec<Object> = inodes.into_iter().map(Object::Inode).collect();
        self.report_objects(&self.lease.write(), &objects);
    }

    /// Tell the front end to drop everything, which includes all answers of the shadow.
    pub(crate) fn invalidate_all_shadow_answers(&self) {
        // A `CacheGuard` holds this lock for reading while the front end passes an answer on to the kernel.
        let _excludes_cache_guards = self.lease.write();
        (self.on_drop)(EVERYTHING);
    }

    /// Tell the front end of an own change.
    fn report_own_change(&self, lease: &Lease, touches: &[Touch]) {
        if !touches.is_empty() {
            let objects: Vec<Object> = touches.iter().map(Touch::object).collect();
            self.report_objects(lease, &objects);
        }
    }

    /// Call `on_drop`. A list of objects promises the front end that the lease still lasts, and so that nothing else
    /// has changed. Without a lease, the changes of other clients go unreported, so everything must be dropped.
    fn report_objects(&self, lease: &Lease, objects: &[Object]) {
        let outdated = if lease.is_valid(&self.awake) { Some(objects) } else { EVERYTHING };
        (self.on_drop)(outdated);
    }

    /// The client's newest session, and the first sequence number that it has not used yet. The client tells the node
    /// to send no invalidations for the commands from that number on, because [`Cache::begin_change`] covers them.
    pub(crate) fn next_sequence(&self) -> Option<(SessionId, Sequence)> {
        self.lease.read().next_sequence
    }
}

impl OwnChange<'_> {
    /// End the change, whose command was executed, or certainly will not be. The rest happens in `drop`.
    pub(crate) fn complete(mut self, reply: Option<&Reply>) {
        if let Some(Reply::Attributes(changed)) = reply {
            self.changed = Some(*changed);
        }
        if !self.touches.is_empty() {
            // Tell the front end a second time, because the shadow may have answered since `begin_change`. This command
            // has bypassed the shadow, so that answer lacks its effect. The write lock waits for each `CacheGuard`, and
            // so for the answers that are still on their way to the kernel.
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
        // `lease.changes` records when each object was last touched, and must stay bounded. A full record is emptied by
        // counting everything as touched. Each renewal of the lease checks for that, but a client without a lease gets
        // no renewals. So check here too.
        if lease.changes.is_full() {
            lease.changes.touch_all();
            (self.cache.on_drop)(EVERYTHING);
        }
        if self.outcome == Outcome::Unknown {
            // The mark keeps the next renewal from reviving this lease. The client must get a new one.
            lease.is_abandoned = true;
            self.cache.end_locked_lease(&mut lease);
        }
    }
}
