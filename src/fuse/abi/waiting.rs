//! Waiting for the cluster, in such a way that the caller can still be killed.
//!
//! A process cannot end until its request gets a reply. The kernel reports a signal to the caller with
//! `FUSE_INTERRUPT`.
//!
//! * A wait for a lock has no deadline, and ends on any signal ([`until_signal`]).
//! * Other requests must outlast a signal that the program handles. But the kernel's report does not name the signal,
//!   and comes only once. So these requests end at their deadline. After a second of waiting, the mount also checks
//!   regularly whether the caller is killed ([`bounded`]).

use crate::callers::UNKNOWN_THREAD;
use crate::callers::signals::is_killed;
use fuser::Errno;
use std::future::Future;
use std::pin::pin;
use std::time::{Duration, Instant};

/// When the caller's signals are checked for the first time, and how often after that.
const FIRST_CHECK_AFTER: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The proxy should keep the deadline. If it does not, the request fails this much later.
const GRACE: Duration = Duration::from_secs(5);

/// Set when the caller has got a signal.
pub type Signal = tokio::sync::SetOnce<()>;

/// Run `work`, which ends by itself after the signal. A living caller must learn whether its command has taken effect,
/// so the work is abandoned only for a killed caller. If the mount cannot see the caller, it abandons the work once
/// `timeout` has passed after the signal.
pub async fn until_signal(
    tid: u32,
    signal: &Signal,
    timeout: Duration,
    work: impl Future<Output = Result<(), Errno>>,
) -> Result<(), Errno> {
    let mut work = pin!(work);
    tokio::select! {
        outcome = &mut work => outcome,
        () = signal.wait() => match tid {
            UNKNOWN_THREAD => bounded(tid, Instant::now() + timeout, work).await,
            _ => unless_killed(tid, work).await,
        },
    }
}

/// Run `work` to its end. It is abandoned with `EINTR` if the caller is killed, and with `ETIMEDOUT` if it exceeds the
/// deadline.
pub async fn bounded<T>(tid: u32, deadline: Instant, work: impl Future<Output = Result<T, Errno>>) -> Result<T, Errno> {
    match tokio::time::timeout_at((deadline + GRACE).into(), unless_killed(tid, work)).await {
        Ok(outcome) => outcome,
        Err(_) => Err(Errno::ETIMEDOUT),
    }
}

/// As [`bounded`], without a deadline.
pub async fn unless_killed<T>(tid: u32, work: impl Future<Output = Result<T, Errno>>) -> Result<T, Errno> {
    let mut work = pin!(work);
    let mut check_at = tokio::time::Instant::now() + FIRST_CHECK_AFTER;
    loop {
        match tokio::time::timeout_at(check_at, &mut work).await {
            Ok(outcome) => return outcome,
            Err(_) if is_killed(tid) => return Err(Errno::EINTR),
            Err(_) => check_at += CHECK_INTERVAL,
        }
    }
}
