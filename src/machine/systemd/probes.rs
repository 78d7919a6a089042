//! Asks mounts whether they work, for a process that asks again and again. A mount with `hard` answers only when its
//! majority is back, so each mount gets its next request only after it has answered the last one.

use crate::fuse::table::{self, MountEntry};
use crate::machine::mount::points::Health;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::time::Duration;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct Probes {
    /// By the device of the mount. A waiting request keeps the kernel from using that number again.
    unanswered: BTreeMap<String, Receiver<Result<(), Errno>>>,
}

impl Probes {
    /// Whether the path is in a mount of keelfs, and can be used. The path must have no symbolic links.
    pub fn works(&mut self, path: &Path) -> bool {
        self.health(path) == Some(Health::Responds)
    }

    /// `None`: the path is not in a mount of keelfs.
    pub fn health(&mut self, path: &Path) -> Option<Health> {
        self.unanswered.retain(|_, answer| answer.try_recv() == Err(TryRecvError::Empty));
        let mount = path.ancestors().find_map(table::mounted_at).filter(MountEntry::is_ours)?;
        if self.unanswered.contains_key(&mount.device) {
            return Some(Health::Silent);
        }
        let (sender, answer) = mpsc::channel();
        let path = path.to_owned();
        // For some time, the kernel answers an ordinary `stat` of a dead mount from its memory.
        let stat = move || statx(CWD, path, AtFlags::STATX_FORCE_SYNC, StatxFlags::BASIC_STATS).map(drop);
        std::thread::spawn(move || _ = sender.send(stat()));
        Some(match answer.recv_timeout(RESPONSE_TIMEOUT) {
            Ok(Ok(())) => Health::Responds,
            Ok(Err(Errno::NOTCONN)) => Health::Dead,
            Ok(Err(_)) => Health::Failed,
            Err(_) => {
                self.unanswered.insert(mount.device, answer);
                Health::Silent
            }
        })
    }
}
