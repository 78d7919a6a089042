//! Replaces one damaged or missing body with the copy of a peer.

use super::fetcher::{FetchReason, Fetcher};
use crate::parts::Parts;
use keelfs_fs::LogIndex;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

/// The most bodies that are being repaired, or wait for another try.
const REPAIRING_MAX: usize = 1024;
/// The pause after a failed repair. Each read of a damaged body asks for its repair, and a program may read the body
/// all the time.
const REPAIR_AGAIN_AFTER: Duration = Duration::from_secs(60);

/// Fetch a body that this node needs, and which is damaged or missing here.
pub async fn fetch_body(parts: &Parts, index: LogIndex) -> io::Result<()> {
    let unneeded = || io::Error::other(format!("this node does not need the body of entry {}", index.0));
    if !parts.needs_body(index) {
        return Err(unneeded());
    }
    let mut sources = parts.current_peers();
    let leader = parts.metrics.now().current_leader;
    sources.sort_by_key(|(node, _)| (parts.published.state().is_witness(*node), Some(*node) != leader));

    let mut fetcher =
        Fetcher { log: parts.log.clone(), peers: parts.peers.clone(), sources, reason: FetchReason::Repair };
    let dead = fetcher.fetch(vec![index.0]).await?;
    if dead.is_empty() { Ok(()) } else { Err(unneeded()) }
}

/// Repair a body, unless it is being repaired, or could not be repaired recently. `recent` maps the indexes of such
/// bodies to the time until which they are not tried again. `damage` is for the log message.
pub async fn repair_body(parts: &Parts, recent: &Mutex<BTreeMap<u64, Instant>>, index: LogIndex, damage: &str) {
    let may_begin = begin_attempt(&mut recent.lock(), index, Instant::now());
    if !may_begin {
        return;
    }
    match fetch_body(parts, index).await {
        Ok(()) => {
            tracing::warn!("repaired the body of entry {} with a peer's copy: {damage}", index.0);
            // New damage to this body must be repaired at once.
            recent.lock().remove(&index.0);
        }
        // A body whose file was deleted meanwhile is no loss to report.
        Err(_) if !parts.needs_body(index) => {}
        Err(why) => tracing::error!("cannot repair the body of entry {}: {damage}; {why}", index.0),
    }
}

/// Returns whether a repair of this body may begin now, and if so, records it in `recent`.
fn begin_attempt(recent: &mut BTreeMap<u64, Instant>, index: LogIndex, now: Instant) -> bool {
    recent.retain(|_, until| *until > now);
    if recent.len() >= REPAIRING_MAX || recent.contains_key(&index.0) {
        return false;
    }
    recent.insert(index.0, now + REPAIR_AGAIN_AFTER);
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_repair_is_tried_again_although_its_body_is_read_all_the_time() {
        let start = Instant::now();
        let mut recent = BTreeMap::new();
        let mut attempts = Vec::new();
        for second in 0..150 {
            if begin_attempt(&mut recent, LogIndex(7), start + Duration::from_secs(second)) {
                attempts.push(second);
            }
        }
        assert_eq!(attempts, [0, 60, 120]);
    }
}
