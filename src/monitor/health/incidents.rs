//! Programs that mounts refuse after a loss, or have restarted.

use super::losses::{NOTICE_TIME, seconds_of};
use super::problem::{Problem, Severity};
use crate::fs::Incident;
use crate::text::printable;
use serde::Serialize;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct IncidentReport {
    /// The machine, the process and the mount point.
    pub client: String,
    /// Since 1970.
    pub seconds: u64,
    pub program: String,
    /// `lost a lock`, `lost changes` or `used a dead mount`.
    pub harm: &'static str,
    /// If not, the program is still fenced.
    pub restarted: bool,
}

impl From<&Incident> for IncidentReport {
    fn from(incident: &Incident) -> IncidentReport {
        IncidentReport {
            client: incident.label.clone(),
            seconds: seconds_of(incident.time),
            program: incident.program.name.clone(),
            harm: incident.program.harm.describe(),
            restarted: incident.is_restarted,
        }
    }
}

/// One problem for all programs that have met the same fate together.
pub fn problems(incidents: &[IncidentReport], now: SystemTime) -> Vec<Problem> {
    let have_same_fate = |a: &IncidentReport, b: &IncidentReport| {
        (&a.client, a.seconds, a.harm, a.restarted) == (&b.client, b.seconds, b.harm, b.restarted)
    };
    incidents.chunk_by(have_same_fate).filter_map(|group| problem(group, now)).collect()
}

/// `None`: it is too long ago.
fn problem(group: &[IncidentReport], now: SystemTime) -> Option<Problem> {
    let IncidentReport { client, seconds, harm, restarted, .. } = group.first()?;
    let client = printable(client.as_bytes());
    let programs: Vec<_> = group.iter().map(|incident| printable(incident.program.as_bytes())).collect();
    let programs = programs.join(", ");
    if !restarted {
        let what = format!("a mount ({client}) refuses {programs}, which {harm}");
        let advice = "restart what is named, or it can store nothing".into();
        return Some(Problem { severity: Severity::Warning, node: None, what, advice });
    }
    let time = UNIX_EPOCH + Duration::from_secs(*seconds);
    let shown_time = humantime::format_rfc3339_seconds(time);
    let what = format!("at {shown_time}, a mount ({client}) has killed {programs}, which {harm}");
    let advice = "its engine or systemd restarts what has a restart policy".into();
    let is_recent = now.duration_since(time).unwrap_or_default() < NOTICE_TIME;
    is_recent.then_some(Problem { severity: Severity::Notice, node: None, what, advice })
}
