//! `keelfs watch`: prints a line for each change at or below a path, or runs a command after each burst of changes.
//!
//! An outage does not end the subcommand: it waits, and continues after the last event that it has seen.

use crate::cli::args::WatchArgs;
use crate::cli::output::{self, Output};
use crate::cli::{paths, resolve};
use keelfs_base::text::printable;
use keelfs_client::{Client, ErrorKind, Event, TreePath, WatchOptions, Watcher};
use keelfs_fs::FileKind;
use keelfs_machine::console::{self, warn};
use keelfs_machine::error::{Context, Exit, ExitError, ExitResult};
use keelfs_machine::lock::supervisor::listen;
use rustix::process::Signal;
use serde_json::json;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{Seek, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// A burst of changes ends after so long without events.
const QUIET_TIME: Duration = Duration::from_millis(100);
/// A burst ends after this time even if events keep coming.
const BURST_TIME: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

pub async fn watch(args: WatchArgs, output: Output) -> ExitResult {
    let (remote, path) = &resolve::path(&args.remote, &args.path).await?;
    let watch = async |tree: &Client| {
        let watcher = loop {
            match begin(tree, &args, path).await {
                // With `--since`, a later start misses no event.
                Err(error) if error.exit == Exit::Unavailable && args.since.is_some() => {
                    warn("no majority answers; waiting");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                begun => break begun?,
            }
        };
        match &args.exec {
            Some(command) => run_after_changes(tree, watcher, &args, path, command, output).await,
            None => print_events(watcher, output).await,
        }
    };
    remote.with_all_nodes(watch).await
}

/// Starts the watcher, or fails if the path can get no events.
async fn begin(tree: &Client, args: &WatchArgs, path: &TreePath) -> ExitResult<Watcher> {
    let options = match args.since {
        Some(index) => WatchOptions::new().since(index),
        None if args.initial => WatchOptions::new().initial(),
        None => WatchOptions::new(),
    };
    let watcher = tree.watch(path, options).await?;
    let kind = match tree.metadata(path).await {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        found => Some(found?.kind()),
    };

    let Some(kind) = kind else {
        // With `--since`, a missing path may still have events: those of its past, up to its removal.
        if args.since.is_none() {
            warn(&format!("{path} does not exist yet; waiting for it"));
        }
        return Ok(watcher);
    };
    // A link has events of its own, as when a deployment replaces it. But `link/` names only the link's target.
    if kind == FileKind::Symlink {
        if path.spelling().is_directory {
            let real = paths::followed(tree, "watch", path).await?;
            return Err(ExitError::failed(format!("cannot watch {path}/: events do not follow links; watch {real}")));
        }
        warn(&format!("watching the symbolic link {path}, and not its target"));
    }
    Ok(watcher)
}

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

/// Waits for the next events, however long the cluster is out of reach.
async fn next_events(watcher: &mut Watcher) -> keelfs_client::Result<Vec<Event>> {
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
/// No events are read while the command runs: the watcher continues from the nodes' history afterwards. If that history
/// no longer reaches back far enough, the command gets a `rescan` event instead.
///
/// A `rescan` also replaces the events of a failed run. The command may have handled some of them, so it could fail at
/// the same event for ever.
async fn run_after_changes(
    tree: &Client,
    mut watcher: Watcher,
    args: &WatchArgs,
    path: &TreePath,
    command: &OsStr,
    output: Output,
) -> ExitResult {
    // Anything may have changed before the start, so the first run gets `rescan` by default. Here `HistoryGone` ends
    // the subcommand, as the help of `--since` promises.
    let mut events = match args.since {
        Some(_) => next_events(&mut watcher).await?,
        None if args.initial => watcher.take_initial(),
        None => vec![watcher.rescan(path)],
    };

    // SIGTERM is acted on only between two runs, so that a running command does not overlap with that of a restarted
    // `keelfs watch`.
    let mut terminated = listen(Signal::TERM)?;
    loop {
        let status = run_in_shell(command, &lines(&events, output));
        let status = status.context(|| format!("cannot run {}", command.display()))?;
        events.clear();
        if !status.success() {
            warn(&format!("{} has failed with {status}; it gets a rescan with the next change", command.display()));
            events.push(watcher.rescan(path));
        }

        let next_burst = tokio::select! {
            next_burst = burst(&mut watcher) => next_burst,
            _ = terminated.recv() => return Ok(()),
        };
        match next_burst {
            Err(error) if matches!(error.kind(), ErrorKind::HistoryGone { .. }) => {
                watcher = tree.watch(path, WatchOptions::new()).await?;
                events = vec![watcher.rescan(path)];
            }
            more => events.extend(more?),
        }
    }
}

async fn burst(watcher: &mut Watcher) -> keelfs_client::Result<Vec<Event>> {
    let mut events = next_events(watcher).await?;
    let end = Instant::now() + BURST_TIME;
    while let Ok(more) = timeout_at(end.min(Instant::now() + QUIET_TIME), next_events(watcher)).await {
        events.extend(more?);
    }
    Ok(events)
}

fn run_in_shell(command: &OsStr, input: &[u8]) -> std::io::Result<ExitStatus> {
    // A pipe could fill up, and block this process, if the command does not read its input.
    let mut file = File::from(rustix::fs::memfd_create("events", rustix::fs::MemfdFlags::CLOEXEC)?);
    file.write_all(input)?;
    file.rewind()?;
    Command::new("/bin/sh").arg("-c").arg(command).stdin(file).status()
}

fn lines(events: &[Event], output: Output) -> Vec<u8> {
    events.iter().flat_map(|event| (line(event, output) + "\n").into_bytes()).collect()
}

fn line(Event { index, kind, path, version, .. }: &Event, output: Output) -> String {
    let (word, from) = kind.word_and_former_path();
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
