//! `keelfs top`: the state of all nodes and mounts, live. It shows the same as the status page.
//!
//! Without a terminal it prints one report, for a mail or a ticket; with `--json`, one line for each look.

mod screen;

use super::sessions::{or_dash, rate_cells};
use crate::cli::args::TopArgs;
use crate::cli::find;
use crate::cli::output::{Output, columns, duration, for_stdout};
use crate::machine::console::raw;
use crate::machine::error::{Context, Exit, ExitError, ExitResult};
use crate::monitor::health::clients::{ClientReport, PathReport};
use crate::monitor::health::{Member, Overview, Rate, State, Watch};
use crate::node::signals::Signals;
use crate::text::size;
use screen::{Colour, Screen, ScreenLine};
use std::io::{IsTerminal, stdout};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::{Receiver, channel};
use tokio::time::sleep;

/// A single report compares two looks that are so far apart.
const SINGLE_INTERVAL: Duration = Duration::from_secs(1);
/// A shorter interval would show the work of `top` itself.
const INTERVAL_MIN: Duration = Duration::from_millis(200);

/// `keelfs top`
pub async fn top(args: TopArgs, output: Output) -> ExitResult {
    let remote = find::cluster(&args.remote)?;
    remote.check_access().await?;
    let watch = Watch::new(remote.client().clone()).with_paths(args.paths);
    let live = stdout().is_terminal();
    let interval = if live || output.json { args.interval.max(INTERVAL_MIN) } else { SINGLE_INTERVAL };
    let overviews = look_again(watch, interval);
    match (output.json, live) {
        (true, _) => print_json(overviews).await,
        (false, true) => show(overviews).await,
        (false, false) => print_once(overviews).await,
    }
}

/// A look may take seconds when nodes hang. The terminal must respond meanwhile, so this is a task of its own.
fn look_again(mut watch: Watch, interval: Duration) -> Receiver<Option<Overview>> {
    let (sender, receiver) = channel(1);
    tokio::spawn(async move {
        loop {
            let pause = sleep(interval);
            if sender.send(watch.sample().await).await.is_err() {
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
        if !raw(&line)? {
            break;
        }
    }
    Ok(())
}

async fn print_once(mut overviews: Receiver<Option<Overview>>) -> ExitResult {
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
        State::Healthy => Colour::Good,
        State::Attention => Colour::Warning,
        State::Unavailable => Colour::Bad,
    };
    let mut lines = vec![
        ScreenLine { text: overview.summary.clone(), colour },
        ScreenLine::plain(work(overview)),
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

/// How much the nodes do, and what they store.
fn work(Overview { rates, storage, .. }: &Overview) -> String {
    let rate = |what, rate: Rate| {
        let time = rate.milliseconds.map(|time| format!(", {time:.1} ms each"));
        format!("{:.0} {what}/s{}, {}/s", rate.per_second, time.unwrap_or_default(), size(rate.bytes_per_second as u64))
    };
    let rates = rates.map(|rates| [rate("changes", rates.changes), rate("reads", rates.reads)]);
    let stored = storage.files.zip(storage.file_bytes).map(|(files, bytes)| format!("{files} files, {}", size(bytes)));
    rates.into_iter().flatten().chain(stored).collect::<Vec<_>>().join("; ")
}

fn table_of_clients(clients: &[ClientReport]) -> String {
    let row = |ClientReport { machine, purpose, release, options, rates, .. }: &ClientReport| {
        let [changes, bytes] = rate_cells(*rates);
        [machine.clone(), purpose.clone(), or_dash(release.clone()), or_dash(options.clone()), changes, bytes]
    };
    columns(["MACHINE", "CLIENT", "RELEASE", "OPTIONS", "CHANGES/S", "WRITTEN/S"], clients.iter().map(row).collect())
}

fn table_of_paths(paths: &[PathReport]) -> String {
    let row = |PathReport { path, machine, purpose, rates }: &PathReport| {
        let [changes, bytes] = rate_cells(*rates);
        [changes, bytes, machine.clone(), purpose.clone(), path.clone().unwrap_or("(files without a name)".into())]
    };
    columns(["CHANGES/S", "WRITTEN/S", "MACHINE", "CLIENT", "PATH"], paths.iter().map(row).collect())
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
