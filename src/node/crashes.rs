//! Counts how often the node has ended in a row without being stopped.
//!
//! For example, the OOM killer ends the node every few minutes, and systemd starts it again so soon that `keelfs
//! status` would never notice. So each start leaves a *mark* on disk, and an orderly stop removes the mark. A start
//! that finds a mark therefore follows a crash.
//!
//! The mark is the text `COUNT SECONDS`: the crashes in a row before the start that wrote it, and the time of that
//! start since 1970. It is stored in the file `lock`, behind the process id. That file has its disk block already, so
//! the mark can be written on a full disk. The mark is only a hint: it is not synced, other releases ignore it, and a
//! damaged mark counts as none.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// A node that has run for so long has recovered.
const RECOVERY_TIME: Duration = Duration::from_secs(3600);
const LOCK: &str = "lock";
/// The bytes before the mark are for the process id.
const MARK_OFFSET: usize = 20;
/// Each mark is padded with spaces to this length, so that it overwrites all of the previous mark.
const MARK_BYTES: usize = 44;

/// The crashes before this start.
#[derive(Clone, Copy)]
pub(super) struct Crashes {
    count: u64,
    started: Instant,
}

impl Crashes {
    /// Read the mark of the last start, and leave that of this start. The caller must hold the lock of the directory.
    pub fn mark_start(data: &Path) -> Crashes {
        let now_seconds = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let content = std::fs::read_to_string(data.join(LOCK)).unwrap_or_default();
        let last_mark = content.get(MARK_OFFSET..).unwrap_or_default();
        let count = count_after(last_mark, now_seconds);
        write_mark(data, &format!("{count} {now_seconds}"));
        Crashes { count, started: Instant::now() }
    }

    /// The number of crashes in a row; 0 once the node has recovered.
    pub fn recent(self) -> u64 {
        if self.started.elapsed() < RECOVERY_TIME { self.count } else { 0 }
    }
}

pub(super) fn mark_stop(data: &Path) {
    write_mark(data, "");
}

/// The number of crashes in a row for a start that finds this mark. The time of the crash is not recorded, so the time
/// between the two starts stands for how long the crashed process ran.
fn count_after(mark: &str, now_seconds: u64) -> u64 {
    let Some((count, started)) = mark.trim().split_once(' ') else { return 0 };
    let Ok(count) = count.parse::<u64>() else { return 0 };
    let Ok(started) = started.parse() else { return 0 };
    // If the wall clock was set back, `started` may lie in the future.
    let had_recovered = now_seconds.abs_diff(started) >= RECOVERY_TIME.as_secs();
    if had_recovered { 1 } else { count.saturating_add(1) }
}

fn write_mark(data: &Path, mark: &str) {
    let path = data.join(LOCK);
    let padded = format!("{mark:>MARK_BYTES$}");
    let file = OpenOptions::new().write(true).open(&path);
    if let Err(error) = file.and_then(|file| file.write_all_at(padded.as_bytes(), MARK_OFFSET as u64)) {
        tracing::debug!("cannot write to {}, so crashes may be miscounted: {error}", path.display());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crashes_add_up_until_the_node_has_run_for_an_hour() {
        assert_eq!(count_after("  2 1000", 1000 + 3599), 3);
        assert_eq!(count_after("  2 1000", 1000 + 3600), 1);
        for mark in ["", "    ", "2", "two 1000", "\0\0\0"] {
            assert_eq!(count_after(mark, 1000), 0, "{mark:?}");
        }
    }
}
