//! Waiting for the cluster, in such a way that the caller can still be killed.
//!
//! A process cannot end until its request gets a reply. A wait for a lock has no deadline, and ends on any signal, which
//! the kernel reports with `FUSE_INTERRUPT`. Other requests must outlast a handled signal, but that report does not name
//! the signal, and comes only once. So they end at their deadline, and after a second of waiting the mount checks
//! regularly whether the caller is killed.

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
/// How long a wait for a lock may take to leave the cluster's queue. After that time, it leaves in the background.
const CANCEL_TIME: Duration = Duration::from_secs(1);

/// Set when the caller has got a signal.
pub type Signal = tokio::sync::SetOnce<()>;

/// Run `work`, which ends by itself after the signal unless the cluster is slow.
pub async fn until_signal(signal: &Signal, work: impl Future<Output = Result<(), Errno>>) -> Result<(), Errno> {
    let abandoned = async {
        signal.wait().await;
        tokio::time::sleep(CANCEL_TIME).await;
    };
    tokio::select! {
        outcome = work => outcome,
        () = abandoned => Err(Errno::EINTR),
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
