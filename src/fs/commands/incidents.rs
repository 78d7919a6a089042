//! The record of programs that mounts have fenced or restarted. It exists only for `keelfs status`.
//!
//! When a mount has lost a program's lock or changes, it fences the program (refuses its further changes), and may
//! restart it. The mount reports both to the cluster, which keeps one [`Incident`] for each program.
//!
//! A report has two lists. `fenced` has all programs that the mount fences now, and so replaces the list of the mount's
//! previous report. `restarted` has only the restarts since the previous report, so restarts accumulate until the
//! record is full.

use crate::state::{Entry, State};
use crate::{HitProgram, Incident, Outcome, Refusal, Reply, SessionId};
use keelfs_base::limits::{INCIDENTS_MAX, PROGRAM_NAME_BYTES_MAX, REPORTED_PROGRAMS_MAX};

impl State {
    /// All incidents, oldest first. A restart is a past event, and stays true. But a fenced program may end, which only
    /// its mount can report. So the fenced programs of a mount are left out while the mount is overdue (silent beyond
    /// the lifetime of its session).
    pub fn incidents(&self) -> impl Iterator<Item = &Incident> {
        let all = self.outages.incidents.iter().map(|(_, incident)| incident);
        all.filter(|incident| incident.is_restarted || !self.is_overdue(incident.session))
    }

    /// Record the report of the mount that has sent this entry.
    pub(super) fn report_programs(
        &mut self,
        entry: &Entry,
        fenced: &[HitProgram],
        restarted: &[HitProgram],
    ) -> Outcome {
        if !is_within_limits(fenced) || !is_within_limits(restarted) {
            return Err(Refusal::Invalid);
        }
        let session = entry.session;
        let label = self.sessions.get(&session).ok_or(Refusal::SessionEnded)?.label.to_string();

        self.remove_fenced_programs(session);
        let fenced = fenced.iter().map(|program| (program, false));
        let restarted = restarted.iter().map(|program| (program, true));
        // The key of an incident is the entry and the position in the report, so the incidents are ordered by age.
        for (position, (program, is_restarted)) in (0..=u32::MAX).zip(fenced.chain(restarted)) {
            self.make_space_for_incident();
            let incident =
                Incident { session, label: label.clone(), time: entry.clock, program: program.clone(), is_restarted };
            self.outages.incidents.insert((entry.index, position), incident);
        }
        Ok(Reply::Done)
    }

    pub(super) fn remove_fenced_programs(&mut self, session: SessionId) {
        let incidents = &mut self.outages.incidents;
        let fenced = incidents.iter().filter(|(_, incident)| incident.session == session && !incident.is_restarted);
        let keys: Vec<_> = fenced.map(|(key, _)| *key).collect();
        for key in keys {
            incidents.remove(&key);
        }
    }

    /// If the record is full, remove one incident. That is the oldest restart, because a restarted program needs no
    /// attention from an operator. If there is no restart, it is the oldest fenced program.
    fn make_space_for_incident(&mut self) {
        let incidents = &mut self.outages.incidents;
        if incidents.len() < INCIDENTS_MAX {
            return;
        }
        let restart = incidents.iter().find(|(_, incident)| incident.is_restarted);
        let oldest = restart.or_else(|| incidents.iter().next()).map(|(key, _)| *key);
        if let Some(oldest) = oldest {
            incidents.remove(&oldest);
        }
    }
}

fn is_within_limits(programs: &[HitProgram]) -> bool {
    programs.len() <= REPORTED_PROGRAMS_MAX
        && programs.iter().all(|program| program.name.len() <= PROGRAM_NAME_BYTES_MAX)
}
