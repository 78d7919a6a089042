//! `keelfs watch`: prints a line for each change at or below a path, or runs a command after each burst of changes.
//!
//! For example, a program replaces three files in `/tls` within a few milliseconds. With `--exec`, the command runs
//! once, and gets the lines of all their events on its standard input. An outage does not end the subcommand: it waits,
//! and continues after the last event that it has seen.

use crate::cli::args::WatchArgs;
use crate::cli::output::{self, Output};
use crate::cli::{hints, resolve};
use crate::client::{self, Client, ErrorKind, Event, EventKind, TreePath, WatchOptions, Watcher};
use crate::machine::console::{self, warn};
use crate::machine::error::{Context, ExitResult};
use crate::machine::lock::supervisor::listen;
use crate::machine::remote::Remote;
use crate::text::printable;
use rustix::process::Signal;
use serde_json::json;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{Seek, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// A burst of changes ends after so long without events.
const QUIET_TIME: Duration = Duration::from_millis(100);
/// A burst ends after this time even if events keep coming.
const BURST_TIME: Duration = Duration::from_secs(2);
/// How long [`warn_of_doubtful_path`] may delay the first events.
const CHECK_TIME: Duration = Duration::from_secs(5);
/// The pause after no node has answered.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

pub async fn watch(args: WatchArgs, output: Output) -> ExitResult {
    let options = match args.since {
        Some(index) => WatchOptions::new().since(index),
        None if args.initial => WatchOptions::new().initial(),
        None => WatchOptions::new(),
    };
    let (remote, path) = &resolve::path(&args.remote, &args.path).await?;
    let watch = async |tree: &Client| {
        let watcher = tree.watch(path, options).await?;
        // Looking up the path can hang if the cluster loses its majority now. The lookup is only for warnings, so give
        // it up after a while, and go on to wait for events.
        let _ = timeout(CHECK_TIME, warn_of_doubtful_path(remote, tree, path, args.since)).await;
        match &args.exec {
            Some(command) => run_after_changes(tree, watcher, &args, path, command, output).await,
            None => print_events(watcher, output).await,
        }
    };
    remote.with_all_nodes(watch).await
}

/// Prints events until the reader of the output ends.
async fn print_events(mut watcher: Watcher, output: Output) -> ExitResult {
    let mut reader_ended = std::pin::pin!(output::reader_ended());
    loop {
        let events = tokio::select! {
            events = next_events(&mut watcher) => events?,
            () = &mut reader_ended => return Ok(()),
        };
        let has_reader = console::raw(&lines(&events, output))?;
        if !has_reader {
            return Ok(());
        }
    }
}

/// Warns if the path may never get the events that the user expects, because it leads through a symbolic link or does
/// not exist. That is no error, because a path that does not exist may be watched. `since` is the index in `--since`.
async fn warn_of_doubtful_path(remote: &Remote, tree: &Client, path: &TreePath, since: Option<u64>) {
    match tree.real_path(path).await {
        Ok(real) if real != *path => warn(&format!(
            "{path} leads through a symbolic link, and events do not follow links; for the changes there, watch {real}"
        )),
        // The path has a link that cannot be followed, such as one that leads out of the tree.
        Err(error) if error.kind() == ErrorKind::WrongKind => warn(&format!("{path} gets no events of files: {error}")),
        _ => warn_if_missing(remote, tree, path, since).await,
    }
}

/// Warns if the cluster answers that the path does not exist.
async fn warn_if_missing(remote: &Remote, tree: &Client, path: &TreePath, since: Option<u64>) {
    let is_missing = tree.find(path).await == Ok(None);
    if !is_missing {
        return;
    }

    // If the user has given a local path in a mount by mistake, the hint names the same file's path in the tree.
    if let Some(hint) = hints::for_path(remote, path).await {
        warn(&format!("{path} does not exist: paths begin at the root of the tree, not of this machine; {hint}"));
        return;
    }

    // With `--since`, a missing path may still have events: those of its past, up to its removal.
    if since.is_none() {
        warn(&format!("{path} does not exist yet; waiting for it"));
    }
}

/// Waits for the next events, however long the cluster is out of reach.
async fn next_events(watcher: &mut Watcher) -> client::Result<Vec<Event>> {
    let mut has_warned = false;
    loop {
        match watcher.next().await {
            Err(error) if error.kind() == ErrorKind::Unavailable => {
                if !has_warned {
                    warn(&format!("no majority answers; waiting for the events after entry {}", watcher.index()));
                    has_warned = true;
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            events => return events,
        }
    }
}

/// `--exec`: runs the command at the start, and after each burst of changes.
///
/// No events are read while the command runs: the nodes keep a history of recent events, from which the watcher
/// continues. If that history no longer reaches back far enough, the command gets a `rescan` event instead, which says
/// that anything may have changed.
async fn run_after_changes(
    tree: &Client,
    mut watcher: Watcher,
    args: &WatchArgs,
    path: &TreePath,
    command: &OsStr,
    output: Output,
) -> ExitResult {
    // The first run gets the events that `--since` or `--initial` asks for. Without these flags it gets `rescan`,
    // because anything may have changed before the start. If the history no longer reaches back to `--since`, the error
    // `HistoryGone` ends the subcommand, as the help of that flag promises. Only the loop below turns it into `rescan`.
    let mut events = match args.since {
        Some(_) => next_events(&mut watcher).await?,
        None if args.initial => watcher.take_initial(),
        None => vec![rescan(&watcher, path)],
    };

    // From here on, SIGTERM is caught, and acted on only between two runs. So a running command completes, and does not
    // overlap with the command of a restarted `keelfs watch`.
    let mut terminated = listen(Signal::TERM)?;
    loop {
        run_command(command, &lines(&events, output))?;
        let next_burst = tokio::select! {
            next_burst = burst(&mut watcher) => next_burst,
            _ = terminated.recv() => return Ok(()),
        };
        events = match next_burst {
            Err(error) if matches!(error.kind(), ErrorKind::HistoryGone { .. }) => {
                watcher = tree.watch(path, WatchOptions::new()).await?;
                vec![rescan(&watcher, path)]
            }
            events => events?,
        };
    }
}

/// Waits for an event, and collects those that follow it closely.
async fn burst(watcher: &mut Watcher) -> client::Result<Vec<Event>> {
    let mut events = next_events(watcher).await?;
    let end = Instant::now() + BURST_TIME;
    while let Ok(more) = timeout_at(end.min(Instant::now() + QUIET_TIME), next_events(watcher)).await {
        events.extend(more?);
    }
    Ok(events)
}

/// Runs the command. Its failure is only a warning: it runs again after the next change.
fn run_command(command: &OsStr, input: &[u8]) -> ExitResult {
    let status = run_in_shell(command, input).context(|| format!("cannot run {}", command.display()))?;
    if !status.success() {
        warn(&format!("{} has failed with {status}", command.display()));
    }
    Ok(())
}

fn run_in_shell(command: &OsStr, input: &[u8]) -> std::io::Result<ExitStatus> {
    // The input is a file in memory. A full pipe would block this process if the command does not read its input.
    let mut file = File::from(rustix::fs::memfd_create("events", rustix::fs::MemfdFlags::CLOEXEC)?);
    file.write_all(input)?;
    file.rewind()?;
    Command::new("/bin/sh").arg("-c").arg(command).stdin(file).status()
}

/// The event that says that anything at or below `path` may have changed. Such an event has no version, so that is 0.
fn rescan(watcher: &Watcher, path: &TreePath) -> Event {
    Event { index: watcher.index(), kind: EventKind::Rescan, path: path.as_ref().into(), version: 0 }
}

fn lines(events: &[Event], output: Output) -> Vec<u8> {
    events.iter().flat_map(|event| (line(event, output) + "\n").into_bytes()).collect()
}

/// Formats an event as fields separated by tabs, or as a JSON object. A rename also has the file's former path.
fn line(Event { index, kind, path, version }: &Event, output: Output) -> String {
    let (word, from) = match kind {
        EventKind::Create => ("create", None),
        EventKind::Write => ("write", None),
        EventKind::Close => ("close", None),
        EventKind::Attributes => ("attributes", None),
        EventKind::Rename { from } => ("rename", Some(from)),
        EventKind::Remove => ("remove", None),
        EventKind::Rescan => ("rescan", None),
    };
    let paths = [("path", path)].into_iter().chain(from.map(|from| ("from", from)));
    if !output.json {
        let mut line = format!("{index}\t{word}");
        for (_, path) in paths {
            line.push('\t');
            line.push_str(&escaped(path));
        }
        return line;
    }
    let mut object = json!({ "index": index, "event": word, "version": version });
    for (field, path) in paths {
        object = output::with_bytes(field, path.as_os_str().as_bytes(), object);
    }
    object.to_string()
}

/// A path with its control characters and backslashes escaped, so that no name can imitate a line or a field.
pub(super) fn escaped(path: &Path) -> String {
    let parts = path.as_os_str().as_bytes().split(|byte| *byte == b'\\');
    parts.map(printable).collect::<Vec<_>>().join(r"\\")
}
