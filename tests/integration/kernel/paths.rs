//! Programs keep a path so busy that the kernel caches its names, on overloaded processors. Then a directory on it
//! changes. No call that begins afterwards may find the old file.

use super::findings::Findings;
use super::mounts::{Mounts, Observer, TOP, text};
use super::observe::STRANGER;
use super::sequences::{SETTLE_TIME, beside};
use crate::common::random::Rng;
use rustix::fs::{CWD, RenameFlags, Uid, renameat_with};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::{scope, sleep};
use std::time::Duration;
use strum::VariantArray;

/// A mount may cache no names for this time after paths have waited for them.
const PAUSE_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, VariantArray)]
enum Change {
    Rename,
    /// The observing mount renames the directory first.
    RenameTwice,
    Exchange,
    Chmod,
    Restore,
}

struct Scene<'a> {
    mounts: &'a Mounts,
    name: String,
    /// On the observing mount, and on the other one.
    here: PathBuf,
    there: PathBuf,
}

pub fn run(mounts: &Mounts, seed: u64, size: u64, findings: &Findings) {
    let observe = |observer: &Observer| {
        let mut rng = Rng::with_seed(seed);
        for round in 0..size.div_ceil(24) {
            for change in Change::VARIANTS {
                let name = format!("{}-paths-{change:?}-{round}", observer.kind);
                let scene = Scene { mounts, here: observer.top.join(&name), there: mounts.other().join(&name), name };
                // The kernel caches the attributes of the directories only in the longer rounds.
                let warming = if rng.bool() { SETTLE_TIME / 3 } else { 2 * SETTLE_TIME };
                sleep(PAUSE_TIME);
                let stale = scene.race(*change, warming).expect("a change");
                findings.check(format_args!("a busy path after {change:?}, {}", observer.kind), None, stale);
            }
        }
    };
    let observe_all = || {
        scope(|scope| {
            for observer in &mounts.observers {
                scope.spawn(move || observe(observer));
            }
        });
    };
    beside(std::hint::spin_loop, observe_all);
}

impl Scene<'_> {
    /// Returns the first stale result.
    fn race(&self, change: Change, warming: Duration) -> io::Result<Option<String>> {
        fs::create_dir_all(self.there.join("parent/busy"))?;
        fs::create_dir_all(self.there.join("spare/empty"))?;
        let old = fs::File::create(self.there.join("parent/busy/file"))?.metadata()?.ino();
        let is_complete = AtomicBool::new(false);
        let walk = |nice: i32| {
            rustix::process::nice(nice).expect("a priority for this thread");
            rustix::thread::set_thread_uid(Uid::from_raw(STRANGER)).expect("another user");
            while !is_complete.load(SeqCst) {
                let _ = self.here.join("parent/busy/file").metadata();
            }
            self.stale_path(old)
        };
        scope(|scope| {
            let walkers = [0, 19].map(|nice| scope.spawn(move || walk(nice)));
            sleep(warming);
            let changed = self.apply(change);
            is_complete.store(true, SeqCst);
            let results = walkers.map(|walker| walker.join().expect("no panic"));
            changed.map(|()| results.into_iter().flatten().next())
        })
    }

    /// A slow thread may renew a name at any time, so this tries more than once.
    fn stale_path(&self, old: u64) -> Option<String> {
        let mut paths = ["parent/busy/file", "spare/between/file"].into_iter().cycle().take(20);
        paths.find(|path| self.here.join(path).metadata().is_ok_and(|found| found.ino() == old)).map(String::from)
    }

    fn apply(&self, change: Change) -> io::Result<()> {
        let there = |path: &str| self.there.join(path);
        match change {
            Change::Rename => fs::rename(there("parent/busy"), there("parent/last"))?,
            Change::RenameTwice => {
                fs::rename(self.here.join("parent/busy"), self.here.join("spare/between"))?;
                fs::rename(there("spare/between"), there("spare/last"))?;
            }
            Change::Exchange => {
                renameat_with(CWD, there("parent/busy"), CWD, there("spare/empty"), RenameFlags::EXCHANGE)?;
            }
            Change::Chmod => fs::set_permissions(there("parent"), Permissions::from_mode(0o700))?,
            Change::Restore => {
                let archive = self.mounts.cluster.outside(&format!("{}.tar", self.name));
                let [spare, parent] = ["spare", "parent"].map(|path| format!("/{TOP}/{}/{path}", self.name));
                let is_restored = self.mounts.command(&["backup", &spare, "--to", text(&archive)]).succeeded()
                    && self.mounts.command(&["restore", text(&archive), &parent, "--replace"]).succeeded();
                if !is_restored {
                    return Err(io::Error::other("the restore has failed"));
                }
            }
        }
        Ok(())
    }
}
