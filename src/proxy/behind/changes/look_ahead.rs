//! Predicts the inodes that a program will change next, so that one grant can bring them all.
//!
//! With [write-behind](super), a client can queue a change only after a log entry, the *grant*, has delegated the
//! inodes to the client. A program that walks through a tree, such as `rm -r`, would wait for a new grant in each
//! directory. So [`walk`](crate::behind::walk) makes a [`Forecast`] of the directories that the program will reach, and
//! this file lists those directories to find their inodes. A wrong prediction costs only time.

use crate::ask;
use crate::behind::calls::WriteBehindClient;
use crate::behind::walk::Forecast;
use futures_util::future::BoxFuture;
use keelfs_fs::{Answer, DirectoryEntry, FileKind, Query};
use std::time::Instant;

/// The most directories that are listed ahead for one grant.
const LISTINGS_AHEAD_MAX: usize = 64;

/// The result of [`Proxy::prefetch`](crate::Proxy::prefetch).
pub(super) type PendingPrefetch<'a> = BoxFuture<'a, Option<Answer>>;

impl WriteBehindClient {
    /// For a program that walks through a tree, such as `rm -r`: list the directories that it will reach
    /// next, and put their inodes into `Borrower::predicted`, so that the next grant includes them. The program later
    /// finds these listings in the cache. This stops at a directory that other clients use.
    pub(super) async fn look_ahead<'a>(&self, forecast: Forecast, prefetch: &impl Fn(Query) -> PendingPrefetch<'a>) {
        // The program will change the directories that it has entered and not yet left, as `rm -r` removes each of them
        // at the end. It will also change everything below the directories `trees_ahead`, which it has yet to enter.
        let Forecast { entered, trees: mut trees_ahead, inodes_max } = forecast;
        let mut predicted = entered;
        for _ in 0..LISTINGS_AHEAD_MAX {
            let Some(directory) = trees_ahead.pop() else { break };
            // Only the first page of the listing is fetched: 0 is the position of its start.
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
            // An inode is *paused* if another client has needed it recently: no grant asks for it for a while.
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
