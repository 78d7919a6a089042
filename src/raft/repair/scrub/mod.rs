//! The *scrub* reads and verifies everything that is stored, before it is needed.
//!
//! A disk can damage data that nobody reads for years, until the other copies are damaged too. So a *pass* of the scrub
//! reads the log, the bodies to which files refer, and the newest Raft snapshot, in this order, from the disk and not
//! from the page cache. Each damaged or missing part is a *finding*, and is repaired at once.
//!
//! The daily pass reads slowly, and continues after a restart. A pass that a user has requested covers everything at
//! full speed, and may be asked not to repair.
//!
//! Deliberately absent: a check of the headers and trailers of segment files. The next start reads them, and needs only
//! one of the two for each segment. If both are damaged, the node refuses to start, but no data is lost, because every
//! entry is on a majority of the nodes.

mod findings;
mod handle;
mod known_damage;
mod lost_bodies;
mod pass;
mod repairs;

pub use handle::ScrubHandle;

use super::scrub_progress::ScrubProgress;
use crate::parts::Parts;
use crate::storage::machine::Raft;
use futures_util::TryFutureExt;
use handle::PassRequest;
use keelfs_fs::LogIndex;
use pass::{Pass, PassKind};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, mpsc};

/// The time from the start of the process to the first daily pass.
const FIRST_AFTER: Duration = Duration::from_secs(300);
/// The time from the beginning of one pass to the next one.
const PASS_EVERY: Duration = Duration::from_secs(24 * 3600);
/// The most requests of users for a pass that wait.
const REQUESTS_MAX: usize = 4;

/// Start the scrub's task. `rate` is the bytes per second of the daily pass. With a rate of 0, there is no daily pass.
///
/// `saved_damage` is the known damage from before this start. The handle must have that list from its beginning,
/// because a pass or a failed read overwrites the list on disk.
pub fn start(raft: Raft, parts: Arc<Parts>, rate: u64, saved_damage: io::Result<Vec<LogIndex>>) -> ScrubHandle {
    let (requests, queue) = mpsc::channel(REQUESTS_MAX);
    let handle = ScrubHandle {
        status: Arc::default(),
        known: Arc::default(),
        unverified: Arc::new(Mutex::new(saved_damage.iter().flatten().copied().collect())),
        unrepaired: Arc::default(),
        lost: Arc::default(),
        progress: Arc::default(),
        last_request: Arc::default(),
        requests,
    };
    if let Err(error) = saved_damage {
        tracing::warn!("cannot read the list of the known damage: {error}; verifying all data now");
        let repair = true;
        handle.request_pass(repair);
    }
    let stop = parts.stop.clone();
    let shared = handle.clone();
    tokio::spawn(stop.run_until_cancelled_owned(async move {
        let lost = shared.report_lost(&parts).unwrap_or_else(|e| tracing::warn!("cannot keep track of lost data: {e}"));
        futures_util::join!(lost, shared.verify_saved(&parts), run(&raft, &parts, &shared, rate, queue))
    }));
    handle
}

/// Run the daily passes and the requested ones, one at a time.
async fn run(raft: &Raft, parts: &Parts, shared: &ScrubHandle, rate: u64, mut queue: mpsc::Receiver<PassRequest>) {
    let ScrubHandle { status, progress, .. } = shared;
    let loaded = ScrubProgress::load(&parts.log).await;
    *progress.lock() = loaded;
    let was_interrupted = loaded.next.is_some();
    let mut next_daily_pass = Instant::now() + if was_interrupted { Duration::ZERO } else { FIRST_AFTER };
    loop {
        let pass_when_due = async {
            tokio::time::sleep_until(next_daily_pass.into()).await;
            next_daily_pass = Instant::now() + PASS_EVERY;
            let saved_progress = *progress.lock();
            let kind = PassKind::Daily { bytes_per_second: rate };
            Pass { raft, parts, shared, kind }.run(saved_progress).await;
        };
        // A request cancels a daily pass that is in progress. The daily pass is not resumed afterwards, because the
        // requested pass has verified everything.
        tokio::select! {
            () = pass_when_due, if rate > 0 => {}
            request = queue.recv() => {
                let Some(PassRequest { number, repair }) = request else { return };
                let kind = PassKind::Requested { repair };
                Pass { raft, parts, shared, kind }.run(ScrubProgress::default()).await;
                status.lock().demand_done = number;
            }
        }
    }
}
