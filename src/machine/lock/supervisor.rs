//! Runs a command while a lock is held: passes signals on, and ends the command when the lock is lost.
//!
//! This is the main loop of `keelfs lock`. The command runs below a second process, the *guard*, which signals and
//! kills the command's processes on request. The [`Job`] is the handle to both.
//!
//! The lock is certain to be held until its *deadline*, which each renewal moves forward. If renewals fail, then:
//!
//! 1. When only a sixth of the lock's lifetime is left, the lock counts as *lost*, and the command gets `SIGTERM`.
//! 2. Shortly before the deadline, the command gets `SIGKILL`.
//! 3. In case this loop does not get to run, timers kill both this process and the command at the deadline.

use super::guard::{KILL_ALL, PASSED, TERMINATE_ALL};
use super::job::{Job, is_ignored};
use crate::error::{Context, Exit, ExitError, ExitResult};
use futures_util::future::select_all;
use keelfs_base::timing::LOCK_KILL_AHEAD;
use keelfs_client::{Lock, TreePath};
use keelfs_proxy::since_boot;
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
    let mut child_events = listen(Signal::CHILD)?;
    let mut deadline = lock.deadline();
    if lock.is_lost() {
        return Err(lock_lost(lock, path, "was not started"));
    }

    let mut job = Job::start(command, lock.token(), deadline).context(|| "cannot start the command".into())?;
    let mut was_lost = false;
    loop {
        if let Some(code) = job.poll_exit_code() {
            // This process may have been suspended beyond the deadline. Step 3 has then killed the command, and
            // normally this process too. But process 1 of a pid namespace, as in a container, survives the timer's
            // `SIGKILL`. It resumes here, and must report the lock as lost.
            was_lost |= since_boot() >= deadline;
            // A command that has failed or was interrupted may have abandoned changes that are still in flight. These
            // must not take effect when another process has the lock, so the cluster is told to refuse them.
            let may_have_given_up = code != 0 || job.was_signalled();
            drop(job);
            if may_have_given_up {
                lock.refuse_late_changes().await;
            }
            return if was_lost { Err(lock_lost(lock, path, "was stopped")) } else { Ok(code) };
        }

        // Once the lock is lost, the command has been told to end, and a late renewal does not extend its time. But
        // the deadline can still become earlier, if the locked file is removed, moved or replaced.
        deadline = if was_lost { deadline.min(lock.deadline()) } else { lock.deadline() };
        if !was_lost && lock.is_lost() {
            was_lost = true;
            job.tell_guard(TERMINATE_ALL);
        }
        let must_kill = since_boot() + LOCK_KILL_AHEAD >= deadline;
        let timers_set = if must_kill {
            // Step 2. `expire_now` also disarms the timer that would kill this process, which has to report the loss.
            job.tell_guard(KILL_ALL);
            job.expire_now()
        } else {
            job.set_deadline(deadline)
        };
        timers_set.context(|| "cannot set a timer".into())?;

        tokio::select! {
            // Since `Job::start`, signal handlers pass each signal directly to the guard, and `signals` gets no new
            // ones. This branch forwards a signal that `signals` had received before those handlers were installed.
            signal = signals.next() => job.tell_guard(signal),
            _ = child_events.recv() => {}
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

/// Listens for the signals that are passed to the command. A signal that this process was started to ignore, as by
/// `nohup`, stays ignored. The exception is `SIGTERM`, so that `keelfs lock` can always be asked to end.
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
        // A stream gives `None` if it can deliver no more signals. That counts as a request to end.
        let (received, ..) = select_all(waits).await;
        received.unwrap_or(Signal::TERM)
    }
}

pub fn listen(signal: Signal) -> ExitResult<unix::Signal> {
    unix::signal(SignalKind::from_raw(signal.as_raw())).context(|| "cannot listen for signals".into())
}
