//! Removes the draft that a killed `keelfs update --rename` leaves behind.
//!
//! The cluster would remove the draft only at the end of this mount's session. But the kill closes the file, so the
//! mount removes a draft that is closed before its rename.

use bytes::Bytes;
use keelfs_fs::{COURTESY_NS, Command, Credentials, Ino, Location};
use keelfs_proxy::Proxy;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// The drafts that are open and not renamed yet.
#[derive(Default)]
pub struct Drafts(Mutex<BTreeMap<Ino, Location>>);

impl Drafts {
    /// An open file without a name is about to be linked at `at`.
    pub fn before_link(&self, ino: Ino, at: &Location) {
        if at.name.is_draft() {
            self.0.lock().insert(ino, at.clone());
        }
    }

    pub fn note_rename(&self, ino: Ino) {
        self.0.lock().remove(&ino);
    }

    /// No program has this file open any more.
    pub fn note_close(&self, ino: Ino, proxy: &Proxy, runtime: &Handle) {
        let Some(Location { parent, name }) = self.0.lock().remove(&ino) else { return };
        let unlink = Command::Unlink { parent, name, expected: Some(ino) };
        // Nobody waits for the removal, so it may be retried for as long as a silent mount can keep its session.
        let deadline = Instant::now() + Duration::from_nanos(COURTESY_NS);
        let proxy = proxy.clone();
        // `Unlink` uses no credentials.
        runtime.spawn(async move { proxy.submit(Credentials::default(), unlink, Bytes::new(), deadline).await });
    }
}
