//! `keelfs lock`

use super::job::{Job, is_ignored};
use crate::cli::args::LockArgs;
use crate::cli::error::{CliResult, Context, Exit, ExitError};
use crate::cli::output::warn;
use crate::cli::remote::Remote;
use crate::cli::runtime::block_on;
use crate::client::{Client, Lock, LockOptions};
use crate::text::plain;
use crate::volume::since_boot;
use futures_util::future::select_all;
use rustix::process::Signal;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::process::Command;
use std::time::Duration;
use tokio::signal::unix::{self, SignalKind};

const TOKEN_VARIABLE: &str = "KEELFS_LOCK_TOKEN";
/// The signals that the command gets too.
const FORWARDED: [Signal; 6] = [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];
/// How often the lock is checked.
const CHECK_EVERY: Duration = Duration::from_millis(50);
/// This process kills the command so long before the kernel would kill both.
const KILL_AHEAD: Duration = Duration::from_millis(150);

pub fn lock(args: LockArgs) -> CliResult {
    let code =
        block_on(async { Remote::new(&args.remote)?.with_all_nodes(async |tree| run(tree, &args).await).await })?;
    std::process::exit(code)
}

/// Returns the exit code. Dropping the lock releases it.
async fn run(tree: &Client, args: &LockArgs) -> CliResult<i32> {
    let mut signals = Signals::listen()?;
    let lock = tokio::select! {
        lock = acquire(tree, args) => lock?,
        signal = signals.next() => return Ok(128 + signal.as_raw()),
    };
    let mut children = listen(Signal::CHILD)?;
    // Ctrl-Z would stop the renewals.
    let _caught = listen(Signal::TSTP)?;
    let lost = |what: &str| {
        let why = format!(
            "the lock on {} could not be renewed in time, so the command {what}; see `keelfs status`",
            args.path
        );
        ExitError::new(Exit::NoMajority, why)
    };
    let mut deadline = lock.deadline();
    if lock.is_lost() {
        return Err(lost("was not started"));
    }
    let mut command = Command::new(&args.command[0]);
    let mut job =
        match Job::start(command.args(&args.command[1..]).env(TOKEN_VARIABLE, lock.token().to_string()), deadline) {
            Ok(job) => job,
            Err(why) => {
                warn(&format!("cannot run {}: {}", args.command[0].display(), plain(&why)));
                // As a shell does.
                return Ok(if why.kind() == ErrorKind::NotFound { 127 } else { 126 });
            }
        };
    let mut is_stopping = false;
    loop {
        if let Some(code) = job.ended() {
            return if is_stopping { Err(lost("was stopped")) } else { Ok(code) };
        }
        // A renewal that comes too late does not take back the signal.
        deadline = if is_stopping { deadline.min(lock.deadline()) } else { lock.deadline() };
        if !is_stopping && lock.is_lost() {
            is_stopping = true;
            job.signal(Signal::TERM);
        }
        let is_over = since_boot() + KILL_AHEAD >= deadline;
        if is_over {
            job.signal(Signal::KILL);
        }
        job.die_at(if is_over { Duration::ZERO } else { deadline }).context(|| "cannot set a timer".into())?;
        tokio::select! {
            signal = signals.next() => job.signal(signal),
            _ = children.recv() => {}
            () = tokio::time::sleep(CHECK_EVERY) => {}
        }
    }
}

async fn acquire(tree: &Client, args: &LockArgs) -> CliResult<Lock> {
    let options = LockOptions::new().ttl(args.ttl);
    let options = if args.shared { options.shared() } else { options };
    let lock = tree.lock(&args.path, args.wait.map_or(options, |wait| options.wait(wait))).await?;
    if !args.publish.is_empty() {
        lock.publish(&args.publish.iter().map(|(path, value)| (path, value.as_bytes())).collect::<Vec<_>>()).await?;
    }
    Ok(lock)
}

/// The forwarded signals, except those that the command is meant to ignore.
struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    fn listen() -> CliResult<Signals> {
        let signals = FORWARDED.into_iter().filter(|signal| *signal == Signal::TERM || !is_ignored(*signal));
        signals.map(|signal| Ok((signal, listen(signal)?))).collect::<CliResult<_>>().map(Signals)
    }

    async fn next(&mut self) -> Signal {
        let received =
            self.0.iter_mut().map(|(signal, stream)| Box::pin(async move { stream.recv().await.map(|()| *signal) }));
        select_all(received).await.0.unwrap_or(Signal::TERM)
    }
}

pub(super) fn listen(signal: Signal) -> CliResult<unix::Signal> {
    unix::signal(SignalKind::from_raw(signal.as_raw())).context(|| "cannot listen for signals".into())
}
