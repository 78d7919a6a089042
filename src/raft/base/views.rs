//! Views: states that this node keeps for clients that read a whole tree as of one log entry, such as backups.
//!
//! A state consists of persistent maps, so keeping one costs only what changes meanwhile. The log keeps the bodies to
//! which a view refers ([`crate::storage::housekeeping`]).
//!
//! A client may disappear without ending its view. So a view ends when it has not been used for [`VIEW_IDLE_SECONDS`],
//! and the number of views is limited. All views end when a full disk needs the space of the bodies that they keep. The
//! client then starts again.

use super::published::Published;
use keelfs_base::limits::{VIEW_IDLE_SECONDS, VIEWS_MAX};
use keelfs_fs::{LogIndex, State};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const IDLE_TIME: Duration = Duration::from_secs(VIEW_IDLE_SECONDS);

/// The views of this node, each identified by the index of its last entry.
pub struct Views {
    published: Arc<Published>,
    kept: Mutex<BTreeMap<LogIndex, KeptState>>,
}

struct KeptState {
    state: Arc<State>,
    /// How many clients share the view.
    clients: u32,
    /// When a client last used the view.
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
        // The state is read under the lock. The task that reclaims space reads the newest state, and then the views. So
        // it either finds this view, or has read a state that is not newer than this one.
        let state = self.published.state();
        let at = state.applied();
        let is_full = kept.len() >= VIEWS_MAX;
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
