//! Turns incidents into problems for the operator. The program of an incident has lost a lock or changes, or has used a
//! mount that died. It has one of three fates:
//!
//! * It is fenced.
//! * It is *restarted*: the mount has killed the program, so that it starts anew.
//! * It is *stranded*: the program is a container or service that does not work, and waits for a restart by hand.

use super::losses::seconds_of;
use super::problem::Problem;
use keelfs_base::text::printable;
use keelfs_fs::Incident;
use serde::Serialize;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// For how long a restart is shown as a notice. An hour is enough, because a program that does not come back is usually
/// reported as stranded.
const NOTICE_TIME: Duration = Duration::from_secs(3600);

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct IncidentReport {
    /// The machine, the process and the mount point.
    pub client: String,
    /// Since 1970.
    pub seconds: u64,
    pub program: String,
    /// `lost a lock`, `lost changes` or `used a dead mount`.
    pub harm: &'static str,
    pub restarted: bool,
    /// Only for a stranded program: what to do. `program` then also says what is wrong.
    pub advice: Option<String>,
}

impl From<&Incident> for IncidentReport {
    fn from(incident: &Incident) -> IncidentReport {
        let name = incident.program.name.as_str();
        let (program, advice) = if incident.is_stranded() {
            // An incident has no field for advice, so the mount appends the advice to the name: `PROGRAM; ADVICE`.
            let (program, advice) = name.split_once("; ").unwrap_or((name, "restart it"));
            (program, Some(advice))
        } else {
            (name, None)
        };
        IncidentReport {
            client: incident.label.clone(),
            seconds: seconds_of(incident.time),
            program: program.into(),
            advice: advice.map(String::from),
            harm: incident.program.harm.describe(),
            restarted: incident.is_restarted,
        }
    }
}

/// Neighbours in the list share one problem if the same event gave them the same fate.
pub fn problems(incidents: &[IncidentReport], now: SystemTime) -> Vec<Problem> {
    incidents.chunk_by(have_same_fate).filter_map(|group| problem(group, now)).collect()
}

/// A stranded program is always reported alone, because it has its own advice.
fn have_same_fate(a: &IncidentReport, b: &IncidentReport) -> bool {
    let is_same_event = a.client == b.client && a.seconds == b.seconds && a.harm == b.harm;
    // `b` needs no such test: two incidents with the same `harm` and `restarted` are both stranded, or neither is.
    let is_stranded = a.advice.is_some();
    !is_stranded && is_same_event && a.restarted == b.restarted
}

/// `None`: the programs were restarted too long ago.
fn problem(group: &[IncidentReport], now: SystemTime) -> Option<Problem> {
    let IncidentReport { client, seconds, harm, restarted, advice, .. } = group.first()?;
    let client = printable(client.as_bytes());
    let programs: Vec<_> = group.iter().map(|incident| printable(incident.program.as_bytes())).collect();
    let programs = programs.join(", ");
    if let Some(advice) = advice {
        let what = format!("on a mount ({client}), {programs}");
        return Some(Problem::warning("programs-stranded", what, printable(advice.as_bytes())));
    }
    if !restarted {
        let what = format!("a mount ({client}) refuses {programs}, which {harm}");
        let advice = "restart what is named, or it can store nothing";
        return Some(Problem::warning("programs-fenced", what, advice));
    }
    let time = UNIX_EPOCH + Duration::from_secs(*seconds);
    let shown_time = humantime::format_rfc3339_seconds(time);
    let what = format!("at {shown_time}, a mount ({client}) has ended {programs}, which {harm}");
    let advice = "the log of the mount has the details";
    let is_recent = now.duration_since(time).unwrap_or_default() < NOTICE_TIME;
    is_recent.then_some(Problem::notice("programs-restarted", what, advice))
}
