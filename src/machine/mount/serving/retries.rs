//! Decides whether a failed attempt to mount is repeated, and when.
//!
//! This process is in the *foreground* while the parent waits, and in the *background* afterwards.

use crate::error::{Exit, ExitError, ExitResult};
use crate::mount::parent::Parent;
use keelfs_fuse::Retry;
use keelfs_net::DateError;
use std::path::Path;
use std::time::{Duration, Instant};

const RETRY_DELAY_MIN: Duration = Duration::from_millis(500);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);
/// These are the values of nfs(5).
const FOREGROUND_TIMEOUT: Duration = Duration::from_secs(2 * 60);
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(10_000 * 60);
/// How long a mount may delay the boot. systemd allows 90 seconds.
const BOOT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WaitLimits {
    foreground: Duration,
    /// `None`: mounting is tried for ever, and even after errors that are not temporary.
    total: Option<Duration>,
}

impl WaitLimits {
    pub(super) fn unlimited() -> WaitLimits {
        WaitLimits { foreground: Duration::MAX, total: None }
    }

    /// The limits for the mount options `bg`, `fg`, `retry=` and `_netdev`.
    pub(super) fn of(retry: &Retry) -> WaitLimits {
        let (foreground, total) = match retry.background {
            Some(true) => (Duration::ZERO, retry.time.unwrap_or(BACKGROUND_TIMEOUT)),
            // `_netdev` alone, which marks a mount at boot.
            None if retry.at_boot && retry.time.is_none() => (BOOT_TIMEOUT, BACKGROUND_TIMEOUT),
            _ => (Duration::MAX, retry.time.unwrap_or(FOREGROUND_TIMEOUT)),
        };
        WaitLimits { foreground, total: Some(total) }
    }
}

pub(super) struct FailedAttempt {
    pub(super) why: ExitError,
    pub(super) date_error: Option<DateError>,
}

impl From<keelfs_client::Error> for FailedAttempt {
    fn from(error: keelfs_client::Error) -> FailedAttempt {
        FailedAttempt { date_error: error.date_error, why: error.into() }
    }
}

impl From<ExitError> for FailedAttempt {
    fn from(why: ExitError) -> FailedAttempt {
        FailedAttempt { why, date_error: None }
    }
}

pub(super) struct Retries<'a> {
    pub(super) dir: &'a Path,
    limits: WaitLimits,
    pub(super) started: Instant,
    delay: Duration,
    reported: String,
}

impl Retries<'_> {
    pub(super) fn new(dir: &Path, limits: WaitLimits) -> Retries<'_> {
        Retries { dir, limits, started: Instant::now(), delay: RETRY_DELAY_MIN, reported: String::new() }
    }

    /// Returns the error if no attempt may follow.
    pub(super) fn report(&mut self, FailedAttempt { why, date_error }: FailedAttempt, parent: &Parent) -> ExitResult {
        // After a boot without a clock battery, a good certificate can seem expired or not valid yet, until the clock
        // is set. But a certificate that seems expired has usually really expired, and a user at a terminal must learn
        // of that at once.
        let is_about_clock = date_error.is_some();
        let has_expired = date_error == Some(DateError::Expired);
        let is_short_wait = self.limits.total.is_some_and(|total| total <= FOREGROUND_TIMEOUT);
        let is_user_waiting = self.limits.foreground == Duration::MAX && is_short_wait;
        let may_wait_for_clock = is_about_clock && !(is_user_waiting && has_expired);

        let is_temporary = may_wait_for_clock || why.exit == Exit::Unavailable;
        if let Some(total) = self.limits.total
            && (!is_temporary || self.started.elapsed() + self.delay > total)
        {
            return Err(why);
        }

        if self.reported != why.message {
            self.reported = why.message;
            let awaited = if is_about_clock { "the clock or a new certificate" } else { "its cluster" };
            tracing::warn!("{} waits for {awaited}: {}", self.dir.display(), self.reported);
            parent.waiting(&self.reported)?;
        }
        Ok(())
    }

    pub(super) async fn pause(&mut self, parent: &mut Parent) -> ExitResult {
        if self.started.elapsed() >= self.limits.foreground {
            parent.stop_waiting(&self.reported)?;
        }
        tokio::time::sleep(self.delay).await;
        self.delay = (2 * self.delay).min(RETRY_DELAY_MAX);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_fuse::MountOptions;

    #[test]
    fn the_time_limits_are_those_of_nfs_and_a_boot_is_not_held_up() {
        let minutes = |minutes: u64| Duration::from_secs(60 * minutes);
        let of = |argv: &[&str]| {
            let mut options = MountOptions::default();
            options.take(argv).unwrap();
            let limits = WaitLimits::of(&options.retry);
            (limits.foreground, limits.total.unwrap())
        };
        assert_eq!(of(&[]), (Duration::MAX, minutes(2)));
        assert_eq!(of(&["retry=5"]), (Duration::MAX, minutes(5)));
        assert_eq!(of(&["bg"]), (Duration::ZERO, minutes(10_000)));
        assert_eq!(of(&["bg", "retry=1h"]), (Duration::ZERO, minutes(60)));
        assert_eq!(of(&["_netdev", "nofail"]), (BOOT_TIMEOUT, minutes(10_000)));
        assert_eq!(of(&["_netdev", "fg"]), (Duration::MAX, minutes(2)));
    }
}
