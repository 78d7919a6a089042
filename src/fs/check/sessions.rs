//! The checks of what belongs to sessions, and must end with them: kept replies, orphans, delegations and locks.

use crate::state::State;
use crate::state::delegations::{Delegations, Share};
use crate::{Broken, Ino, Sequence, SessionId, ensure};
use keelfs_base::limits::SESSION_OUTSTANDING_MAX;
use std::collections::BTreeMap;

impl State {
    pub(super) fn check_sessions(&self) -> Result<(), Broken> {
        self.check_reply_counts()?;
        self.check_records_have_sessions()
    }

    fn check_reply_counts(&self) -> Result<(), Broken> {
        for (id, session) in self.sessions.iter().chain(self.outages.ended.iter()) {
            let kept = self.replies.range((*id, Sequence(0))..=(*id, Sequence(u64::MAX)));
            let mut count = 0_u64;
            let mut has_old_reply = false;
            for ((_, sequence), _) in kept {
                count = count.saturating_add(1);
                has_old_reply |= *sequence < session.first_outstanding;
            }
            let valid = !has_old_reply && count == u64::from(session.kept) && count <= SESSION_OUTSTANDING_MAX as u64;
            ensure("I8", valid, || format!("{id:?} counts {} replies but has {count}, or an old one", session.kept))?;
        }
        Ok(())
    }

    fn check_records_have_sessions(&self) -> Result<(), Broken> {
        let stray = self.lifetimes.iter().find(|(id, _)| !self.session_exists(**id));
        ensure("I20", stray.is_none(), || format!("lifetime of a missing session: {stray:?}"))?;
        let stray = self.outages.courtesies.iter().find(|(id, _)| !self.session_exists(**id));
        ensure("I20", stray.is_none(), || format!("courtesy of a missing session: {stray:?}"))?;
        let stray = self.outages.mounts.iter().find(|(id, _)| !self.session_exists(**id));
        ensure("I20", stray.is_none(), || format!("mount of a missing session: {stray:?}"))?;

        // Only the incident of a restarted program may outlast its session.
        let mut fenced = self.outages.incidents.iter().filter(|(_, incident)| !incident.is_restarted);
        let stray = fenced.find(|(_, incident)| !self.session_exists(incident.session));
        ensure("I20", stray.is_none(), || format!("fenced program of a missing session: {stray:?}"))?;

        let stray =
            self.replies.iter().find(|((id, _), _)| !self.session_exists(*id) && !self.outages.ended.contains(id));
        ensure("I8", stray.is_none(), || format!("reply of a missing session: {stray:?}"))
    }

    pub(super) fn check_holds(&self) -> Result<(), Broken> {
        let mut keepers: BTreeMap<Ino, u32> = BTreeMap::new();
        for ((session, ino), ()) in self.holds.iter() {
            ensure("I7", self.session_exists(*session), || format!("{ino:?} is held by {session:?}, which has ended"))?;
            let count = keepers.entry(*ino).or_default();
            *count = count.saturating_add(1);
        }
        ensure("I7", self.orphans.iter().eq(keepers.iter()), || "wrong number of keepers of an orphan".into())
    }

    pub(super) fn check_delegations(&self) -> Result<(), Broken> {
        let Delegations { active, shares, queues, .. } = &self.delegations;
        let share_count = |id: &SessionId| shares.iter().filter(|((_, borrower), _)| borrower == id).count();
        let is_share_allowed = |ino, id, share| share == Share::Above || self.delegations.borrower(ino) == Some(id);

        // Reserved inode numbers must lie below `next_ino`, or the state would give them to other new inodes too.
        let queues_fit =
            queues.iter().all(|(id, queue)| self.sessions.contains(id) && queue.numbers.end <= self.next_ino);
        let delegations_fit =
            active.iter().all(|(id, delegation)| queues.contains(id) && share_count(id) == delegation.shares as usize);
        let shares_fit =
            shares.iter().all(|((ino, id), share)| active.contains(id) && is_share_allowed(*ino, *id, *share));
        let all_fit = queues_fit && delegations_fit && shares_fit;
        ensure("I21", all_fit, || "the delegations do not match their sessions and inodes".into())
    }

    pub(super) fn check_locks(&self) -> Result<(), Broken> {
        self.locks.check()?;
        for (ino, locks) in self.locks.export() {
            ensure("I13", self.inodes.contains(&ino), || format!("locks on missing {ino:?}"))?;
            let sessions = locks.held().iter().map(|held| &held.lock).chain(locks.waiting()).map(|lock| lock.session);
            for session in sessions {
                ensure("I13", self.session_exists(session), || {
                    format!("{ino:?} is locked by {session:?}, which has ended")
                })?;
            }
        }
        Ok(())
    }
}
