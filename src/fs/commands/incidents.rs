//! The record of programs that mounts refuse, or have restarted. It exists only for `keelfs status`.

use crate::state::{Entry, State};
use crate::{HitProgram, Incident, Outcome, Refusal, Reply, SessionId};
use keelfs_base::limits::{INCIDENTS_MAX, PROGRAM_NAME_BYTES_MAX, REPORTED_PROGRAMS_MAX};

impl State {
    /// Oldest first. It is unknown whether the fenced programs of a silent mount still run, so they are left out.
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
        let is_valid = |programs: &[HitProgram]| {
            programs.len() <= REPORTED_PROGRAMS_MAX
                && programs.iter().all(|program| program.name.len() <= PROGRAM_NAME_BYTES_MAX)
        };
        if !is_valid(fenced) || !is_valid(restarted) {
            return Err(Refusal::Invalid);
        }
        let (session, time) = (entry.session, entry.clock);
        let label = self.sessions.get(&session).ok_or(Refusal::SessionEnded)?.label.to_string();
        self.remove_fenced_programs(session);
        let fenced = fenced.iter().map(|program| (program, false));
        let restarted = restarted.iter().map(|program| (program, true));
        for (position, (program, is_restarted)) in (0..=u32::MAX).zip(fenced.chain(restarted)) {
            self.make_space_for_incident();
            let incident = Incident { session, label: label.clone(), time, program: program.clone(), is_restarted };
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

    /// Restarts are removed first, because they need no attention.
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
