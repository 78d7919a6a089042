//! States that this node keeps for clients that read a whole tree as of one log entry: backups.
//!
//! A state consists of persistent maps, so keeping one costs only what changes meanwhile. The log keeps the bodies to
//! which it refers ([`crate::storage::housekeeping`]).
//!
//! A client may disappear without a word. So a view ends when it has not been used for [`VIEW_IDLE_SECONDS`], their
//! number is limited, and all of them end when a full disk needs the space of what they protect. The client then starts
//! again.

use super::published::Published;
use keelfs_base::limits::{VIEW_IDLE_SECONDS, VIEWS_MAX};
use keelfs_fs::{LogIndex, State};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const IDLE_TIME: Duration = Duration::from_secs(VIEW_IDLE_SECONDS);

pub struct Views {
    published: Arc<Published>,
    kept: Mutex<BTreeMap<LogIndex, KeptState>>,
}

struct KeptState {
    state: Arc<State>,
    clients: u32,
    used: Instant,
}

impl Views {
    pub fn new(published: Arc<Published>) -> Views {
        Views { published, kept: Mutex::default() }
    }

    /// Keep the newest state for a client, with the data to which it refers. Returns its index. `None`: too many are
    /// kept.
    pub fn keep(&self) -> Option<LogIndex> {
        let mut kept = self.kept.lock();
        // Under the lock: whoever reclaims space finds either this view, or a state that is not newer.
        let state = self.published.state();
        let (at, is_full) = (state.applied(), kept.len() >= VIEWS_MAX);
        if is_full && !kept.contains_key(&at) {
            return None;
        }
        let view = kept.entry(at).or_insert(KeptState { state, clients: 0, used: Instant::now() });
        view.clients += 1;
        view.used = Instant::now();
        Some(at)
    }

    /// Use a view. `None`: it has ended.
    pub fn get(&self, at: LogIndex) -> Option<Arc<State>> {
        let mut kept = self.kept.lock();
        let view = kept.get_mut(&at)?;
        view.used = Instant::now();
        Some(view.state.clone())
    }

    pub fn contains(&self, at: LogIndex) -> bool {
        self.kept.lock().contains_key(&at)
    }

    /// One client no longer needs this view.
    pub fn end(&self, at: LogIndex) {
        let mut kept = self.kept.lock();
        if let Some(view) = kept.get_mut(&at) {
            view.clients = view.clients.saturating_sub(1);
        }
        kept.retain(|_, view| view.clients > 0);
    }

    pub fn end_idle(&self) {
        self.kept.lock().retain(|_, view| view.used.elapsed() < IDLE_TIME);
    }

    pub fn end_all(&self) {
        self.kept.lock().clear();
    }

    pub fn states(&self) -> Vec<Arc<State>> {
        self.kept.lock().values().map(|view| view.state.clone()).collect()
    }
}
