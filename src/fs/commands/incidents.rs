//! The record of programs that mounts have fenced or restarted. It exists only for `keelfs status`.
//!
//! The fenced programs of a report replace those of the mount's previous report. Restarts accumulate until the record
//! is full.

use crate::state::{Entry, State};
use crate::{HitProgram, Incident, Outcome, Refusal, Reply, SessionId};
use keelfs_base::limits::{INCIDENTS_MAX, PROGRAM_NAME_BYTES_MAX, REPORTED_PROGRAMS_MAX};

impl State {
    /// All incidents, oldest first. A fenced program may end, which only its mount can report. So the fenced programs
    /// of an overdue mount are left out.
    pub fn incidents(&self) -> impl Iterator<Item = &Incident> {
        let all = self.outages.incidents.iter().map(|(_, incident)| incident);
        all.filter(|incident| incident.is_restarted || !self.is_overdue(incident.session))
    }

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

    /// Restarts are removed first, because a restarted program needs no attention from an operator.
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
