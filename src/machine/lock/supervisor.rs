//! Runs a command while a lock is held: passes signals on, and ends the command when the lock is lost.
//!
//! The lock is certain to be held until its deadline, which each renewal moves. The loop here copies that deadline to
//! the timers of the [`Job`]. If the lock counts as lost, the command gets `SIGTERM`, and shortly before the deadline
//! `SIGKILL`.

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

/// Runs the command, and returns its exit code. Fails if the lock was lost. `path` is that of the locked file.
pub async fn supervise(
    command: &[OsString],
    lock: &Lock,
    path: &TreePath,
    mut signals: PassedSignals,
) -> ExitResult<i32> {
    let mut children = listen(Signal::CHILD)?;
    let mut deadline = lock.deadline();
    if lock.is_lost() {
        return Err(lock_lost(lock, path, "was not started"));
    }

    let mut job = Job::start(command, lock.token(), deadline).context(|| "cannot start the command".into())?;
    let mut is_stopping = false;
    loop {
        if let Some(code) = job.ended() {
            // If this process was stopped beyond the deadline, the guard has killed the command without an order.
            is_stopping |= since_boot() >= deadline;
            // A command that has failed or was interrupted may have abandoned changes that are still in flight.
            let may_have_given_up = code != 0 || job.was_signalled();
            drop(job);
            if may_have_given_up {
                lock.refuse_late_changes().await;
            }
            return if is_stopping { Err(lock_lost(lock, path, "was stopped")) } else { Ok(code) };
        }

        // Once the command was told to end, a late renewal does not extend its time.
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
            // A signal that arrived just before the job installed its own handlers.
            signal = signals.next() => job.tell_guard(signal),
            _ = children.recv() => {}
            () = tokio::time::sleep(CHECK_EVERY) => {}
        }
    }
}

/// The error for a lost lock. `what` says what has become of the command.
fn lock_lost(lock: &Lock, path: &TreePath, what: &str) -> ExitError {
    let why = if lock.is_displaced() {
        format!("the locked file {path} was removed, moved or replaced, so the command {what}")
    } else {
        format!("the lock on {path} could not be renewed in time, so the command {what}; see `keelfs status`")
    };
    ExitError::new(Exit::Unavailable, why)
}

/// Listens for the signals that are passed to the command, except those that the command is meant to ignore.
pub struct PassedSignals(Vec<(Signal, unix::Signal)>);

impl PassedSignals {
    pub fn listen() -> ExitResult<PassedSignals> {
        let mut streams = Vec::new();
        for signal in PASSED {
            if signal == Signal::TERM || !is_ignored(signal) {
                streams.push((signal, listen(signal)?));
            }
        }
        Ok(PassedSignals(streams))
    }

    /// Waits for the next of these signals.
    pub async fn next(&mut self) -> Signal {
        let waits =
            self.0.iter_mut().map(|(signal, stream)| Box::pin(async move { stream.recv().await.map(|()| *signal) }));
        let (received, ..) = select_all(waits).await;
        received.unwrap_or(Signal::TERM)
    }
}

pub fn listen(signal: Signal) -> ExitResult<unix::Signal> {
    unix::signal(SignalKind::from_raw(signal.as_raw())).context(|| "cannot listen for signals".into())
}
