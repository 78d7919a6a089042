//! The loop that fetches the cluster's events.
//!
//! The nodes keep recent events, so a mount that is behind needs no queue. If events are missed nevertheless, the mount
//! makes a *rescan*: each inode that the kernel knows gets an event, which tells its watchers to look again.

use super::follower::{Follower, REQUEST_TIME};
use super::raise::{LATE_AFTER, Missed};
use crate::callers::replay::ReplayProgress;
use crate::mounted::Mounted;
use crate::replay::plan::Timing;
use crate::replay::restores::Restores;
use keelfs_fs::{Event, EventKind, Ino, LogIndex};
use keelfs_proxy::Events;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long a starting mount waits to learn the index of the newest entry, before it serves programs anyway.
const START_TIME: Duration = Duration::from_secs(2);
/// The pause after a batch of events. The writes to a busy file gather meanwhile, and are then merged into one event.
const GATHER_TIME: Duration = Duration::from_millis(20);
/// The pause after a failed request, and after a rescan.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The path of the mount's root in events.
const ROOT_PATH: &[u8] = b"";

impl Follower {
    /// Call this before the mount serves programs, so that no change after their first watch is missed.
    pub async fn new(mounted: Arc<Mounted>, mount_point: PathBuf) -> Follower {
        let path_in_tree = mounted.root.path.iter().flat_map(|name| [b"/", name.as_bytes()].concat()).collect();
        let mut follower = Follower {
            mounted,
            mount_point,
            path_in_tree,
            fetched_through: None,
            needs_rescan: false,
            process: None,
            restores: Restores::default(),
            deferred: HashMap::new(),
            mount_points: Vec::new(),
            mount_points_read: Instant::now(),
        };
        // The first answer only sets `fetched_through`. Without it, the mount will start at a later entry, and miss the
        // events in between.
        let first_answer = follower.fetch_events(START_TIME).await;
        follower.needs_rescan = first_answer.is_none();
        follower
    }

    pub async fn run(mut self, ended: impl Future) {
        tokio::select! {
            () = self.follow() => {}
            _ = ended => {}
        }
        self.stop_process().await;
    }

    async fn follow(&mut self) {
        let mut last_answer_at = Instant::now();
        loop {
            // A `stat` of a removed directory waits for this progress.
            let progress = self.fetched_through.map_or(ReplayProgress::NotFollowing, ReplayProgress::Through);
            self.mounted.replay.publish_progress(progress);

            // The age of an event is unknown, so assume the worst: the event has happened right after the last answer.
            let waited_at_node = last_answer_at.elapsed();
            let Some(events) = self.fetch_events(REQUEST_TIME).await else {
                sleep(RETRY_PAUSE).await;
                continue;
            };
            last_answer_at = Instant::now();

            for event in without_repeated_writes(&events) {
                // An entry may have several events, so only the entries before this event's entry are complete.
                let previous_entry = LogIndex(event.index.0.saturating_sub(1));
                self.mounted.replay.publish_progress(ReplayProgress::Through(previous_entry));

                let age = waited_at_node + last_answer_at.elapsed();
                let timing = if age > LATE_AFTER { Timing::Late } else { Timing::Prompt };
                if let Err(Missed) = self.translate_and_replay(event, timing).await {
                    self.needs_rescan = true;
                }
            }
            self.replay_deferred().await;

            if self.needs_rescan {
                self.needs_rescan = self.rescan(ROOT_PATH).await.is_err();
                sleep(RETRY_PAUSE).await;
            } else if !events.is_empty() {
                sleep(GATHER_TIME).await;
            }
        }
    }

    /// Fetch the next events, except those of this mount's own session. `None`: there was no answer `within` the time,
    /// or the nodes no longer have the events.
    async fn fetch_events(&mut self, within: Duration) -> Option<Vec<Event>> {
        let proxy = &self.mounted.proxy;
        let after = self.fetched_through;
        match proxy.nodes().events(&self.path_in_tree, after, proxy.live_session(), Instant::now() + within).await {
            Ok(Ok(Events { events, through })) => {
                self.fetched_through = Some(through);
                return Some(events);
            }
            Ok(Err(_gap)) => {
                self.fetched_through = None;
                self.needs_rescan = true;
            }
            // The next request asks for the same events again.
            Err(_) => {}
        }
        None
    }
}

/// Leave a write out if the previous event of its inode is a write at the same path. One event is enough for both
/// writes, because both have happened before the first one is raised.
fn without_repeated_writes(events: &[Event]) -> impl Iterator<Item = &Event> {
    let mut last: HashMap<Ino, &Event> = HashMap::new();
    events.iter().filter(move |event| {
        let Some(before) = last.insert(event.ino, event) else { return true };
        let are_both_writes = event.kind == EventKind::Write && before.kind == EventKind::Write;
        let is_repeated = are_both_writes && before.site == event.site;
        !is_repeated
    })
}
