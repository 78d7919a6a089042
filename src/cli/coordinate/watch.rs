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
/// How long the check of the watched path may take.
const HINT_TIME: Duration = Duration::from_secs(5);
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
        // Without a majority, events are worth waiting for, and a hint is not.
        let _ = timeout(HINT_TIME, warn_if_silent(remote, tree, path, args.since)).await;
        match &args.exec {
            Some(command) => execute(tree, watcher, &args, path, command, output).await,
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
            events = next(&mut watcher) => events?,
            () = &mut reader_ended => return Ok(()),
        };
        let has_reader = console::raw(&lines(&events, output))?;
        if !has_reader {
            return Ok(());
        }
    }
}

/// Warns if the path may never get the events that the user expects. That is no error, because a path that does not
/// exist may be watched.
async fn warn_if_silent(remote: &Remote, tree: &Client, path: &TreePath, since: Option<u64>) {
    match tree.real_path(path).await {
        Ok(real) if real != *path => warn(&format!(
            "{path} leads through a symbolic link, and events do not follow links; for the changes there, watch {real}"
        )),
        Err(error) if error.kind() == ErrorKind::WrongKind => warn(&format!("{path} gets no events of files: {error}")),
        // The path exists, or the cluster cannot tell.
        _ if tree.find(path).await != Ok(None) => {}
        _ => match hints::for_path(remote, path).await {
            Some(hint) => warn(&format!(
                "{path} does not exist: paths begin at the root of the tree, not of this machine; {hint}"
            )),
            None if since.is_some() => {}
            None => warn(&format!("{path} does not exist yet; waiting for it")),
        },
    }
}

/// The next events, however long the cluster is out of reach.
async fn next(watcher: &mut Watcher) -> client::Result<Vec<Event>> {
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
/// No events are read while the command runs, because the nodes keep them. If the nodes no longer have them, the
/// command gets a `rescan` event instead.
async fn execute(
    tree: &Client,
    mut watcher: Watcher,
    args: &WatchArgs,
    path: &TreePath,
    command: &OsStr,
    output: Output,
) -> ExitResult {
    // Something may have changed before the start.
    let mut events = match args.since {
        Some(_) => next(&mut watcher).await?,
        None if args.initial => watcher.take_initial(),
        None => vec![rescan(&watcher, path)],
    };
    // SIGTERM lets a running command complete, so that it does not overlap with the command of the next `keelfs watch`.
    let mut terminated = listen(Signal::TERM)?;
    loop {
        run(command, &lines(&events, output))?;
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
    let mut events = next(watcher).await?;
    let end = Instant::now() + BURST_TIME;
    while let Ok(more) = timeout_at(end.min(Instant::now() + QUIET_TIME), next(watcher)).await {
        events.extend(more?);
    }
    Ok(events)
}

/// Runs the command. Its failure is only a warning: it runs again after the next change.
fn run(command: &OsStr, input: &[u8]) -> ExitResult {
    let status = run_in_shell(command, input).context(|| format!("cannot run {}", command.display()))?;
    if !status.success() {
        warn(&format!("{} has failed with {status}", command.display()));
    }
    Ok(())
}

fn run_in_shell(command: &OsStr, input: &[u8]) -> std::io::Result<ExitStatus> {
    // The input is a file instead of a pipe, so that the command need not read it.
    let mut file = File::from(rustix::fs::memfd_create("events", rustix::fs::MemfdFlags::CLOEXEC)?);
    file.write_all(input)?;
    file.rewind()?;
    Command::new("/bin/sh").arg("-c").arg(command).stdin(file).status()
}

/// The event that says that anything at or below `path` may have changed.
fn rescan(watcher: &Watcher, path: &TreePath) -> Event {
    Event { index: watcher.index(), kind: EventKind::Rescan, path: path.as_ref().into(), version: 0 }
}

fn lines(events: &[Event], output: Output) -> Vec<u8> {
    events.iter().flat_map(|event| (line(event, output) + "\n").into_bytes()).collect()
}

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
        return paths.fold(format!("{index}\t{word}"), |line, (_, path)| line + "\t" + &escaped(path));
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
