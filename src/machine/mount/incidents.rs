//! Tells the cluster which programs on this machine are broken because they have lost a lock, changes or their mount.
//! So `keelfs status` can name them on any machine.
//!
//! The facts have two sources. The mount knows which programs it has *fenced*: it refuses their calls because of such a
//! loss. And its *restart loop*, a thread, knows which containers and services it has restarted, and which do not work
//! yet. A report has two lists:
//!
//! * The *affected* programs are fenced or do not work now. This list replaces that of the former report.
//! * The *restarted* programs add to those of earlier reports. Up to [`INCIDENTS_MAX`] of them stay queued here until
//!   the cluster has received them.

use super::restarts::Findings;
use bytes::Bytes;
use keelfs_base::limits::{INCIDENTS_MAX, PROGRAM_NAME_BYTES_MAX, REPORTED_PROGRAMS_MAX};
use keelfs_fs::{Command, Credentials, Harm, HitProgram, SessionId};
use keelfs_fuse::Fences;
use keelfs_proxy::Proxy;
use parking_lot::Mutex;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long one report may take.
const REPORT_TIME: Duration = Duration::from_secs(5);

/// Polls the fenced programs and the findings of the restart loop, and reports them. Never returns.
pub async fn follow(fences: Fences, findings: &Mutex<Findings>, proxy: Proxy) -> ! {
    let mut reporter = Reporter { proxy, reported_in: None, reported: Vec::new(), restarted: Vec::new() };
    loop {
        let fences = fences.clone();
        let fenced = spawn_blocking(move || fences.processes()).await.unwrap_or_default();
        let problems = findings.lock().problems.clone();
        let restarted = std::mem::take(&mut findings.lock().restarted);

        // A *problem* is the restart loop's text about a container or service that does not work. The cluster has only
        // one list for fenced programs and problems. So a problem is sent as a program, with the text as its name, and
        // always with the harm `DeadMount`, whatever its cause.
        let problems_as_programs = problems.into_iter().map(|name| HitProgram { name, harm: Harm::DeadMount });
        let affected = fenced.into_iter().map(|process| process.program).chain(problems_as_programs).collect();
        reporter.report(affected, restarted).await;
        sleep(POLL_INTERVAL).await;
    }
}

/// Remembers what the cluster knows, so that a report is sent only if something has changed.
struct Reporter {
    proxy: Proxy,
    /// The session of the last report, if there was one. The cluster forgets the report when that session ends.
    reported_in: Option<SessionId>,
    /// The affected programs of the last report.
    reported: Vec<HitProgram>,
    /// The restarts that the cluster does not know yet.
    restarted: Vec<HitProgram>,
}

impl Reporter {
    /// Sends a report, unless the cluster knows everything. After a failure, the next call tries again.
    async fn report(&mut self, affected: Vec<HitProgram>, restarted: Vec<HitProgram>) {
        self.restarted.extend(restarted);
        // The cluster would not remember more than this anyway.
        self.restarted.truncate(INCIDENTS_MAX);
        let session = self.proxy.live_session();
        let affected = within_limits(&affected);
        let affected_in_cluster = if self.reported_in == Some(session) { &self.reported[..] } else { &[] };
        if affected_in_cluster == affected && self.restarted.is_empty() {
            return;
        }

        let restarted = within_limits(&self.restarted);
        let sent_restarts = restarted.len();
        let command = Command::ReportPrograms { fenced: affected.clone(), restarted };
        let deadline = Instant::now() + REPORT_TIME;
        match self.proxy.submit_within(session, Credentials::default(), command, Bytes::new(), deadline).await {
            Ok(_) => {
                self.reported_in = Some(session);
                self.reported = affected;
                self.restarted.drain(..sent_restarts);
            }
            Err(why) => tracing::debug!("cannot report the programs that a loss affects: {why}"),
        }
    }
}

/// Cuts a list, and each name in it, to the sizes that the cluster accepts.
fn within_limits(programs: &[HitProgram]) -> Vec<HitProgram> {
    let shorten = |HitProgram { name, harm }: &HitProgram| HitProgram {
        name: name[..name.floor_char_boundary(PROGRAM_NAME_BYTES_MAX)].into(),
        harm: *harm,
    };
    programs.iter().take(REPORTED_PROGRAMS_MAX).map(shorten).collect()
}
