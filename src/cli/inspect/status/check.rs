//! `keelfs status --check` and `--wait`: the verdict for monitoring systems, cron and scripts.
//!
//! A cluster that does not answer is a verdict too, and no error: monitoring needs a result most when everything hangs.

use super::message::{self, ProblemText};
use super::mounts;
use super::news::CheckHistory;
use crate::cli::args::{RemoteArgs, StatusArgs};
use crate::cli::find;
use crate::cli::output::{Output, duration};
use keelfs_machine::cluster::status::overview_with_mounts;
use keelfs_machine::console::{has_lost_reader, warn};
use keelfs_machine::error::{Context, Exit, ExitError, ExitResult};
use keelfs_machine::process::within;
use keelfs_monitor::health::{ClusterHealth, Member, Overview, Problem};
use serde::Serialize;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

const WAIT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
enum Scope {
    Nodes,
    NodesAndLocalMounts,
}

#[derive(Serialize)]
struct Verdict {
    state: ClusterHealth,
    summary: String,
    problems: Vec<Problem>,
    /// The text of each problem, in the order of `problems`.
    #[serde(skip)]
    texts: Vec<ProblemText>,
    /// What `--wait` waits for: all nodes are known to be ready, and have their mounts.
    #[serde(skip)]
    are_all_ready: bool,
}

impl Verdict {
    /// Takes at most nine tenths of the timeout, so that the caller still has time for the file of `--news`.
    async fn of(args: &RemoteArgs, scope: Scope) -> ExitResult<Verdict> {
        // The requests must fail first, because their errors say more than `late` below does.
        let shortened = RemoteArgs { timeout: args.timeout / 10 * 8, ..args.clone() };
        let ask_cluster = async {
            // Finding the cluster looks up names and reads files, and both can hang.
            let joined = spawn_blocking(move || find::cluster(&shortened)).await;
            let remote = joined.context(|| "cannot find the cluster".into())??;
            match scope {
                Scope::Nodes => Ok(overview_with_mounts(&remote).await?.0),
                Scope::NodesAndLocalMounts => mounts::overview_with_local_mounts(args, &remote).await,
            }
        };
        let late = ExitError::failed(format!("the nodes have not answered within {}", duration(args.timeout)));
        let overview = timeout(args.timeout / 10 * 9, ask_cluster).await.unwrap_or(Err(late))?;

        let is_ready = |Member { unready, report, .. }: &Member| !unready && report.mount_failure.is_none();
        // Some faults show only in a node's metrics.
        let has_all_metrics = overview.problems.iter().all(|problem| problem.name != "no-metrics");
        // Without a link between two nodes, the majority may depend on a third.
        let has_all_links = overview.problems.iter().all(|problem| problem.name != "link-down");
        let is_available = overview.state != ClusterHealth::Unavailable;
        Ok(Verdict {
            are_all_ready: has_all_metrics && has_all_links && is_available && overview.nodes.iter().all(is_ready),
            texts: overview.problems.iter().map(|problem| text_of(&overview, problem)).collect(),
            state: overview.state,
            summary: overview.summary,
            problems: overview.problems,
        })
    }

    fn without_answer(why: ExitError) -> Verdict {
        let problem = Problem::critical("no-answer", why.message, "run `keelfs doctor` on this machine and on a node");
        Verdict {
            state: ClusterHealth::Unavailable,
            summary: "unavailable; no answer from the cluster".into(),
            texts: vec![ProblemText { what: problem.what.replace('\n', "; "), advice: problem.advice.clone() }],
            problems: vec![problem],
            are_all_ready: false,
        }
    }

    fn print(&self, output: Output) -> ExitResult {
        output.show(self, || message::complete(self.state, &self.summary, &Vec::from_iter(&self.texts)))
    }

    /// `order` has the positions of the problems, the newest first.
    fn print_news(&self, order: &[usize], output: Output) -> ExitResult {
        let texts: Vec<&ProblemText> = order.iter().map(|position| &self.texts[*position]).collect();
        output.show(self, || message::short(self.state, &self.summary, &texts))
    }
}

fn text_of(overview: &Overview, problem: &Problem) -> ProblemText {
    let what = match problem.node.and_then(|node| overview.report(node)) {
        Some(node) => format!("{}: {}", node.label(), problem.what),
        None => problem.what.clone(),
    };
    ProblemText { what, advice: problem.advice.clone() }
}

/// Monitoring systems expect the exit code 1 for a warning, and 2 for anything worse. [`Exit::Failed`] and
/// [`Exit::Usage`] are used here only because they have these numbers.
pub async fn check(args: StatusArgs, output: Output) -> ExitResult {
    match report(args, output).await {
        Ok(ClusterHealth::Healthy) => Ok(()),
        Ok(ClusterHealth::Attention) => Err(ExitError::new(Exit::Failed, "")),
        Ok(ClusterHealth::Unavailable) => Err(ExitError::new(Exit::Usage, "")),
        Err(why) => Err(ExitError::new(Exit::Usage, why.message)),
    }
}

/// With `--news` and no news, this prints nothing, and returns the state of the last printed verdict. So the exit code
/// changes only with a message.
async fn report(StatusArgs { news, after, remote, .. }: StatusArgs, output: Output) -> ExitResult<ClusterHealth> {
    let begun = Instant::now();
    let verdict = Verdict::of(&remote, Scope::NodesAndLocalMounts).await.unwrap_or_else(Verdict::without_answer);
    let Some(file) = news else {
        verdict.print(output)?;
        return Ok(verdict.state);
    };

    // An error of the file must not hide the verdict.
    let deadline = begun + remote.timeout;
    let mut history = match use_file(&file, deadline, CheckHistory::load) {
        Ok(history) => history,
        Err(why) => {
            let order = CheckHistory::default().newest_first(&verdict.problems);
            verdict.print_news(&order, output)?;
            return Err(why);
        }
    };
    // The order depends on the counts, which `observe` clears if there is news.
    let order = history.newest_first(&verdict.problems);
    let has_news = history.observe(verdict.state, &verdict.problems, after);
    if has_news {
        verdict.print_news(&order, output)?;
    }

    let state = history.state;
    let saved = use_file(&file, deadline, move |file| history.save(file));
    if saved.is_err() && !has_news {
        verdict.print_news(&order, output)?;
    }
    saved?;
    Ok(state)
}

/// The file of `--news` may be on a disk or a mount that hangs.
fn use_file<T: Send + 'static>(
    file: &Path,
    deadline: Instant,
    work: impl FnOnce(&Path) -> ExitResult<T> + Send + 'static,
) -> ExitResult<T> {
    let hangs = ExitError::failed(format!("{} does not respond: give --news a file in /run", file.display()));
    let file = file.to_owned();
    within(deadline.saturating_duration_since(Instant::now()), move || work(&file)).unwrap_or(Err(hangs))
}

/// `--wait`: waits until all nodes are ready. Other problems, such as a failed backup, are no reason to delay a reboot
/// or an upgrade.
pub async fn wait(args: &RemoteArgs, limit: Duration, output: Output) -> ExitResult {
    let begun = Instant::now();
    // Two checks in a row must succeed, because a single one can miss the shutdown of a machine with release 0.10.0 or
    // earlier. Such a machine closes the intent for its mounts before it opens that for its node, and looks ready in
    // between.
    let mut were_all_ready = false;
    let mut has_told_why = false;
    loop {
        let verdict = match Verdict::of(args, Scope::Nodes).await {
            Err(why) if why.exit == Exit::Usage => return Err(why),
            found => found.unwrap_or_else(Verdict::without_answer),
        };
        // Otherwise a cancelled `ssh HOST 'keelfs status --wait && reboot'` would go on later.
        if has_lost_reader() {
            return Err(ExitError::new(
                Exit::Unavailable,
                "the wait has ended, because its output has lost its reader",
            ));
        }
        if verdict.are_all_ready && were_all_ready {
            return verdict.print(output);
        }
        if !verdict.are_all_ready && begun.elapsed() >= limit {
            verdict.print(output)?;
            let why = format!("not all nodes are ready after {}: stop no further node", duration(limit));
            return Err(ExitError::new(Exit::Unavailable, why));
        }
        if !verdict.are_all_ready && !has_told_why {
            let lines: Vec<String> = verdict.texts.iter().map(ProblemText::line).collect();
            warn(&format!("waiting for all nodes to be ready:\n{}", lines.join("\n")));
            has_told_why = true;
        }
        were_all_ready = verdict.are_all_ready;
        sleep(WAIT_INTERVAL).await;
    }
}
