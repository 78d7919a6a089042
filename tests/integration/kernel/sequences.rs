//! One change after the other, each followed by all observations. A local directory gets the same calls, and must show
//! the same.
//!
//! The oracle also says which observations a change affects. One of these comes first, because only the first meets the
//! kernel's old copy.

use super::change::{Change, KINDS, OF_COMMANDS, make_scene};
use super::findings::Findings;
use super::mounts::{Mounts, Observer, TOP};
use super::observe::{Seen, View, WAYS, Way};
use crate::common::random::{Choose, Rng};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, UTIME_OMIT, utimensat};
use rustix::io::Errno;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

/// The changes of each scene.
const ROUNDS: usize = 3;
/// Longer than attributes must stay the same before the kernel may cache them.
pub const SETTLE_TIME: Duration = Duration::from_millis(300);
/// Longer than a mount keeps a lease that it does not use, if it hears of so many changes meanwhile.
const IDLE_TIME: Duration = Duration::from_secs(12);
const IDLE_CHANGES: u32 = 120;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The observer does not look before the change.
    Cold,
    Warm,
    /// It has just changed the times of the file and the directory, and then looked. With `write-behind`, it holds both.
    Changing,
    /// It has looked, and then done nothing until its lease has ended.
    Idle,
    /// Another program on its mount looks all the time.
    Busy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Actor {
    SameMount,
    OtherMount,
    CommandLine,
}

struct Scene<'a> {
    mounts: &'a Mounts,
    findings: &'a Findings,
    observer: &'a Observer,
    name: String,
    rng: Rng,
    view: View,
    oracle: View,
    /// What has happened so far.
    story: String,
}

pub fn run(mounts: &Mounts, seed: u64, count: u64, findings: &Findings) {
    let mut rng = Rng::with_seed(seed);
    let mut scenes = |observer, purpose: &str, count| -> Vec<_> {
        (0..count).map(|n| Scene::new(mounts, findings, observer, format!("{purpose}-{n}"), rng.u64(..))).collect()
    };
    let mut all: Vec<_> = mounts.observers.iter().map(|observer| scenes(observer, "active", count)).collect();
    for_each_mount(&mut all, |scenes| {
        scenes.iter_mut().for_each(Scene::prepare);
        for _ in 0..ROUNDS {
            sleep(SETTLE_TIME);
            scenes.iter_mut().for_each(Scene::round);
        }
    });
    let mut all: Vec<_> = mounts.observers.iter().map(|observer| scenes(observer, "idle", 2 * count)).collect();
    for_each_mount(&mut all, |scenes| {
        scenes.iter_mut().for_each(Scene::prepare);
        scenes.iter_mut().for_each(Scene::look);
        let noise = std::fs::File::create(mounts.other().join("noise")).expect("a file");
        for _ in 0..IDLE_CHANGES {
            noise.set_len(0).and_then(|()| noise.sync_all()).expect("a change");
            sleep(IDLE_TIME / IDLE_CHANGES);
        }
        let first: Vec<_> = scenes.iter_mut().map(|scene| scene.change(State::Idle)).collect();
        scenes.iter_mut().zip(first).for_each(|(scene, first)| scene.compare(State::Idle, first));
    });
}

fn for_each_mount<'a>(all: &mut [Vec<Scene<'a>>], work: impl Fn(&mut [Scene<'a>]) + Sync) {
    scope(|scope| {
        for scenes in all {
            scope.spawn(|| work(with_own_directory(scenes)));
        }
    });
}

/// No thread can be started while another one that shares its working directory is within `execve`.
pub fn with_own_directory<T>(value: T) -> T {
    // SAFETY: no thread relies on the working directory of another.
    assert_eq!(unsafe { libc::unshare(libc::CLONE_FS) }, 0);
    value
}

/// The row of SEMANTICS.md that allows this difference while other programs on the mount use the inode. Nothing allows
/// that a file is opened without permission, or that it ends elsewhere than it does.
pub fn exception(way: Way, seen: &Seen) -> Option<&'static str> {
    let may_differ = match way {
        Way::Access => true,
        Way::OpenToRead | Way::OpenToWrite | Way::Execute | Way::OpenInDirectory | Way::Reopen => {
            *seen == Seen::Failed(Errno::ACCESS)
        }
        _ => false,
    };
    may_differ.then_some("V13")
}

/// Run `work` while another thread repeats `meanwhile`.
pub fn beside<T>(mut meanwhile: impl FnMut() + Send, work: impl FnOnce() -> T) -> T {
    struct End<'a>(&'a AtomicBool);
    impl Drop for End<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let has_ended = AtomicBool::new(false);
    scope(|scope| {
        let _end = End(&has_ended);
        scope.spawn(|| {
            with_own_directory(());
            while !has_ended.load(Ordering::Relaxed) {
                meanwhile();
            }
        });
        work()
    })
}

impl<'a> Scene<'a> {
    fn new(mounts: &'a Mounts, findings: &'a Findings, observer: &'a Observer, name: String, seed: u64) -> Scene<'a> {
        let name = format!("{}-{name}", observer.kind);
        let (view, oracle) = (View::new(&observer.top.join(&name)), View::new(&mounts.oracle().join(&name)));
        Scene { mounts, findings, observer, story: name.clone(), name, rng: Rng::with_seed(seed), view, oracle }
    }

    fn prepare(&mut self) {
        let variant = self.rng.u64(..4);
        for scene in [&self.mounts.other().join(&self.name), &self.oracle.scene] {
            make_scene(scene, variant).expect("a scene");
        }
        let holds: [fn(&mut View); 3] = [View::hold_directory, View::hold_file, View::hold_mapping];
        for hold in holds.into_iter().filter(|_| self.rng.percent(70)) {
            hold(&mut self.view);
            hold(&mut self.oracle);
        }
    }

    fn look(&mut self) {
        let ways = self.rng.sample(WAYS, WAYS.len()).into_iter().filter(|way| way.is_passive());
        // Last, because each open drops the pages.
        ways.chain([Way::Sendfile]).for_each(|way| drop(self.view.observe(way)));
    }

    fn change_times(&self) {
        let [last_access, last_modification] = [UTIME_NOW, UTIME_OMIT].map(|tv_nsec| Timespec { tv_sec: 0, tv_nsec });
        let times = Timestamps { last_access, last_modification };
        for path in ["d", "d/f"].repeat(5) {
            // An earlier change may have removed it.
            let _ = utimensat(CWD, self.view.scene.join(path), &times, AtFlags::SYMLINK_NOFOLLOW);
        }
    }

    fn round(&mut self) {
        let state = *self.rng.pick(&[State::Cold, State::Warm, State::Warm, State::Changing, State::Busy]);
        if state == State::Changing {
            self.change_times();
        }
        if state != State::Cold {
            self.look();
        }
        let (mut rng, mut third) = (Rng::with_seed(self.rng.u64(..)), View::new(&self.view.scene));
        let mut check = || {
            let first = self.change(state);
            self.compare(state, first);
        };
        if state != State::Busy {
            return check();
        }
        third.file = std::fs::File::open(third.scene.join("d/f")).ok();
        let ways = [Way::Stat, Way::Fstat, Way::Read, Way::Sendfile, Way::Listing, Way::Access, Way::SeekEnd];
        beside(|| drop(third.observe(*rng.pick(&ways))), check);
    }

    /// Make a change. Returns the observation that should come first.
    fn change(&mut self, state: State) -> Way {
        let actors = [Actor::CommandLine, Actor::OtherMount, Actor::OtherMount, Actor::OtherMount, Actor::SameMount];
        // A change through the same mount would end its pause.
        let actor = *self.rng.pick(&actors[..actors.len() - usize::from(state == State::Idle)]);
        let change = Change::random(if actor == Actor::CommandLine { &OF_COMMANDS } else { KINDS }, &mut self.rng);
        self.story += &format!(", {:?} by {actor:?}", change.kind);
        let before: Vec<_> = WAYS.iter().map(|way| self.oracle.observe(*way)).collect();
        let expected = change.apply(&self.oracle.scene, true).map_err(|error| error.raw_os_error());
        let apply = |scene: &Path| change.apply(scene, false).map_err(|error| error.raw_os_error());
        let outcome = match actor {
            Actor::SameMount => apply(&self.view.scene),
            Actor::OtherMount => apply(&self.mounts.other().join(&self.name)),
            Actor::CommandLine if change.command(self.mounts, &format!("/{TOP}/{}", self.name)) => Ok(()),
            Actor::CommandLine => expected.and(Err(None)),
        };
        let difference = (outcome != expected).then(|| format!("{}: {outcome:?}, not {expected:?}", self.story));
        self.findings.check(format_args!("the outcome of {:?}", change.kind), None, difference);
        let affected = WAYS.iter().copied().zip(before).filter(|(way, before)| self.oracle.observe(*way) != *before);
        let affected: Vec<_> = affected.map(|(way, _)| way).collect();
        *self.rng.pick(if affected.is_empty() { WAYS } else { &affected })
    }

    fn compare(&mut self, state: State, first: Way) {
        let others = self.rng.sample(WAYS, WAYS.len()).into_iter().filter(|way| way.is_passive());
        for way in [first].into_iter().chain(others) {
            let (Some(seen), Some(expected)) = (self.view.observe(way), self.oracle.observe(way)) else { continue };
            let row = exception(way, &seen).filter(|_| state == State::Busy);
            let difference = (seen != expected).then(|| format!("{}: {seen:?}, not {expected:?}", self.story));
            self.findings.check(format_args!("{way:?}, {state:?}, {}", self.observer.kind), row, difference);
        }
    }
}
