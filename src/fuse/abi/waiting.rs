//! Waiting for the cluster, in such a way that the caller can still be killed.
//!
//! fuser replies to `FUSE_INTERRUPT` with `ENOSYS`. After that the kernel reports no more signals, and a process cannot
//! end until its pending request gets a reply. So each request ends at its deadline, and after a second of waiting the
//! mount checks regularly whether the caller is killed. A wait for a lock has no deadline, and ends on any signal that
//! the caller does not block. For a caller in a pid namespace that this process cannot see, it ends after `timeout=`.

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
