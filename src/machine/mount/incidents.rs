//! Follows the programs that a loss has hit: restarts them if the mount has that option, and tells the cluster, so that
//! `keelfs status` names them on any machine.

use super::restarts::Restarts;
use crate::fs::{Command, Credentials, HitProgram, Refusal, SessionId};
use crate::fuse::Fences;
use crate::limits::{INCIDENTS_MAX, PROGRAM_NAME_BYTES_MAX, REPORTED_PROGRAMS_MAX};
use crate::proxy::{Failure, Proxy};
use bytes::Bytes;
use std::convert::Infallible;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long one report may take.
const REPORT_TIME: Duration = Duration::from_secs(5);

/// Never returns.
pub async fn follow(fences: Fences, mut restarts: Option<Restarts>, proxy: Proxy) -> Infallible {
    let mut reporter = Reporter { proxy, reported: (SessionId(0), Vec::new()), restarted: Vec::new() };
    loop {
        let fences = fences.clone();
        let check = move || {
            let fenced = fences.processes();
            let restarted = restarts.as_mut().map(|restarts| restarts.check(&fenced)).unwrap_or_default();
            (fenced, restarted, restarts)
        };
        let Ok((fenced, restarted, returned)) = spawn_blocking(check).await else {
            tracing::error!("this mount neither restarts nor reports programs any more: mount again");
            return std::future::pending().await;
        };
        restarts = returned;
        reporter.report(fenced.into_iter().map(|process| process.program).collect(), restarted).await;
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
            Err(why) => tracing::debug!("cannot report the programs that a loss has hit: {why}"),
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
