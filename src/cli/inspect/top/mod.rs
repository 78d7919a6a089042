//! `keelfs top`: the state of all nodes and mounts, live. It shows the same as the status page.
//!
//! A task samples the cluster at each interval, and sends an [`Overview`], or `None` if no node responds. On a
//! terminal, each sample redraws the screen. Without a terminal, one report is printed, as for a mail. With `--json`,
//! each sample is one line.

mod screen;

use super::sessions::{or_dash, rate_cells};
use crate::cli::args::TopArgs;
use crate::cli::find;
use crate::cli::output::{Output, columns, duration, for_stdout};
use crate::machine::console::raw;
use crate::machine::error::{Context, Exit, ExitError, ExitResult};
use crate::monitor::health::clients::{ClientReport, PathReport};
use crate::monitor::health::{ClusterHealth, Member, Overview, Rate, Watch};
use crate::node::signals::Signals;
use crate::text::size;
use screen::{Colour, Screen, ScreenLine};
use std::io::{IsTerminal, stdout};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::{Receiver, channel};
use tokio::time::sleep;

/// A single report compares two samples that are so far apart.
const SINGLE_INTERVAL: Duration = Duration::from_secs(1);
/// A shorter interval would show the work of `top` itself.
const INTERVAL_MIN: Duration = Duration::from_millis(200);

/// `keelfs top`
pub async fn top(args: TopArgs, output: Output) -> ExitResult {
    let remote = find::cluster(&args.remote)?;
    remote.check_access().await?;
    let watch = Watch::new(remote.client().clone()).with_paths(args.paths);
    let is_terminal = stdout().is_terminal();
    let interval = if is_terminal || output.json { args.interval.max(INTERVAL_MIN) } else { SINGLE_INTERVAL };
    let overviews = start_sampling(watch, interval);
    if output.json {
        print_json(overviews).await
    } else if is_terminal {
        show(overviews).await
    } else {
        print_once(overviews).await
    }
}

/// Starts the task that takes the samples. A sample may take seconds when nodes hang, and the terminal must respond
/// meanwhile.
fn start_sampling(mut watch: Watch, interval: Duration) -> Receiver<Option<Overview>> {
    let (sender, receiver) = channel(1);
    tokio::spawn(async move {
        loop {
            // The interval includes the time of the sample.
            let pause = sleep(interval);
            let overview = watch.sample().await;
            let sent = sender.send(overview).await;
            if sent.is_err() {
                return;
            }
            pause.await;
        }
    });
    receiver
}

async fn print_json(mut overviews: Receiver<Option<Overview>>) -> ExitResult {
    while let Some(overview) = overviews.recv().await {
        let mut line = serde_json::to_vec(&overview).context(|| "cannot write the result as JSON".into())?;
        line.push(b'\n');
        let has_reader = raw(&line)?;
        if !has_reader {
            break;
        }
    }
    Ok(())
}

async fn print_once(mut overviews: Receiver<Option<Overview>>) -> ExitResult {
    // Skip the first sample: rates need two.
    overviews.recv().await;
    let overview = overviews.recv().await.flatten();
    let overview = overview.ok_or_else(|| ExitError::new(Exit::Unavailable, "no node responds"))?;
    let text: String = report(&overview).into_iter().map(|line| line.text + "\n").collect();
    raw(text.as_bytes()).map(drop)
}

async fn show(mut overviews: Receiver<Option<Overview>>) -> ExitResult {
    let mut signals = Signals::listen()?;
    let mut resized = signal(SignalKind::window_change()).context(|| "cannot listen for signals".into())?;
    let mut screen = Screen::open()?;
    let mut lines = vec![ScreenLine::plain("asking the nodes …")];
    loop {
        screen.draw(&lines)?;
        tokio::select! {
            overview = overviews.recv() => match overview.flatten() {
                Some(overview) => lines = report(&overview),
                None => lines = vec![ScreenLine::plain("no node responds")],
            },
            _ = resized.recv() => {}
            () = screen.quit() => return Ok(()),
            () = signals.next() => return Ok(()),
        }
    }
}

fn report(overview: &Overview) -> Vec<ScreenLine> {
    let colour = match overview.state {
        ClusterHealth::Healthy => Colour::Good,
        ClusterHealth::Attention => Colour::Warning,
        ClusterHealth::Unavailable => Colour::Bad,
    };
    let mut lines = vec![
        ScreenLine { text: overview.summary.clone(), colour },
        ScreenLine::plain(totals(overview)),
        ScreenLine::plain(""),
    ];
    let tables = match &overview.paths {
        Some(paths) if paths.is_empty() => "no changes are known: there are none, or the certificate is scoped".into(),
        Some(paths) => table_of_paths(paths),
        None if overview.clients.is_empty() => table(overview),
        None => format!("{}\n\n{}", table(overview), table_of_clients(&overview.clients)),
    };
    lines.extend(tables.lines().map(ScreenLine::plain));
    if !overview.problems.is_empty() {
        lines.push(ScreenLine::plain(""));
    }
    lines.extend(overview.problems.iter().map(|problem| ScreenLine::plain(overview.describe(problem))));
    lines
}

/// One line about the whole cluster: how much the nodes do, and what they store.
fn totals(Overview { rates, storage, .. }: &Overview) -> String {
    let rates = rates.map(|rates| [rate_text("changes", rates.changes), rate_text("reads", rates.reads)]);
    let stored = storage.files.zip(storage.file_bytes).map(|(files, bytes)| format!("{files} files, {}", size(bytes)));
    rates.into_iter().flatten().chain(stored).collect::<Vec<_>>().join("; ")
}

fn rate_text(what: &str, rate: Rate) -> String {
    let time = rate.milliseconds.map(|time| format!(", {time:.1} ms each"));
    format!("{:.0} {what}/s{}, {}/s", rate.per_second, time.unwrap_or_default(), size(rate.bytes_per_second as u64))
}

fn table_of_clients(clients: &[ClientReport]) -> String {
    columns(
        ["MACHINE", "CLIENT", "RELEASE", "OPTIONS", "CHANGES/S", "WRITTEN/S"],
        clients.iter().map(client_row).collect(),
    )
}

fn client_row(ClientReport { machine, purpose, release, options, rates, .. }: &ClientReport) -> [String; 6] {
    let [changes, bytes] = rate_cells(*rates);
    [machine.clone(), purpose.clone(), or_dash(release.clone()), or_dash(options.clone()), changes, bytes]
}

fn table_of_paths(paths: &[PathReport]) -> String {
    columns(["CHANGES/S", "WRITTEN/S", "MACHINE", "CLIENT", "PATH"], paths.iter().map(path_row).collect())
}

fn path_row(PathReport { path, machine, purpose, rates }: &PathReport) -> [String; 5] {
    let [changes, bytes] = rate_cells(*rates);
    [changes, bytes, machine.clone(), purpose.clone(), path.clone().unwrap_or("(files without a name)".into())]
}

fn table(Overview { nodes, .. }: &Overview) -> String {
    let heads = ["NODE", "ADDRESS", "NAME", "ROLE", "LAG", "USED", "FREE", "CHANGES/S", "READS/S", "BYTES/S"];
    columns(heads, nodes.iter().map(row).collect())
}

fn row(Member { report, name, rates, .. }: &Member) -> [String; 10] {
    let rate = |rate: Option<Rate>| or_dash(rate.map(|rate| format!("{:.0}", rate.per_second)));
    let free = match report.storage_full {
        Some(true) => Some("full".into()),
        _ => report.free_bytes.map(size),
    };
    [
        report.id.to_string(),
        report.host.clone(),
        or_dash(Some(for_stdout(name.as_bytes()))),
        match report.down_seconds {
            Some(seconds) => format!("down for {}", duration(Duration::from_secs(seconds))),
            None => report.role_and_kind(),
        },
        or_dash(report.lag.map(|lag| lag.to_string())),
        or_dash(report.log_bytes.map(size)),
        or_dash(free),
        rate(rates.map(|rates| rates.changes)),
        rate(rates.map(|rates| rates.reads)),
        or_dash(rates.map(|rates| size((rates.changes.bytes_per_second + rates.reads.bytes_per_second) as u64))),
    ]
}
