//! Programs keep paths so busy that the kernel caches their names, on overloaded processors. Then something on a path
//! changes. Each call that begins afterwards must find what the other mount finds.
//!
//! Each change has a new mount, because a mount stops caching names after changes have waited for them.

use super::findings::Findings;
use super::mounts::{Mounts, Observer, TOP, text};
use super::observe::{ACCESS_LIST, STRANGER};
use super::sequences::{SETTLE_TIME, beside};
use crate::common::random::Rng;
use rustix::fs::{CWD, Mode, RenameFlags, Uid, XattrFlags, chmod, getxattr, renameat_with, setxattr};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::{scope, sleep};
use std::time::Duration;
use strum::VariantArray;

const FILE: &str = "parent/busy/file";
const MISSING: &str = "parent/busy/missing";
const PATHS: [&str; 4] = [FILE, MISSING, "spare/between/file", "spare/between"];

#[derive(Clone, Copy, Debug, VariantArray)]
enum Change {
    Rename,
    /// The observing mount renames the directory first.
    RenameTwice,
    Exchange,
    Chmod,
    Restore,
    CreateFile,
    RemoveFile,
    ReplaceFile,
    ChownFile,
    SetAclOfFile,
    RenameFileTwice,
    /// The observing mount makes a change, and the other mount undoes it.
    CreateAndUndo,
    RemoveAndUndo,
    /// On the observing mount, whose kernel does not see which names change.
    Transaction,
}

struct Scene<'a> {
    mounts: &'a Mounts,
    name: String,
    change: Change,
    /// On the observing mount, and on the other one.
    here: PathBuf,
    there: PathBuf,
}

pub fn run(mounts: &Mounts, seed: u64, size: u64, findings: &Findings) {
    let observe = |observer: &Observer| {
        let mut rng = Rng::with_seed(seed);
        for round in 0..size.div_ceil(48) {
            for &change in Change::VARIANTS {
                let name = format!("{}-paths-{change:?}-{round}", observer.kind);
                let there = mounts.other().join(&name);
                make_scene(&there).expect("a scene");
                let observer = mounts.mount(observer.kind, &name);
                // The first change of a mount takes longer than a name is cached.
                fs::write(observer.top.join(&name).join("spare/new"), "new").expect("a first change");
                let scene = Scene { mounts, change, here: observer.top.join(&name), there, name };
                // Only the longer rounds let attributes settle.
                let warming = if rng.bool() { SETTLE_TIME / 2 } else { 2 * SETTLE_TIME };
                let stale = scene.race(warming).expect("a change");
                findings.check(format_args!("a busy path after {change:?}, {}", observer.kind), None, stale);
            }
        }
    };
    // One after the other. Under more load, a stale name would expire before the change returns.
    beside(std::hint::spin_loop, || mounts.observers.iter().for_each(observe));
}

fn make_scene(top: &Path) -> io::Result<()> {
    fs::create_dir_all(top.join("parent/busy"))?;
    fs::create_dir_all(top.join("spare/empty"))?;
    fs::write(top.join("spare/new"), "")?;
    fs::File::create(top.join(FILE))?.sync_all()
}

impl Scene<'_> {
    /// Returns the first stale result.
    fn race(&self, warming: Duration) -> io::Result<Option<String>> {
        let is_complete = AtomicBool::new(false);
        let walk = |nice: i32| {
            rustix::process::nice(nice).expect("a priority for this thread");
            rustix::thread::set_thread_uid(Uid::from_raw(STRANGER)).expect("another user");
            while !is_complete.load(SeqCst) {
                self.look(&self.here);
            }
            // A slow thread may renew a name at any time, so this tries more than once.
            let seen = [(); 5].map(|()| self.look(&self.here));
            let expected = self.look(&self.there);
            seen.into_iter().find(|seen| *seen != expected).map(|seen| format!("{seen}, not {expected}"))
        };
        // Only a process with one thread makes the kernel cache other names than those of directories. Unlike `stat`, a
        // path that leads through a file does not ask for the file's attributes.
        let script = r#"ulimit -t 60; while :; do test -e "$0/below"; test -e "$1"; done"#;
        let mut shell =
            Command::new("sh").args(["-c", script]).args([FILE, MISSING].map(|path| self.here.join(path))).spawn()?;
        scope(|scope| {
            let walkers = [0, 19].map(|nice| scope.spawn(move || walk(nice)));
            sleep(warming);
            let changed = self.apply();
            is_complete.store(true, SeqCst);
            let results = walkers.map(|walker| walker.join().expect("no panic"));

            shell.kill()?;
            shell.wait()?;

            changed.map(|()| results.into_iter().flatten().next())
        })
    }

    /// For `chmod` and for an ACL, the kernel does not ask for the file's attributes. `stat` would hide that.
    fn look(&self, top: &Path) -> String {
        let inode = |path| rustix::fs::stat(top.join(path)).map(|found| found.st_ino);
        match self.change {
            Change::ChownFile => format!("{:?}", chmod(top.join(FILE), Mode::RUSR)),
            Change::SetAclOfFile => format!("{:?}", getxattr(top.join(FILE), ACCESS_LIST, &mut [0; 256])),
            _ => format!("{:?}", PATHS.map(inode)),
        }
    }

    fn apply(&self) -> io::Result<()> {
        let here = |path: &str| self.here.join(path);
        let there = |path: &str| self.there.join(path);
        match self.change {
            Change::Rename => fs::rename(there("parent/busy"), there("parent/last"))?,
            Change::RenameTwice => {
                fs::rename(here("parent/busy"), here("spare/between"))?;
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
                    && self.mounts.command(&["restore", text(&archive), &parent, "--replace", "--force"]).succeeded();
                if !is_restored {
                    return Err(io::Error::other("the restore has failed"));
                }
            }
            Change::CreateFile => fs::write(there(MISSING), "")?,
            Change::RemoveFile => fs::remove_file(there(FILE))?,
            Change::ReplaceFile => fs::rename(there("spare/new"), there(FILE))?,
            Change::ChownFile => chown(there(FILE), Some(STRANGER), None)?,
            Change::SetAclOfFile => {
                let status = Command::new("setfacl").args(["-m", "user:1:r"]).arg(there(FILE)).status()?;
                if !status.success() {
                    return Err(io::Error::other("setfacl has failed"));
                }
            }
            Change::RenameFileTwice => {
                fs::rename(here(FILE), here("spare/between"))?;
                fs::rename(there("spare/between"), there("spare/last"))?;
            }
            Change::CreateAndUndo => {
                fs::write(here(MISSING), "")?;
                fs::remove_file(there(MISSING))?;
            }
            Change::RemoveAndUndo => {
                fs::remove_file(here(FILE))?;
                fs::write(there(FILE), "")?;
            }
            Change::Transaction => {
                setxattr(
                    here("parent/busy"),
                    "user.keelfs.txn",
                    br#"[{"mv":"file","to":"missing"}]"#,
                    XattrFlags::empty(),
                )?;
            }
        }
        Ok(())
    }
}
