//! `keelfs status --check` and `--wait`: the verdict for monitoring systems, cron and scripts.

use super::news;
use crate::cli::args::{RemoteArgs, StatusArgs};
use crate::cli::find;
use crate::cli::output::{Output, duration};
use crate::machine::console::warn;
use crate::machine::error::{Context, Exit, ExitError, ExitResult};
use crate::machine::process::within;
use crate::monitor::health::{Member, Problem, State};
use serde::Serialize;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

const WAIT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Serialize)]
struct Verdict {
    state: State,
    summary: String,
    problems: Vec<Problem>,
    /// The problems, for people.
    #[serde(skip)]
    lines: Vec<String>,
    #[serde(skip)]
    are_all_ready: bool,
}

impl Verdict {
    /// Leaves a tenth of the timeout to the caller.
    async fn of(args: &RemoteArgs) -> ExitResult<Verdict> {
        // The requests end earlier still, because their errors say more.
        let shortened = RemoteArgs { timeout: args.timeout / 10 * 8, ..args.clone() };
        let look = async {
            // This looks up names and reads files, and both can hang.
            let remote = spawn_blocking(move || find::cluster(&shortened)).await;
            super::overview(&remote.context(|| "cannot find the cluster".into())??).await
        };
        let late = ExitError::failed(format!("the nodes have not answered within {}", duration(args.timeout)));
        let (overview, _) = timeout(args.timeout / 10 * 9, look).await.unwrap_or(Err(late))?;
        let is_ready = |Member { unready, report, .. }: &Member| !unready && report.mount_failure.is_none();
        let is_known = overview.problems.iter().all(|problem| problem.name != "no-metrics");
        Ok(Verdict {
            are_all_ready: is_known && overview.state != State::Unavailable && overview.nodes.iter().all(is_ready),
            lines: overview.problems.iter().map(|problem| overview.describe(problem)).collect(),
            state: overview.state,
            summary: overview.summary,
            problems: overview.problems,
        })
    }

    fn without_answer(why: ExitError) -> Verdict {
        let problem = Problem::critical("no-answer", why.message, "run `keelfs doctor` on this machine and on a node");
        Verdict {
            state: State::Unavailable,
            summary: "unavailable; no answer from the cluster".into(),
            lines: vec![format!("{}\n{}", problem.what, problem.advice)],
            problems: vec![problem],
            are_all_ready: false,
        }
    }

    fn print(&self, output: Output) -> ExitResult {
        output.show(self, || self.lines.iter().fold(self.summary.clone(), |text, line| text + "\n" + line))
    }
}

/// Exits as monitoring plugins do: with 1 for a warning, and with 2 for anything worse.
pub async fn check(args: StatusArgs, output: Output) -> ExitResult {
    match report(args, output).await {
        Ok(State::Healthy) => Ok(()),
        Ok(State::Attention) => Err(ExitError::new(Exit::Failed, "")),
        Ok(State::Unavailable) => Err(ExitError::new(Exit::Usage, "")),
        Err(why) => Err(ExitError::new(Exit::Usage, why.message)),
    }
}

/// Returns the state that was printed last, by this check or an earlier one.
async fn report(StatusArgs { news, after, remote, .. }: StatusArgs, output: Output) -> ExitResult<State> {
    let begun = Instant::now();
    let verdict = Verdict::of(&remote).await.unwrap_or_else(Verdict::without_answer);
    let Some(file) = news else {
        verdict.print(output)?;
        return Ok(verdict.state);
    };
    let hangs = ExitError::failed(format!("{} does not respond: give --news a file in /run", file.display()));
    let print_news = move || {
        let mut memory = news::Memory::load(&file)?;
        if memory.observe(verdict.state, &verdict.problems, after) {
            verdict.print(output)?;
        }
        memory.save(&file)?;
        Ok(memory.state)
    };
    within(remote.timeout.saturating_sub(begun.elapsed()), print_news).unwrap_or(Err(hangs))
}

/// Other problems, such as a failed backup, are no reason to delay a reboot or an upgrade.
pub async fn wait(args: &RemoteArgs, limit: Duration, output: Output) -> ExitResult {
    let begun = Instant::now();
    // One look could fall between the two notices of a machine that shuts down.
    let mut were_all_ready = false;
    let mut has_told_why = false;
    loop {
        let verdict = match Verdict::of(args).await {
            Err(why) if why.exit == Exit::Usage => return Err(why),
            found => found.unwrap_or_else(Verdict::without_answer),
        };
        if verdict.are_all_ready && were_all_ready {
            return verdict.print(output);
        }
        if !verdict.are_all_ready && begun.elapsed() >= limit {
            verdict.print(output)?;
            let why = format!("not all nodes are ready after {}: stop no further node", duration(limit));
            return Err(ExitError::new(Exit::Unavailable, why));
        }
        if !verdict.are_all_ready && !has_told_why {
            warn(&format!("waiting for all nodes to be ready:\n{}", verdict.lines.join("\n")));
            has_told_why = true;
        }
        were_all_ready = verdict.are_all_ready;
        sleep(WAIT_INTERVAL).await;
    }
}
