//! The main loop of `keelfs lock`, which passes signals on, and ends the command when the lock is lost.
//!
//! If renewals fail, then:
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

const CHECK_EVERY: Duration = Duration::from_millis(50);

/// Returns the exit code of the command. Fails if the lock was lost.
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
            // Process 1 of a pid namespace survives step 3. If it was suspended beyond the deadline, it resumes here,
            // and must report the lock as lost.
            was_lost |= since_boot() >= deadline;
            // A command that has failed or was interrupted may have abandoned changes that are still in flight. These
            // must not take effect when another process has the lock.
            let may_have_given_up = code != 0 || job.was_signalled();
            drop(job);
            if may_have_given_up {
                lock.refuse_late_changes().await;
            }
            return if was_lost { Err(lock_lost(lock, path, "was stopped")) } else { Ok(code) };
        }

        // Once the lock is lost, a late renewal does not extend the command's time. But the deadline can still become
        // earlier, if the locked file is removed, moved or replaced.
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
            // This branch gets only the signals that arrived before `Job::start` installed its handlers.
            signal = signals.next() => job.tell_guard(signal),
            _ = child_events.recv() => {}
            () = tokio::time::sleep(CHECK_EVERY) => {}
        }
    }
}

fn lock_lost(lock: &Lock, path: &TreePath, what: &str) -> ExitError {
    let why = if lock.is_displaced() {
        format!("the locked file {path} was removed, moved or replaced, so the command {what}")
    } else {
        format!("the lock on {path} could not be renewed in time, so the command {what}; see `keelfs status`")
    };
    ExitError::new(Exit::Unavailable, why)
}

/// A signal that this process was started to ignore stays ignored. The exception is `SIGTERM`, so that `keelfs lock`
/// can always be asked to end.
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

    pub async fn next(&mut self) -> Signal {
        let waits =
            self.0.iter_mut().map(|(signal, stream)| Box::pin(async move { stream.recv().await.map(|()| *signal) }));
        // A stream that can deliver no more signals counts as a request to end.
        let (received, ..) = select_all(waits).await;
        received.unwrap_or(Signal::TERM)
    }
}

pub fn listen(signal: Signal) -> ExitResult<unix::Signal> {
    unix::signal(SignalKind::from_raw(signal.as_raw())).context(|| "cannot listen for signals".into())
}
