//! Finds the [siblings](Siblings) of a running mount by their [announcements](super::overlap).

use super::overlap::MountedDirectory;
use crate::host::mount_table::Device;
use keelfs_fuse::{Siblings, table};
use parking_lot::Mutex;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// For how long [`Siblings::may_exist`] repeats its result.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// The kernel caches a name for less than this time.
const NAME_TIME: Duration = Duration::from_millis(100);

struct Announced {
    directory: MountedDirectory,
    device: Device,
    /// The directory of a scoped certificate, or empty.
    scope: Vec<u8>,
    /// The claim of the path to which the directory was moved.
    claim: Mutex<Option<UnixDatagram>>,
    /// When siblings were last looked for, and whether there were any.
    last_search: Mutex<Option<(Instant, bool)>>,
}

/// `None`: this mount can have no siblings, or tolerates them.
pub(super) fn of(directory: MountedDirectory, scope: &[u8]) -> Option<Arc<dyn Siblings>> {
    if !directory.is_part_of_tree() {
        return None;
    }
    let device = table::mounted_at(directory.point())?.device_numbers()?;
    Some(Arc::new(Announced {
        directory,
        device,
        scope: scope.into(),
        claim: Mutex::default(),
        last_search: Mutex::default(),
    }))
}

/// Waits until the siblings have noticed this new mount, and their kernel has dropped the names that it had cached.
pub(super) async fn until_noticed(siblings: Option<&dyn Siblings>) {
    if siblings.is_some_and(Siblings::may_exist) {
        tokio::time::sleep(SEARCH_INTERVAL + NAME_TIME).await;
    }
}

impl Siblings for Announced {
    fn devices(&self) -> Vec<Device> {
        let mut devices = self.directory.devices_of_cluster();
        devices.retain(|device| *device != self.device);
        devices
    }

    fn may_exist(&self) -> bool {
        let mut last_search = self.last_search.lock();
        last_search.take_if(|(at, _)| at.elapsed() >= SEARCH_INTERVAL);
        last_search.get_or_insert_with(|| (Instant::now(), !self.devices().is_empty())).1
    }

    fn moved_to(&self, path: &[u8]) -> Option<PathBuf> {
        let moved = self.directory.moved_to(&self.scope, path);
        let mut claim = self.claim.lock();
        // The former claim may have the same name.
        *claim = None;
        // Claim before the search, so that one of two moved mounts finds the other.
        let new_claim = moved.claim_socket(self.device);
        let other = moved.overlapping_point(&[self.device]);
        *claim = new_claim.filter(|_| other.is_none());
        other
    }

    fn returned(&self) {
        *self.claim.lock() = None;
    }
}
