//! Changes that mounts with write-behind have lost, or may lose.

use super::problem::{NOTICE_TIME, Problem, Severity};
use keelfs_base::text::{printable, unicode};
use keelfs_fs::{Loss, LossCause, Timestamp};
use serde::Serialize;
use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A loss is a warning for this long, as its alert in Prometheus is. Afterwards it is a notice, until [`NOTICE_TIME`].
const WARNING_TIME: Duration = Duration::from_secs(3600);
/// The last second that has a year of four digits.
pub const SECONDS_MAX: i64 = 253_402_300_799;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LossReport {
    pub session: u64,
    /// The machine, the process and the mount point.
    pub client: String,
    /// When the cluster has recorded the loss, in seconds since 1970. For a pending loss, the current time.
    pub seconds: u64,
    /// The mount is silent, and loses nothing if it returns in time.
    pub pending: bool,
    /// At most so many changes are lost. `None`: the mount has reported no number, so it is unknown whether any change
    /// is lost.
    pub changes: Option<u32>,
    /// The changes were at or below these paths.
    pub paths: Vec<String>,
    /// The number of further such paths, which are not listed.
    pub more_paths: u32,
    /// Why the cluster has refused a change, if it has.
    pub refusal: Option<String>,
}

/// The seconds since 1970, limited to the times that can be shown.
pub fn seconds_of(time: Timestamp) -> u64 {
    time.seconds.clamp(0, SECONDS_MAX) as u64
}

impl From<&Loss> for LossReport {
    fn from(loss: &Loss) -> LossReport {
        LossReport {
            session: loss.session.0,
            client: loss.label.clone(),
            seconds: seconds_of(loss.time),
            pending: loss.cause == LossCause::Silent,
            changes: loss.changes,
            paths: loss.paths.iter().map(|path| unicode(path)).collect(),
            more_paths: loss.more_paths,
            refusal: if let LossCause::Refused(defect) = &loss.cause { Some(defect.to_string()) } else { None },
        }
    }
}

impl LossReport {
    pub fn time(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(self.seconds)
    }

    /// `None`: the loss is too long ago.
    pub fn problem(&self, now: SystemTime) -> Option<Problem> {
        let severity = match now.duration_since(self.time()) {
            _ if self.pending => Severity::Warning,
            // The loss is dated far in the future, by a wrong clock. As a warning it might last for years.
            Err(future) if future.duration() > WARNING_TIME => Severity::Notice,
            Err(_) => Severity::Warning,
            Ok(age) if age < WARNING_TIME => Severity::Warning,
            Ok(age) if age < NOTICE_TIME => Severity::Notice,
            _ => return None,
        };
        let (name, advice) = if self.pending {
            (
                "changes-unsent",
                "they are lost unless it returns within ten minutes, and before another client needs these files",
            )
        } else {
            (
                "changes-lost",
                "check these files, and restart the programs that have changed them. After an hour, this is only a notice",
            )
        };
        Some(Problem { severity, ..Problem::warning(name, self.to_string(), advice) })
    }
}

impl fmt::Display for LossReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let client = printable(self.client.as_bytes());
        let time = humantime::format_rfc3339_seconds(self.time());
        match self.changes {
            _ if self.pending => write!(f, "a mount ({client}) is silent, and may have unsent changes")?,
            None => write!(f, "at {time}, a mount ({client}) may have lost its last changes")?,
            Some(1) => write!(f, "at {time}, a mount ({client}) has lost its last change")?,
            Some(changes) => write!(f, "at {time}, a mount ({client}) has lost up to {changes} changes")?,
        }
        if !self.paths.is_empty() {
            write!(f, " in {}", printable(self.paths.join(", ").as_bytes()))?;
        }
        if self.more_paths > 0 {
            write!(f, " and {} more", self.more_paths)?;
        }
        if let Some(refusal) = &self.refusal {
            write!(f, "; by a defect of keelfs, a change was refused because {refusal}")?;
        }
        Ok(())
    }
}
