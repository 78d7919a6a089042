//! The leader's wall clock jumps an hour ahead and an hour back, several times. Nothing may expire early, no election
//! may happen, and the times of files must follow the clock.

use super::{Context, Episode};
use crate::host;
use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

const HOUR_S: i64 = 3600;

pub fn shift(context: &mut Context) -> Episode {
    let (leader, term) = context.cluster.wait_for_leader()?;
    let file = context.cluster.node(leader).mount.join("times");
    let mut went_ahead = false;
    for seconds in [HOUR_S, -HOUR_S, HOUR_S, -HOUR_S, HOUR_S, 0] {
        context.cluster.shift_clock(leader, seconds);
        // The node reads the file with its clock's offset every second.
        context.hold(1100, 1600);
        went_ahead |= is_ahead(written(&file)?);
    }
    // The node may need a moment to see the last correction.
    context.hold(2100, 2600);
    if is_ahead(written(&file)?) {
        return Err("the times of files stay ahead after the leader's clock was corrected".into());
    }
    context.cluster.wait_until_healthy()?;
    match context.cluster.wait_for_leader()? {
        (_, next) if next == term => Ok(went_ahead),
        (_, next) => Err(format!("the term went from {term} to {next} when the leader's wall clock jumped")),
    }
}

fn is_ahead(time: SystemTime) -> bool {
    time > SystemTime::now() + Duration::from_secs(HOUR_S as u64 / 2)
}

/// Append to the file and return its modification time.
fn written(file: &Path) -> Result<SystemTime, String> {
    let script = format!("echo again >> {}", file.display());
    host::try_run(&["timeout", "-k", "5", "40", "sh", "-c", &script])?;
    let metadata = fs::metadata(file).map_err(|e| format!("cannot look at {}: {e}", file.display()))?;
    metadata.modified().map_err(|e| e.to_string())
}
