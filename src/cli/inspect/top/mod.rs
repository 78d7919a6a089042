//! `keelfs top`: the state of all nodes and mounts, live. It shows the same as the status page.
//!
//! Without a terminal, one report is printed, as for a mail. With `--json`, each sample is one line.

mod screen;

use super::sessions::{or_dash, rate_cells};
use crate::cli::args::TopArgs;
use crate::cli::find;
use crate::cli::output::{Output, columns, duration, for_stdout};
use keelfs_base::text::size;
use keelfs_machine::console::raw;
use keelfs_machine::error::{Context, Exit, ExitError, ExitResult};
use keelfs_monitor::health::clients::{ClientReport, PathReport};
use keelfs_monitor::health::{ClusterHealth, Member, Overview, Rate, Watch};
use keelfs_node::signals::Signals;
use screen::{Colour, Screen, ScreenLine};
use std::io::{IsTerminal, stdout};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::{Receiver, channel};
use tokio::time::sleep;

/// Without a terminal, the one report gives the rates during this time.
const SINGLE_INTERVAL: Duration = Duration::from_secs(1);
/// With a shorter interval, the rates would show the work of `top` itself.
const INTERVAL_MIN: Duration = Duration::from_millis(200);

/// `None`: no node responds.
type Sample = Option<Overview>;

pub async fn top(args: TopArgs, output: Output) -> ExitResult {
    let remote = find::cluster(&args.remote)?;
    remote.check_access().await?;
    let watch = Watch::new(remote.client().clone()).with_paths(args.paths);
    let is_terminal = stdout().is_terminal();
    let interval = if is_terminal || output.json { args.interval.max(INTERVAL_MIN) } else { SINGLE_INTERVAL };
    let samples = start_sampling(watch, interval);
    if output.json {
        print_json(samples).await
    } else if is_terminal {
        show_live(samples).await
    } else {
        print_once(samples).await
    }
}

/// A sample may take seconds when nodes hang, and the terminal must respond meanwhile. The task runs until the receiver
/// is dropped.
fn start_sampling(mut watch: Watch, interval: Duration) -> Receiver<Sample> {
    let (sender, receiver) = channel(1);
    tokio::spawn(async move {
        loop {
            // The timer starts before the sample, so that a slow sample does not lengthen the interval.
            let pause = sleep(interval);
            let sample = watch.sample().await;
            let sent = sender.send(sample).await;
            if sent.is_err() {
                return;
            }
            pause.await;
        }
    });
    receiver
}

async fn print_json(mut samples: Receiver<Sample>) -> ExitResult {
    while let Some(sample) = samples.recv().await {
        let mut line = serde_json::to_vec(&sample).context(|| "cannot write the result as JSON".into())?;
        line.push(b'\n');
        let has_reader = raw(&line)?;
        if !has_reader {
            break;
        }
    }
    Ok(())
}

async fn print_once(mut samples: Receiver<Sample>) -> ExitResult {
    // The first sample has no rates.
    next_sample(&mut samples).await;
    let Some(overview) = next_sample(&mut samples).await else {
        return Err(ExitError::new(Exit::Unavailable, "no node responds"));
    };
    let text: String = lines_of(&overview).into_iter().map(|line| line.text + "\n").collect();
    raw(text.as_bytes()).map(drop)
}

async fn show_live(mut samples: Receiver<Sample>) -> ExitResult {
    let mut signals = Signals::listen()?;
    let mut resized = signal(SignalKind::window_change()).context(|| "cannot listen for signals".into())?;
    let mut screen = Screen::open()?;
    let mut lines = vec![ScreenLine::plain("asking the nodes …")];
    loop {
        screen.draw(&lines)?;
        tokio::select! {
            sample = next_sample(&mut samples) => match sample {
                Some(overview) => lines = lines_of(&overview),
                None => lines = vec![ScreenLine::plain("no node responds")],
            },
            _ = resized.recv() => {}
            () = screen.wait_for_quit_key() => return Ok(()),
            () = signals.next() => return Ok(()),
        }
    }
}

async fn next_sample(samples: &mut Receiver<Sample>) -> Sample {
    samples.recv().await.flatten()
}

fn lines_of(overview: &Overview) -> Vec<ScreenLine> {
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
        None if overview.clients.is_empty() => table_of_nodes(overview),
        None => format!("{}\n\n{}", table_of_nodes(overview), table_of_clients(&overview.clients)),
    };
    lines.extend(tables.lines().map(ScreenLine::plain));
    if !overview.problems.is_empty() {
        lines.push(ScreenLine::plain(""));
    }
    lines.extend(overview.problems.iter().map(|problem| ScreenLine::plain(overview.describe(problem))));
    lines
}

fn totals(Overview { rates, storage, .. }: &Overview) -> String {
    let mut parts = Vec::new();
    if let Some(rates) = rates {
        parts.push(rate_text("changes", rates.changes));
        parts.push(rate_text("reads", rates.reads));
    }
    if let (Some(files), Some(bytes)) = (storage.files, storage.file_bytes) {
        parts.push(format!("{files} files, {}", size(bytes)));
    }
    parts.join("; ")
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

fn table_of_nodes(Overview { nodes, .. }: &Overview) -> String {
    let heads = ["NODE", "ADDRESS", "NAME", "ROLE", "LAG", "USED", "FREE", "CHANGES/S", "READS/S", "BYTES/S"];
    columns(heads, nodes.iter().map(node_row).collect())
}

fn node_row(Member { report, name, rates, .. }: &Member) -> [String; 10] {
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
