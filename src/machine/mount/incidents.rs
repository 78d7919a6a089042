//! Tells the cluster which programs on this machine are broken because they have lost a lock, changes or their mount.
//! So `keelfs status` can name them on any machine.
//!
//! A report has two lists:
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
const REPORT_TIME: Duration = Duration::from_secs(5);

pub async fn follow(fences: Fences, findings: &Mutex<Findings>, proxy: Proxy) -> ! {
    let mut reporter = Reporter { proxy, reported_in: None, reported: Vec::new(), restarted: Vec::new() };
    loop {
        let fences = fences.clone();
        let fenced = spawn_blocking(move || fences.processes()).await.unwrap_or_default();
        let problems = findings.lock().problems.clone();
        let restarted = std::mem::take(&mut findings.lock().restarted);

        // The cluster has only one list for fenced programs and the problems of the restart loop. So a problem is sent
        // as a program, and always with the harm `DeadMount`, whatever its cause.
        let problems_as_programs = problems.into_iter().map(|name| HitProgram { name, harm: Harm::DeadMount });
        let affected = fenced.into_iter().map(|process| process.program).chain(problems_as_programs).collect();
        reporter.report(affected, restarted).await;
        sleep(POLL_INTERVAL).await;
    }
}

/// Remembers what the cluster knows, so that a report is sent only if something has changed.
struct Reporter {
    proxy: Proxy,
    /// The cluster forgets a report when its session ends.
    reported_in: Option<SessionId>,
    reported: Vec<HitProgram>,
    /// The restarts that the cluster does not know yet.
    restarted: Vec<HitProgram>,
}

impl Reporter {
    /// After a failure, the next call tries again.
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

fn within_limits(programs: &[HitProgram]) -> Vec<HitProgram> {
    let shorten = |HitProgram { name, harm }: &HitProgram| HitProgram {
        name: name[..name.floor_char_boundary(PROGRAM_NAME_BYTES_MAX)].into(),
        harm: *harm,
    };
    programs.iter().take(REPORTED_PROGRAMS_MAX).map(shorten).collect()
}
