//! A directory goes from one parent to the next. Its new path and all its old descriptors must show the same.

use super::findings::Findings;
use super::mounts::{Mounts, Observer};
use super::sequences::{SETTLE_TIME, beside};
use crate::common::random::{Choose, Rng};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::thread::{scope, sleep};

const PARENTS: [&str; 3] = ["new", "working", "done"];

struct Scene {
    /// The same directory on the observing mount, and on the other one.
    here: PathBuf,
    there: PathBuf,
    rng: Rng,
}

pub fn run(mounts: &Mounts, seed: u64, size: u64, findings: &Findings) {
    let observe = |observer: &Observer| {
        let name = format!("{}-moves", observer.kind);
        let here = observer.top.join(&name);
        let mut scene = Scene { here: here.clone(), there: mounts.other().join(&name), rng: Rng::with_seed(seed) };
        let check = |what: &str, outcome: io::Result<()>| {
            findings.check(
                format_args!("{what}, {}", observer.kind),
                None,
                outcome.err().map(|error| error.to_string()),
            );
        };
        PARENTS.iter().for_each(|parent| fs::create_dir_all(here.join(parent)).expect("a directory"));
        // With `notify`, the replay process may hold the kernel's locks at that moment.
        if observer.kind != "notify" {
            check("a descriptor follows a move", scene.follow());
            check("a subdirectory stays below the new path", scene.stay());
        }
        check("a parent moves below its child", scene.invert());
        for job in 0..size / 12 {
            check("moves", scene.travel(&format!("quiet-{job}")));
            check("moves beside renames", beside(|| churn(&here), || scene.travel(&format!("busy-{job}"))));
        }
    };
    scope(|scope| mounts.observers.iter().for_each(|observer| drop(scope.spawn(move || observe(observer)))));
}

impl Scene {
    fn follow(&self) -> io::Result<()> {
        fs::create_dir(self.here.join("new/followed"))?;
        let open = File::open(self.here.join("new/followed"))?;
        fs::rename(self.there.join("new/followed"), self.there.join("done/followed"))?;
        let path = self.here.join("done/followed");
        (0..3).try_for_each(|_| path.metadata().map(drop))?;
        expect("its path", through(&open).read_link()?, path)
    }

    fn stay(&self) -> io::Result<()> {
        fs::create_dir_all(self.here.join("new/copied/sub"))?;
        let original = File::open(self.here.join("new/copied"))?;
        fs::rename(self.there.join("new/copied"), self.there.join("working/copied"))?;
        fs::rename(self.here.join("working/copied"), self.here.join("done/copied"))?;
        let path = self.here.join("done/copied/sub");
        let sub = File::open(&path)?;
        // This thread would get copies in any case, because its move has failed.
        scope(|scope| scope.spawn(|| through(&original).join("sub").metadata()).join().expect("no panic"))?;
        expect("its path", through(&sub).read_link()?, path)
    }

    fn invert(&self) -> io::Result<()> {
        fs::create_dir_all(self.here.join("upper/lower"))?;
        let lower = File::open(self.here.join("upper/lower"))?;
        fs::rename(self.there.join("upper/lower"), self.there.join("lower"))?;
        fs::rename(self.there.join("upper"), self.there.join("lower/upper"))?;
        fs::write(through(&lower).join("upper/file"), "")
    }

    fn travel(&mut self, job: &str) -> io::Result<()> {
        let mut path = Path::new(PARENTS[0]).join(job);
        fs::create_dir_all(self.here.join(&path).join("sub"))?;
        let mut descriptors = vec![File::open(self.here.join(&path))?];
        let ino = descriptors[0].metadata()?.ino();
        for step in 0..8 {
            let mounts = if self.rng.bool() { &[&self.there, &self.here][..] } else { &[&self.there] };
            for mount in mounts {
                let next = Path::new(self.rng.pick(&PARENTS)).join(job);
                fs::rename(mount.join(&path), mount.join(&next))?;
                path = next;
            }
            fs::write(self.here.join(&path).join("sub/file"), [step])?;
            descriptors.push(File::open(self.here.join(&path))?);
            if step == 7 {
                descriptors[0].metadata()?;
                sleep(SETTLE_TIME);
                descriptors.iter().try_for_each(|open| open.metadata().map(drop))?;
            }
            let mode = 0o700 + u32::from(step);
            fs::set_permissions(self.there.join(&path), Permissions::from_mode(mode))?;
            for open in &descriptors {
                let found = open.metadata()?;
                expect("inode and mode", (found.ino(), found.mode() & 0o777), (ino, mode))?;
                expect("the content", fs::read(through(open).join("sub/file"))?, vec![step])?;
            }
        }
        fs::remove_dir_all(self.here.join(&path))
    }
}

/// Take the locks that the kernel needs to move a directory.
fn churn(scene: &Path) {
    let [first, second, third] = PARENTS.map(|parent| scene.join(parent).join("file"));
    File::create(&first).expect("a file");
    fs::rename(first, &second).expect("a rename");
    fs::rename(second, third).expect("a rename");
}

fn through(open: &File) -> PathBuf {
    format!("/proc/self/fd/{}", open.as_raw_fd()).into()
}

fn expect<T: PartialEq + std::fmt::Debug>(what: &str, seen: T, expected: T) -> io::Result<()> {
    if seen == expected { Ok(()) } else { Err(io::Error::other(format!("{what}: {seen:?}, not {expected:?}"))) }
}
