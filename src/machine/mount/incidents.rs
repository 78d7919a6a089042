//! Tells the cluster of fenced, stranded and restarted programs, so that `keelfs status` names them on any machine.

use super::restarts::Findings;
use crate::fs::{Command, Credentials, Harm, HitProgram, Refusal, SessionId};
use crate::fuse::Fences;
use crate::limits::{INCIDENTS_MAX, PROGRAM_NAME_BYTES_MAX, REPORTED_PROGRAMS_MAX};
use crate::proxy::{Failure, Proxy};
use bytes::Bytes;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long one report may take.
const REPORT_TIME: Duration = Duration::from_secs(5);

/// Never returns.
pub async fn follow(fences: Fences, findings: &Mutex<Findings>, proxy: Proxy) -> Infallible {
    let mut reporter = Reporter { proxy, reported: (SessionId(0), Vec::new()), restarted: Vec::new() };
    loop {
        let fences = fences.clone();
        let fenced = spawn_blocking(move || fences.processes()).await.unwrap_or_default();
        let problems = findings.lock().problems.clone();
        let restarted = std::mem::take(&mut findings.lock().restarted);
        let stranded = problems.into_iter().map(|name| HitProgram { name, harm: Harm::DeadMount });
        reporter.report(fenced.into_iter().map(|process| process.program).chain(stranded).collect(), restarted).await;
        sleep(POLL_INTERVAL).await;
    }
}

struct Reporter {
    proxy: Proxy,
    /// The fenced programs that the cluster knows. It forgets them with the session.
    reported: (SessionId, Vec<HitProgram>),
    /// The restarts that the cluster does not know yet.
    restarted: Vec<HitProgram>,
}

impl Reporter {
    /// What fails now is sent with the next report.
    async fn report(&mut self, fenced: Vec<HitProgram>, restarted: Vec<HitProgram>) {
        self.restarted.extend(restarted);
        self.restarted.truncate(INCIDENTS_MAX);
        let (session, fenced) = (self.proxy.live_session(), within_limits(&fenced));
        let known = if self.reported.0 == session { &self.reported.1[..] } else { &[] };
        if known == fenced && self.restarted.is_empty() {
            return;
        }
        let restarted = within_limits(&self.restarted);
        let sent_restarts = restarted.len();
        let command = Command::ReportPrograms { fenced: fenced.clone(), restarted };
        let deadline = Instant::now() + REPORT_TIME;
        match self.proxy.submit_within(session, Credentials::default(), command, Bytes::new(), deadline).await {
            // Until an upgrade is complete, only the log names the programs.
            Ok(_) | Err(Failure::Refused(Refusal::Unsupported)) => {
                self.reported = (session, fenced);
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
