//! Runs a command while a lock is held: passes signals on, and ends the command when the lock is lost.

use super::guard::{KILL_ALL, PASSED, TERMINATE_ALL};
use super::job::{Job, is_ignored};
use crate::client::{Lock, TreePath};
use crate::machine::error::{Context, Exit, ExitError, ExitResult};
use crate::proxy::since_boot;
use crate::timing::LOCK_KILL_AHEAD;
use futures_util::future::select_all;
use rustix::process::Signal;
use std::ffi::OsString;
use std::time::Duration;
use tokio::signal::unix::{self, SignalKind};

/// How often the lock is checked.
const CHECK_EVERY: Duration = Duration::from_millis(50);

/// Returns the exit code of the command. `path` is that of the locked file.
pub async fn supervise(
    command: &[OsString],
    lock: &Lock,
    path: &TreePath,
    mut signals: PassedSignals,
) -> ExitResult<i32> {
    let mut children = listen(Signal::CHILD)?;
    let lost = |what: &str| {
        let why = if lock.is_displaced() {
            format!("the locked file {path} was removed, moved or replaced, so the command {what}")
        } else {
            format!("the lock on {path} could not be renewed in time, so the command {what}; see `keelfs status`")
        };
        ExitError::new(Exit::Unavailable, why)
    };
    let mut deadline = lock.deadline();
    if lock.is_lost() {
        return Err(lost("was not started"));
    }
    let mut job = Job::start(command, lock.token(), deadline).context(|| "cannot start the command".into())?;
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
        let is_over = since_boot() + LOCK_KILL_AHEAD >= deadline;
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

/// The passed signals, except those that the command is meant to ignore.
pub struct PassedSignals(Vec<(Signal, unix::Signal)>);

impl PassedSignals {
    pub fn listen() -> ExitResult<PassedSignals> {
        let signals = PASSED.into_iter().filter(|signal| *signal == Signal::TERM || !is_ignored(*signal));
        signals.map(|signal| Ok((signal, listen(signal)?))).collect::<ExitResult<_>>().map(PassedSignals)
    }

    pub async fn next(&mut self) -> Signal {
        let received =
            self.0.iter_mut().map(|(signal, stream)| Box::pin(async move { stream.recv().await.map(|()| *signal) }));
        select_all(received).await.0.unwrap_or(Signal::TERM)
    }
}

pub fn listen(signal: Signal) -> ExitResult<unix::Signal> {
    unix::signal(SignalKind::from_raw(signal.as_raw())).context(|| "cannot listen for signals".into())
}
