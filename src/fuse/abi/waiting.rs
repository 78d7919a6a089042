//! Waiting for the cluster, in such a way that the caller can still be killed.
//!
//! A caller cannot end until its request gets a reply. When it gets a signal, the kernel sends `FUSE_INTERRUPT`.
//!
//! * A wait for a lock has no deadline, and ends on any signal ([`until_signal`]).
//! * Any other request must continue if the program handles the signal, and end if the signal kills the program. But
//!   `FUSE_INTERRUPT` does not name the signal, and comes only once for a request. So the mount checks regularly in
//!   `/proc` whether the caller is killed ([`bounded`]).

use crate::callers::UNKNOWN_THREAD;
use crate::callers::signals::is_killed;
use fuser::Errno;
use std::future::Future;
use std::pin::pin;
use std::time::{Duration, Instant};

const FIRST_CHECK_AFTER: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The proxy should end each call at its deadline. In case it does not, the request fails this long after the deadline.
const GRACE: Duration = Duration::from_secs(5);

/// Set when the caller has got a signal.
pub type Signal = tokio::sync::SetOnce<()>;

/// Run the `work` of a request that waits for a lock.
///
/// The signal does not abandon the work, because the lock may just have been granted, and a caller that survives the
/// signal must learn that. Instead, the work watches `signal` too. After the signal, the work is abandoned only if the
/// caller is killed. In another pid namespace the mount cannot see that, so there `timeout` applies.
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

pub async fn bounded<T>(tid: u32, deadline: Instant, work: impl Future<Output = Result<T, Errno>>) -> Result<T, Errno> {
    match tokio::time::timeout_at((deadline + GRACE).into(), unless_killed(tid, work)).await {
        Ok(outcome) => outcome,
        Err(_) => Err(Errno::ETIMEDOUT),
    }
}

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
