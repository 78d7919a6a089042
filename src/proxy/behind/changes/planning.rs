//! Chooses the next step for a command under [write-behind](super): queue it, prepare for that, or send it directly.
//!
//! The client has copies of the inodes that the cluster has *delegated* to it, the *shadow*. If the shadow has all
//! inodes that a command uses, the command runs there, and is queued. Otherwise the client needs a *grant* of the other
//! inodes. It asks its *policy* whether a grant is worthwhile, looks up the unknown names, and looks ahead for inodes
//! that later commands will need. Then the *sender*, the task that sends the queue, asks for the grant.
//!
//! A command that is not queued is *synchronous*: its caller sends it, and waits for the cluster. The [`Reason`] is for
//! the policy and the statistics, and `Reason::Command` just means that the command cannot be queued. All choices are
//! made under the lock of the [`Holder`], which has the shadow, the queue and the policy.

use super::steps::{CommandCall, NextStep, Preparation};
use crate::behind::calls::WriteBehindClient;
use crate::behind::holder::Holder;
use crate::behind::policy::Reason;
use crate::client::caller;
use keelfs_fs::Plan;
use std::time::Instant;

impl WriteBehindClient {
    /// Queue a command if the shadow can execute it, and otherwise say what it needs. `None`: the command must wait for
    /// the sender, which brings a grant, makes space in the queue, or returns a delegation that is no longer usable.
    pub(super) fn try_queue(
        &self,
        holder: &mut Holder,
        call: CommandCall,
        preparation: &mut Preparation,
    ) -> Option<NextStep> {
        let command = call.command;
        // The command of a killed program must not be queued. The synchronous path fails it without sending it.
        if holder.is_closing || caller::is_gone() {
            return Some(NextStep::Synchronous(Reason::Command));
        }

        // Without a delegation, an empty shadow tells what the command needs.
        let mut shadow = &self.empty_shadow;
        if let Some(delegation) = &holder.delegation {
            if !delegation.is_usable() || !holder.queue.has_space() {
                return None;
            }
            shadow = &delegation.shadow;
            // A caller may demand a certain session, but the queue is sent only in the session of the delegation.
            if call.within.is_some_and(|session| session != shadow.session()) {
                return Some(NextStep::Synchronous(Reason::Command));
            }
        }

        // If the kernel caches pages of a file, as for a mapping, the mount tells by the file's version which pages are
        // current. A queued change has no version yet, so the changes of such a file's content are synchronous.
        let is_mapped = |ino| (self.options.needs_versions)(ino);
        let (mut inodes, names) = match shadow.plan(command) {
            Plan::Never => return Some(NextStep::Synchronous(Reason::Command)),
            _ if command.changed_content().is_some_and(is_mapped) => {
                return Some(NextStep::Synchronous(Reason::Mapped));
            }
            // The shadow has all that the command needs. `file` is the file that may get a new version.
            Plan::Ready { file } => {
                // These three records serve only to predict which grants will save time.
                let now = Instant::now();
                let why_synchronous = None;
                holder.policy.note_change(why_synchronous, now);
                for ino in shadow.uses(command) {
                    holder.walk.note_changed(ino, now);
                    holder.policy.bursts.note_used(ino, now);
                }
                return self.execute(holder, call, file).map(NextStep::Done);
            }
            Plan::Lacks { inodes, names } => (inodes, names),
        };

        // The shadow lacks `inodes`, and does not know which inodes have the `names`.
        preparation.forget_granted(|ino| shadow.holds(ino));
        let found = &preparation.found;
        inodes.extend(found.iter().filter_map(|(_, ino)| *ino));

        // Ask the policy first, so that no lookup is made for a grant that the policy would reject.
        if !inodes.is_empty() {
            let allowed = holder.policy.may_ask(&inodes, Instant::now());
            if let Err(reason) = allowed {
                return Some(NextStep::Synchronous(reason));
            }
        }
        if let Some(unknown) = names.into_iter().find(|name| found.iter().all(|(at, _)| at != name)) {
            return Some(NextStep::LookUp(unknown));
        }
        if !preparation.has_looked_ahead
            && let Some(forecast) = holder.walk.forecast(&inodes)
        {
            return Some(NextStep::LookAhead(forecast));
        }

        // Have the sender ask for a grant. If `inodes` is empty, the shadow lacks only numbers for new inodes, which
        // each grant supplies.
        holder.wanted.get_or_insert_default().extend(inodes);
        None
    }
}
