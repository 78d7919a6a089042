//! The record of programs that mounts have fenced or restarted. It exists only for `keelfs status`.
//!
//! Each report of a mount lists all programs that the mount fences now, so it replaces that part of the mount's earlier
//! reports. Restarts accumulate, until the record is full.

use crate::state::{Entry, State};
use crate::{HitProgram, Incident, Outcome, Refusal, Reply, SessionId};
use keelfs_base::limits::{INCIDENTS_MAX, PROGRAM_NAME_BYTES_MAX, REPORTED_PROGRAMS_MAX};

impl State {
    /// All incidents, oldest first. The fenced programs of an overdue mount are left out, because nobody knows whether
    /// they still run.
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
        for (position, program) in (0..=u32::MAX).zip(fenced.iter().chain(restarted)) {
            let is_restarted = position as usize >= fenced.len();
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

    /// If the record is full, remove its oldest restart, which needs no attention, or else its oldest incident.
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
