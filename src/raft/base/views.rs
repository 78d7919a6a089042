//! The states that this node keeps as views, for clients such as backups.
//!
//! A state consists of persistent maps, so a view costs memory only for what changes while it is kept. The log keeps
//! the bodies to which a view refers, even if their files are deleted meanwhile ([`crate::storage::housekeeping`]).
//!
//! A client may disappear without ending its view. So a view ends when it has not been used for [`VIEW_IDLE_SECONDS`],
//! and the number of views is limited. When the disk is full, all views end, so that their bodies can be freed. A
//! client whose view has ended must begin its work again.

use super::published::Published;
use keelfs_base::limits::{VIEW_IDLE_SECONDS, VIEWS_MAX};
use keelfs_fs::{LogIndex, State};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const IDLE_TIME: Duration = Duration::from_secs(VIEW_IDLE_SECONDS);

/// Each view is identified by the index of its last entry.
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

    /// Keep the newest state as a view. `None`: there are too many views.
    pub fn keep(&self) -> Option<LogIndex> {
        let mut kept = self.kept.lock();
        // Read the state only under the lock, so that no body of the new view can be freed. The task that frees bodies
        // first reads the newest state, then takes the lock to read the views, and spares the bodies to which any of
        // these states refers. That leaves two cases, both safe:
        // * The task gets the lock after this function, and finds the new view.
        // * The task had the lock before, so its state is not newer than the view. A body that was dead in the task's
        //   state is dead in the view too.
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

    /// A view ends with its last client.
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
