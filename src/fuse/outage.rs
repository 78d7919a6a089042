//! Whether a mount with the option `hard` has lost the majority, and what the mount has last known.
//!
//! During such an *outage*, calls wait. But `df` must still answer, so the mount remembers the attributes of its root
//! and the capacity. [`operations::waiting`](crate::operations::waiting) uses these records.

use crate::kernel_cache::expiring::Expiring;
use bytes::Bytes;
use fuser::Errno;
use keelfs_base::timing::OUTAGE_TIME;
use keelfs_fs::{Attributes, Ino, Query, Space};
use keelfs_proxy::{Capacity, Failure, Proxy};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The capacity is remembered for so many inodes. It differs below quotas.
const CAPACITIES_MAX: usize = 1024;
/// How long a thread may wait between a check of permissions and its lookup. The kernel may need an access list first.
const UNCHECKED_TIME: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Requests of one thread that follow each other so closely belong to one command, such as `df`.
const COMMAND_TIME: Duration = Duration::from_secs(1);

/// A question about the extended attributes of the root.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum RootXattr {
    Names,
    Value(&'static str),
}

/// Detects outages, and keeps the last known answers.
pub struct Outage {
    mount_point: PathBuf,
    /// Whether the majority is lost now.
    is_on: watch::Sender<bool>,
    /// Held by the one task that asks for the majority.
    probing: Arc<tokio::sync::Mutex<()>>,
    /// The attributes of the root at the start of the mount, in case the kernel has never asked for them.
    first_root: OnceLock<Attributes>,
    root_xattrs: Mutex<HashMap<RootXattr, Result<Bytes, Errno>>>,
    capacities: Mutex<HashMap<Ino, (Capacity, Space)>>,
    /// By directory and thread: the kernel may have permitted the thread's search by the last known permissions.
    unchecked: Mutex<Expiring<(Ino, u32), ()>>,
    /// The threads that have just got a last known answer.
    answered: Mutex<Expiring<u32, ()>>,
}

impl Outage {
    pub fn new(mount_point: &Path) -> Arc<Outage> {
        Arc::new(Outage {
            mount_point: mount_point.into(),
            is_on: watch::Sender::new(false),
            probing: Arc::default(),
            first_root: OnceLock::new(),
            root_xattrs: Mutex::default(),
            capacities: Mutex::default(),
            unchecked: Mutex::default(),
            answered: Mutex::default(),
        })
    }

    /// A call takes long. Find out whether the majority is lost, and if so, when it is back.
    pub fn suspect(self: &Arc<Self>, proxy: &Proxy) {
        let Ok(probing) = self.probing.clone().try_lock_owned() else { return };
        let outage = Arc::downgrade(self);
        let proxy = proxy.clone();
        tokio::spawn(async move {
            let begun = Instant::now();
            loop {
                let answer = proxy.confirmed_query(Query::Usage, Instant::now() + OUTAGE_TIME).await;
                let is_on = answer == Err(Failure::NoMajority);
                let Some(outage) = outage.upgrade() else { break };
                outage.set(is_on, begun);
                if !is_on {
                    break;
                }
            }
            drop(probing);
        });
    }

    fn set(&self, is_on: bool, begun: Instant) {
        let path = self.mount_point.display();
        let was_on = self.is_on.send_replace(is_on);
        match (was_on, is_on) {
            (false, true) => tracing::warn!(
                "the mount at {path} waits for a majority of the nodes, and so do its programs; `keelfs status` says more"
            ),
            (true, false) => tracing::warn!("the mount at {path} continues after {} s", begun.elapsed().as_secs()),
            _ => {}
        }
    }

    pub fn is_on(&self) -> bool {
        *self.is_on.borrow()
    }

    /// Wait until there is an outage.
    pub async fn begun(&self) {
        // The sender is a part of `self`, so it is not dropped meanwhile.
        let _ = self.is_on.subscribe().wait_for(|is_on| *is_on).await;
    }

    pub fn note_answered(&self, tid: u32) {
        self.answered.lock().insert(tid, (), Instant::now() + COMMAND_TIME);
    }

    pub fn has_just_answered(&self, tid: u32) -> bool {
        self.answered.lock().get(&tid).is_some()
    }

    pub fn note_first_root(&self, attributes: Attributes) {
        self.first_root.get_or_init(|| attributes);
    }

    pub fn first_root(&self) -> Option<Attributes> {
        self.first_root.get().copied()
    }

    pub fn note_root_xattr(&self, asked: RootXattr, answer: &Result<Bytes, Errno>) {
        if matches!(answer, Ok(_) | Err(Errno::NO_XATTR)) {
            self.root_xattrs.lock().insert(asked, answer.clone());
        }
    }

    pub fn last_root_xattr(&self, asked: RootXattr) -> Option<Result<Bytes, Errno>> {
        self.root_xattrs.lock().get(&asked).cloned()
    }

    pub fn note_capacity(&self, ino: Ino, capacity: (Capacity, Space)) {
        let mut capacities = self.capacities.lock();
        if capacities.len() < CAPACITIES_MAX || capacities.contains_key(&ino) {
            capacities.insert(ino, capacity);
        }
    }

    pub fn last_capacity(&self, ino: Ino) -> Option<(Capacity, Space)> {
        self.capacities.lock().get(&ino).copied()
    }

    /// Record that this thread gets the last known permissions of a directory, so that they are checked again later.
    /// `false`: there is no space for the record.
    pub fn note_unchecked(&self, directory: Ino, tid: u32) -> bool {
        self.unchecked.lock().insert((directory, tid), (), Instant::now() + UNCHECKED_TIME)
    }

    pub fn is_unchecked(&self, directory: Ino, tid: u32) -> bool {
        self.unchecked.lock().get(&(directory, tid)).is_some()
    }

    pub fn take_unchecked(&self, directory: Ino, tid: u32) -> bool {
        self.unchecked.lock().remove(&(directory, tid)).is_some()
    }
}
