//! Lists the directories of a [`Forecast`], so that one grant can bring the inodes that a program will change next. A
//! wrong prediction costs only time.

use crate::ask;
use crate::behind::calls::WriteBehindClient;
use crate::behind::walk::Forecast;
use futures_util::future::BoxFuture;
use keelfs_fs::{Answer, DirectoryEntry, FileKind, Query};
use std::time::Instant;

/// The most directories that are listed ahead for one grant.
const LISTINGS_AHEAD_MAX: usize = 64;

pub(super) type PendingPrefetch<'a> = BoxFuture<'a, Option<Answer>>;

impl WriteBehindClient {
    /// Set `Borrower::predicted`. The program later finds these listings in the cache. This stops at a directory that
    /// other clients use.
    pub(super) async fn look_ahead<'a>(&self, forecast: Forecast, prefetch: &impl Fn(Query) -> PendingPrefetch<'a>) {
        let Forecast { entered, trees: mut trees_ahead, inodes_max } = forecast;
        let mut predicted = entered;
        for _ in 0..LISTINGS_AHEAD_MAX {
            let Some(directory) = trees_ahead.pop() else { break };
            // Only the first page of the listing is fetched.
            let listing = prefetch(ask::read_directory(directory, 0, ask::PAGE_ENTRIES).query).await;
            let Some(Answer::Directory { entries, .. }) = listing else { break };

            // `trees_ahead` is a stack. So the reverse order visits the first subdirectory next, as the program will.
            let mut inodes = vec![directory];
            for DirectoryEntry { attributes, .. } in entries.iter().rev() {
                match attributes.kind {
                    FileKind::Directory => trees_ahead.push(attributes.ino),
                    _ => inodes.push(attributes.ino),
                }
            }

            let borrower = self.borrower.lock();
            let is_shared = inodes.iter().any(|ino| borrower.policy.is_paused(*ino, Instant::now()));
            inodes.retain(|ino| !borrower.holds(*ino));
            if is_shared || predicted.len() + inodes.len() > inodes_max {
                break;
            }
            predicted.extend(inodes);
        }
        self.borrower.lock().predicted = predicted;
    }
}
