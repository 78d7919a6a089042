//! `keelfs lock`

use super::guard::{KILL_ALL, PASSED, TERMINATE_ALL};
use super::job::{self, Job, is_ignored};
use crate::cli::args::LockArgs;
use crate::cli::error::{CliResult, Context, Exit, ExitError};
use crate::cli::remote::{Remote, paths};
use crate::cli::runtime::block_on;
use crate::client::{Client, Lock, LockOptions};
use crate::volume::since_boot;
use futures_util::future::select_all;
use rustix::process::Signal;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;
use tokio::signal::unix::{self, SignalKind};

/// How often the lock is checked.
const CHECK_EVERY: Duration = Duration::from_millis(50);
/// This process kills the command so long before the kernel would kill both.
const KILL_AHEAD: Duration = Duration::from_millis(150);

pub fn lock(args: LockArgs) -> CliResult {
    let code =
        block_on(async { Remote::new(&args.remote)?.with_all_nodes(async |tree| run(tree, &args).await).await })?;
    job::exit(code)
}

/// Returns the exit code. Dropping the lock releases it.
async fn run(tree: &Client, args: &LockArgs) -> CliResult<i32> {
    let mut signals = Signals::listen()?;
    let lock = tokio::select! {
        lock = acquire(tree, args) => lock?,
        signal = signals.next() => return Ok(128 + signal.as_raw()),
    };
    let mut children = listen(Signal::CHILD)?;
    let lost = |what: &str| {
        let path = &args.path;
        let why = if lock.is_displaced() {
            format!("the locked file {path} was removed, moved or replaced, so the command {what}")
        } else {
            format!("the lock on {path} could not be renewed in time, so the command {what}; see `keelfs status`")
        };
        ExitError::new(Exit::NoMajority, why)
    };
    let mut deadline = lock.deadline();
    if lock.is_lost() {
        return Err(lost("was not started"));
    }
    let mut job = Job::start(&args.command, lock.token(), deadline).context(|| "cannot start the command".into())?;
    let mut is_stopping = false;
    loop {
        if let Some(code) = job.ended() {
            // The guard has not waited for this process, which was stopped.
            is_stopping |= since_boot() >= deadline;
            let may_have_given_up = code != 0 || job.was_signalled();
            drop(job);
            if may_have_given_up {
                lock.refuse_late_changes().await;
            }
            return if is_stopping { Err(lost("was stopped")) } else { Ok(code) };
        }
        // A renewal that comes too late does not take back the signal.
        deadline = if is_stopping { deadline.min(lock.deadline()) } else { lock.deadline() };
        if !is_stopping && lock.is_lost() {
            is_stopping = true;
            job.tell_guard(TERMINATE_ALL);
        }
        let is_over = since_boot() + KILL_AHEAD >= deadline;
        if is_over {
            job.tell_guard(KILL_ALL);
        }
        job.die_at(if is_over { Duration::ZERO } else { deadline }).context(|| "cannot set a timer".into())?;
        tokio::select! {
            // One that came just before the start.
            signal = signals.next() => job.tell_guard(signal),
            _ = children.recv() => {}
            () = tokio::time::sleep(CHECK_EVERY) => {}
        }
    }
}

async fn acquire(tree: &Client, args: &LockArgs) -> CliResult<Lock> {
    for path in args.publish.iter().map(|(path, _)| path).chain([&args.path]) {
        paths::check_file(tree, path).await?;
    }
    let options = LockOptions::new().ttl(args.ttl);
    let options = if args.shared { options.shared() } else { options };
    let lock = tree.lock(&args.path, args.wait.map_or(options, |wait| options.wait(wait))).await?;
    if !args.publish.is_empty() {
        lock.publish(&args.publish.iter().map(|(path, value)| (path, value.as_bytes())).collect::<Vec<_>>()).await?;
    }
    Ok(lock)
}

/// The passed signals, except those that the command is meant to ignore.
struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    fn listen() -> CliResult<Signals> {
        let signals = PASSED.into_iter().filter(|signal| *signal == Signal::TERM || !is_ignored(*signal));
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
