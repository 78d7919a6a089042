//! Detects an *outage*, the time during which a mount cannot reach a majority, and keeps the answers that the mount
//! gives meanwhile.
//!
//! With the mount option `hard`, calls wait until an outage is over. But `df` must still answer, and so must `ls -l` of
//! the directory above the mount point. So the mount remembers the capacity, and the attributes of its root. During an
//! outage, [`operations::waiting`](crate::operations::waiting) replies with these *last known* answers.
//!
//! The kernel uses the root's attributes to check whether a thread may enter the root, and the last known permissions
//! may be outdated. So a thread that gets them is marked as *unchecked* in that directory. Its next lookup or listing
//! there waits for the majority, and the mount then checks the permissions again. The root of a bind mount is treated
//! in the same way.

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
use tokio::time::sleep_until;

/// The least time between two probes, so that many waiting calls share them. A call waits longer than this before it
/// suspects an outage, so the limit does not delay the first probe of a new call.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// The capacity is remembered by inode, because it differs below a quota.
const CAPACITIES_MAX: usize = 1024;
/// The mark must last until the thread's lookup arrives, which may be only after the outage: the kernel may first ask
/// for the directory's ACL, and that needs the majority.
const UNCHECKED_TIME: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// If a thread sends a request within this time after a last known answer, both belong to one run of a tool like `df`.
const TOOL_RUN_TIME: Duration = Duration::from_secs(1);

/// A question about the extended attributes of the root.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum RootXattr {
    Names,
    Value(&'static str),
}

pub struct Outage {
    mount_point: PathBuf,
    is_on: watch::Sender<bool>,
    /// Held by the one task that probes for a majority.
    probing: Arc<tokio::sync::Mutex<()>>,
    /// The attributes of the root at the start. They serve only while the mount's record of the kernel's inodes lacks
    /// the root.
    first_root: OnceLock<Attributes>,
    root_xattrs: Mutex<HashMap<RootXattr, Result<Bytes, Errno>>>,
    capacities: Mutex<HashMap<Ino, (Capacity, Space)>>,
    /// By directory and thread id.
    unchecked: Mutex<Expiring<(Ino, u32), ()>>,
    /// The threads that have got a last known answer within [`TOOL_RUN_TIME`].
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

    /// Call this when a request takes long. It starts a task that probes until a majority answers.
    pub fn suspect(self: &Arc<Self>, proxy: &Proxy) {
        let Ok(probing) = self.probing.clone().try_lock_owned() else { return };
        let outage = Arc::downgrade(self);
        let proxy = proxy.clone();
        tokio::spawn(async move {
            let suspected_at = Instant::now();
            loop {
                // Any query would do: only a majority can confirm its answer.
                let answer = proxy.confirmed_query(Query::Usage, Instant::now() + OUTAGE_TIME).await;
                let is_on = answer == Err(Failure::NoMajority);
                let Some(outage) = outage.upgrade() else { break };
                outage.set(is_on, suspected_at);
                if !is_on {
                    break;
                }
            }
            sleep_until((suspected_at + PROBE_INTERVAL).into()).await;
            drop(probing);
        });
    }

    fn set(&self, is_on: bool, suspected_at: Instant) {
        let path = self.mount_point.display();
        let was_on = self.is_on.send_replace(is_on);
        match (was_on, is_on) {
            (false, true) => tracing::warn!(
                "the mount at {path} waits for a majority of the nodes, and so do its programs; `keelfs status` says more"
            ),
            (true, false) => {
                tracing::warn!("the mount at {path} continues after {} s", suspected_at.elapsed().as_secs())
            }
            _ => {}
        }
    }

    pub fn is_on(&self) -> bool {
        *self.is_on.borrow()
    }

    pub async fn begun(&self) {
        // The sender cannot be dropped while `self` is borrowed.
        let _ = self.is_on.subscribe().wait_for(|is_on| *is_on).await;
    }

    /// A call gets a last known answer only after it has waited a while. A tool such as `df` makes several calls, and
    /// with this record only the first one waits.
    pub(crate) fn note_answered(&self, tid: u32) {
        self.answered.lock().insert(tid, (), Instant::now() + TOOL_RUN_TIME);
    }

    pub(crate) fn has_just_answered(&self, tid: u32) -> bool {
        self.answered.lock().get(&tid).is_some()
    }

    pub(crate) fn note_first_root(&self, attributes: Attributes) {
        self.first_root.get_or_init(|| attributes);
    }

    pub(crate) fn first_root(&self) -> Option<Attributes> {
        self.first_root.get().copied()
    }

    pub(crate) fn note_root_xattr(&self, asked: RootXattr, answer: &Result<Bytes, Errno>) {
        if matches!(answer, Ok(_) | Err(Errno::NO_XATTR)) {
            self.root_xattrs.lock().insert(asked, answer.clone());
        }
    }

    pub(crate) fn last_root_xattr(&self, asked: RootXattr) -> Option<Result<Bytes, Errno>> {
        self.root_xattrs.lock().get(&asked).cloned()
    }

    pub(crate) fn note_capacity(&self, ino: Ino, capacity: (Capacity, Space)) {
        let mut capacities = self.capacities.lock();
        if capacities.len() < CAPACITIES_MAX || capacities.contains_key(&ino) {
            capacities.insert(ino, capacity);
        }
    }

    pub(crate) fn last_capacity(&self, ino: Ino) -> Option<(Capacity, Space)> {
        self.capacities.lock().get(&ino).copied()
    }

    /// `false`: there is no space for the mark, so the thread must not get the last known attributes.
    pub(crate) fn note_unchecked(&self, directory: Ino, tid: u32) -> bool {
        self.unchecked.lock().insert((directory, tid), (), Instant::now() + UNCHECKED_TIME)
    }

    pub(crate) fn is_unchecked(&self, directory: Ino, tid: u32) -> bool {
        self.unchecked.lock().get(&(directory, tid)).is_some()
    }

    pub(crate) fn take_unchecked(&self, directory: Ino, tid: u32) -> bool {
        self.unchecked.lock().remove(&(directory, tid)).is_some()
    }
}
