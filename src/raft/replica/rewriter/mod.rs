//! Defragmentation: the leader copies fragmented ranges of files into new bodies.
//!
//! For example, a program appends 100 bytes at a time, so each mebibyte of its file has ten thousand extents. The
//! leader reads such a range, and proposes it as the body of one `Rewrite` entry, which replaces the extents with one.
//! [`keelfs_fs::fragmentation`] chooses the ranges. There are two kinds of rewrites:
//!
//! * From time to time, the leader *scans* the files for fragmented *windows*, parts of about one mebibyte. It then
//!   rewrites these windows.
//! * While a disk is short of space, the leader also *evacuates* bodies: it copies the little that files still use of a
//!   body, so that the whole body can be freed.

mod pace;
mod rewrites;
mod scan;
mod task;

use super::Replica;
use crate::base::pauses::until_next;
use futures_util::future::BoxFuture;
use keelfs_base::telemetry::repeated::Repeated;
use keelfs_fs::FORMAT_FLOOR;
use pace::Pace;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use task::Rewriter;

/// How often the leader looks for fragmentation.
const INTERVAL: Duration = Duration::from_secs(1);
/// The interval with [`Rewriting::Always`].
const EAGER_INTERVAL: Duration = Duration::from_millis(100);

/// Whether a node rewrites files while it leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Rewriting {
    #[default]
    On,
    Off,
    /// For tests: rewrite everything, soon after it was written.
    Always,
}

impl Replica {
    /// Defragment files whenever this node leads. Runs until it is dropped.
    #[inline(never)]
    pub fn defragment_files(&self, mode: Rewriting) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let is_eager = mode == Rewriting::Always;
            let mut rewriter = None;
            let warnings = Repeated::default();
            loop {
                until_next(if is_eager { EAGER_INTERVAL } else { INTERVAL }).await;
                if !self.may_rewrite(mode) {
                    rewriter = None;
                    continue;
                }
                let rewriter = rewriter.get_or_insert_with(|| Rewriter::new(self, is_eager));
                let result = rewriter.round().await;
                if let Err(error) = result
                    && self.leading().is_ok()
                {
                    self.failed_rewrites.fetch_add(1, Relaxed);
                    warnings.warn("failed", format!("cannot defragment a file, trying again later: {error}"));
                }
            }
        })
    }

    fn may_rewrite(&self, mode: Rewriting) -> bool {
        mode != Rewriting::Off && self.leading().is_ok() && self.state().format() >= FORMAT_FLOOR
    }

    pub fn rewritten_bytes(&self) -> u64 {
        self.rewritten_bytes.load(Relaxed)
    }

    pub fn failed_rewrites(&self) -> u64 {
        self.failed_rewrites.load(Relaxed)
    }
}

impl Rewriter<'_> {
    /// Scan and rewrite in turns, until no rewrite is due.
    async fn round(&mut self) -> io::Result<()> {
        loop {
            self.record_applied();
            // A witness lacks the data that a rewrite copies.
            if self.replica.is_witness() || self.would_fill_witness() {
                return Ok(());
            }
            let evacuation = self.scan_if_due();
            for rewrite in evacuation {
                self.rewrite(rewrite, Pace::EVACUATION).await?;
            }

            let end = self.next_scan.max(Instant::now() + INTERVAL);
            self.rewrite_windows(end).await?;
            let has_finished_early = Instant::now() < end;
            if has_finished_early {
                return Ok(());
            }
        }
    }

    /// Whether rewrites must wait, because a witness could not free the bodies that they create.
    ///
    /// For example, the voters are two data nodes and a witness, and one data node is full or catching up. The witness
    /// must then keep every new body, so rewrites would fill its disk with copies of old data. In that case, rewrites
    /// run only if this node's own disk is nearly full, and needs the space that they free.
    fn would_fill_witness(&self) -> bool {
        let parts = &self.replica.parts;
        let witnesses = self.replica.witnesses();
        let catching_up = self.replica.catching_up();
        if witnesses.is_empty() {
            return false;
        }
        let keeps_up =
            |node| !witnesses.contains(&node) && parts.disks.has_space(node) && !catching_up.contains_key(&node);
        let can_witnesses_free = parts.voters().have_majority(keeps_up);
        !can_witnesses_free && !parts.disks.is_nearly_full()
    }
}
