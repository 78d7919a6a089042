//! Programs that use one inode at the same time. No oracle can follow them, so each race has a witness that cannot go
//! back.

use super::change::{Change, Kind, OF_PERMISSIONS, first_size, make_scene, scaled};
use super::findings::Findings;
use super::mounts::{Mounts, Observer};
use super::observe::{Mapping, Seen, View, Way};
use super::sequences::{beside, exception, with_own_directory};
use super::tracepoint::Tracepoint;
use crate::common::PATIENCE;
use crate::common::random::{Choose, Rng};
use rustix::fs::FallocateFlags;
use rustix::process::{Signal, kill_process};
use rustix::thread::{CpuSet, sched_getcpu, sched_setaffinity};
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

const OF_CONTENT: [Way; 10] = {
    use Way::*;
    [Stat, Statx, ReadByPath, Fstat, SeekEnd, Read, NewMapping, OldMapping, Sendfile, CopyRange]
};
const OF_STRANGERS: [Way; 6] =
    [Way::Access, Way::OpenToRead, Way::OpenToWrite, Way::Execute, Way::OpenInDirectory, Way::Reopen];

struct Race<'a> {
    mounts: &'a Mounts,
    findings: &'a Findings,
    observer: &'a Observer,
    tracepoint: &'a Result<Tracepoint, String>,
    rng: Rng,
    /// About how many changes it makes.
    changes: u64,
    checks: AtomicU64,
    is_skipped: bool,
    /// The scene, on the observer's mount and on the other one.
    here: PathBuf,
    there: PathBuf,
}

pub fn run(mounts: &Mounts, seed: u64, size: u64, findings: &Findings, tracepoint: &Result<Tracepoint, String>) {
    let races: [fn(&mut Race); 18] = [
        |race| race.a_file_grows(false),
        |race| race.a_file_grows(true),
        |race| race.a_reader_holds_the_last_page(false),
        |race| race.a_reader_holds_the_last_page(true),
        |race| race.permissions_change_under_writers(false),
        |race| race.permissions_change_under_writers(true),
        |race| race.a_mapped_file_is_truncated(),
        |race| race.a_file_shrinks(),
        |race| race.a_file_is_rewritten(false),
        |race| race.a_file_is_rewritten(true),
        |race| race.a_former_size_is_seen_late(0),
        |race| race.a_former_size_is_seen_late(3000),
        |race| race.pages_are_read_during_a_rewrite(),
        |race| race.a_hole_is_cleared_late(),
        |race| race.writers_take_turns(),
        |race| race.links_come_and_go(),
        |race| race.a_name_moves_on(),
        |race| race.no_path_waits(),
    ];
    let mut rng = with_own_directory(Rng::with_seed(seed));
    for observer in &mounts.observers {
        for (number, race) in races.iter().enumerate() {
            let name = format!("{}-race-{number}", observer.kind);
            let (here, there) = (observer.top.join(&name), mounts.other().join(&name));
            make_scene(&there, 1).expect("a scene");
            let mut state = Race {
                mounts,
                findings,
                observer,
                tracepoint,
                rng: Rng::with_seed(rng.u64(..)),
                changes: 3 * size,
                checks: AtomicU64::new(0),
                is_skipped: false,
                here,
                there,
            };
            let begun = Instant::now();
            race(&mut state);
            println!("{name}: {:?} checks in {:.1?}", state.checks, begun.elapsed());
            assert!(state.is_skipped || state.checks.into_inner() > 0, "{name} has checked nothing");
        }
    }
}

/// Each call appends some bytes, none of them NUL, and adds their number to `size`.
fn appender<'a>(scene: &Path, size: &'a AtomicU64, calls: &'a AtomicU64) -> impl FnMut() + Send + use<'a> {
    let mut file = File::options().append(true).open(scene.join("d/f")).expect("d/f");
    move || {
        // The file stays small enough to be read at once.
        let length = if size.load(SeqCst) < 100_000 { 1 + scaled(calls.load(SeqCst) * 37 % 200) } else { 1 };
        file.write_all(&vec![b'x'; length as usize]).expect("an append");
        size.fetch_add(length, SeqCst);
        calls.fetch_add(1, SeqCst);
    }
}

/// Make the call `late` in a thread that gets no processor after its request until `meanwhile` has run and `then`
/// waits, as far as the scheduler obeys. `None`: `meanwhile` took too long.
fn with_a_late_thread<T: Send>(
    late: impl FnOnce() + Send,
    meanwhile: impl FnOnce(),
    then: impl FnOnce() -> T + Send,
) -> Option<T> {
    let (has_begun, is_due) = (AtomicBool::new(false), AtomicBool::new(false));
    let wait_until_begun = || {
        let start = Instant::now();
        while !has_begun.load(SeqCst) {
            assert!(start.elapsed() < PATIENCE, "the late thread does not begin");
            std::thread::sleep(Duration::from_micros(10));
        }
    };
    let late = || {
        // SAFETY: the pointer is valid, and all fields of its structure are numbers.
        unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &std::mem::zeroed()) };
        has_begun.store(true, SeqCst);
        // The scheduler makes it wait in proportion to the time that it has taken from the busy thread.
        std::thread::sleep(Duration::from_micros(200));
        spin(Duration::from_micros(500), || false);
        late();
    };
    std::thread::scope(|scope| {
        let busy = scope.spawn(|| {
            let mut one = CpuSet::new();
            one.set(sched_getcpu());
            sched_setaffinity(None, &one).expect("one processor for both threads");
            scope.spawn(late);
            wait_until_begun();
            // Bounded, because `meanwhile` may fail, or wait for the late thread.
            spin(Duration::from_secs(1), || is_due.load(SeqCst));
            is_due.load(SeqCst).then(then)
        });
        wait_until_begun();
        // Longer than the mount waits for a thread.
        std::thread::sleep(Duration::from_millis(50));
        meanwhile();
        is_due.store(true, SeqCst);
        busy.join().expect("the busy thread")
    })
}

/// Use the processor for this time at most.
fn spin(time: Duration, is_done: impl Fn() -> bool) {
    let start = Instant::now();
    while !is_done() && start.elapsed() < time {
        std::hint::spin_loop();
    }
}

impl Race<'_> {
    fn check(&self, what: impl std::fmt::Display, row: Option<&str>, difference: Option<String>) {
        self.findings.check(format_args!("{what}, {}", self.observer.kind), row, difference);
        self.checks.fetch_add(1, SeqCst);
    }

    fn skip(&mut self, why: &str) {
        self.is_skipped = true;
        crate::common::skip(why);
    }

    /// Run rounds [`with_a_late_thread`], each until it was fast enough to count.
    fn late_rounds(&self, round: impl Fn(u64) -> Option<()>) {
        const TRIES: usize = 20;
        for number in 0..self.changes.div_ceil(16) {
            assert!((0..TRIES).any(|_| round(number).is_some()), "a round was too slow {TRIES} times");
        }
    }

    /// `d/f`, here and there.
    fn open_both(&self) -> (File, File) {
        let open = |scene: &Path| File::options().read(true).write(true).open(scene.join("d/f")).expect("d/f");
        (open(&self.here), open(&self.there))
    }

    /// Whoever looks sees at least the appends that have completed, and no byte that nobody wrote.
    fn a_file_grows(&mut self, also_here: bool) {
        let (size, calls) = (AtomicU64::new(first_size()), AtomicU64::new(0));
        let seeds = [self.rng.u64(..), self.rng.u64(..)];
        let observer = |seed| {
            let (race, size, view, mut rng) = (&*self, &size, View::holding(&self.here), Rng::with_seed(seed));
            move || {
                let (way, least) = (*rng.pick(&OF_CONTENT), size.load(SeqCst));
                let seen = view.observe(way).expect("a view that holds everything");
                let is_right = match &seen {
                    Seen::Bytes(bytes) => bytes.len() as u64 >= least && !bytes.contains(&0),
                    Seen::Sized(size, _) => *size >= least,
                    _ => false,
                };
                let difference = (!is_right).then(|| format!("{seen:?}, after {least} were written"));
                race.check(format_args!("{way:?} of a growing file"), None, difference);
            }
        };
        let mut append = appender(&self.there, &size, &calls);
        let mut grow = || (0..2 * self.changes).for_each(|_| append());
        let write = || if also_here { beside(appender(&self.here, &size, &calls), grow) } else { grow() };
        beside(observer(seeds[0]), || beside(observer(seeds[1]), write));
    }

    /// Threads find the last page of a growing file, and take their time before they look at its size. None gets the
    /// zeros after the former end.
    fn a_reader_holds_the_last_page(&mut self, sends: bool) {
        let (size, calls) = (AtomicU64::new(first_size()), AtomicU64::new(0));
        let here = File::open(self.here.join("d/f")).expect("d/f");
        let tracepoint = match self.tracepoint {
            Ok(tracepoint) => tracepoint,
            Err(why) => return self.skip(why),
        };
        let reader = || {
            let ((mut output, input), mut bytes) = (std::io::pipe().expect("a pipe"), [0; 4096]);
            let (race, here, mut delay) = (&*self, &here, None);
            move || {
                delay.get_or_insert_with(|| tracepoint.linger());
                let last = here.metadata().expect("its size").len() - 1;
                let has_zeros = (0..if sends { 100 } else { 10 }).any(|_| {
                    let length = if sends {
                        let sent = rustix::fs::sendfile(&input, here, Some(&mut { last }), bytes.len());
                        output.read(&mut bytes[..sent.expect("its end")])
                    } else {
                        here.read_at(&mut bytes, last)
                    };
                    bytes[..length.expect("its end")].contains(&0)
                });
                race.check("the last page of a growing file", None, has_zeros.then(|| format!("zeros after {last}")));
            }
        };
        let mut appenders = [&self.there, &self.here].map(|scene| appender(scene, &size, &calls));
        let round = |round| {
            appenders[round as usize % 2]();
            here.metadata().expect("its size");
            std::thread::sleep(Duration::from_millis(1));
        };
        beside(reader(), || beside(reader(), || (0..self.changes / 2).for_each(round)));
    }

    /// The permissions that were set last decide, however busy the file is.
    fn permissions_change_under_writers(&mut self, is_here: bool) {
        let local = self.mounts.oracle().join(self.here.file_name().expect("a name"));
        make_scene(&local, 1).expect("a scene");
        let (view, oracle, third) = (View::holding(&self.here), View::holding(&local), View::holding(&self.here));
        let (size, calls) = (AtomicU64::new(0), AtomicU64::new(0));
        let writer = || appender(if is_here { &self.here } else { &self.there }, &size, &calls);
        let mut rng = Rng::with_seed(self.rng.u64(..));
        let round = |_| {
            let change = Change::random(&OF_PERMISSIONS, &mut rng);
            change.apply(&local, true).and(change.apply(&self.there, false)).expect("a change");
            let way = *rng.pick(&OF_STRANGERS);
            let (Some(seen), Some(expected)) = (view.observe(way), oracle.observe(way)) else { return };
            let difference = (seen != expected).then(|| format!("{seen:?} after {:?}", change.kind));
            self.check(format_args!("{way:?} of a busy file"), exception(way, &seen), difference);
        };
        let look = || drop(third.observe(Way::Fstat));
        beside(writer(), || beside(writer(), || beside(look, || (0..self.changes).for_each(round))));
    }

    /// Writing a dirty page back never undoes a truncation.
    fn a_mapped_file_is_truncated(&mut self) {
        let (here, there) = self.open_both();
        here.set_len(100).expect("a truncation");
        let Some(mapping) = Mapping::to_write(&here, 1) else {
            return self.skip("kernel: no shared mappings of files without cached pages before Linux 6.6");
        };
        let round = |file: &File, meanwhile: &dyn Fn()| {
            file.write_all_at(b"more", 100).expect("a write");
            meanwhile();
            file.set_len(100).and_then(|()| here.sync_all()).expect("a truncation");
            let size = there.metadata().expect("its size").len();
            self.check("the size after a truncation", None, (size != 100).then(|| format!("{size}")));
        };
        let (look, store) = (|| drop(here.metadata()), || mapping.fill(b's'));
        (0..3).for_each(|_| round(&there, &|| [&look as &dyn Fn(), &store].iter().for_each(|step| step())));
        let store_often = || {
            store();
            std::thread::sleep(Duration::from_millis(1));
        };
        let rounds = || (0..self.changes / 5).for_each(|_| [&here, &there].iter().for_each(|file| round(file, &|| ())));
        beside(store_often, || beside(look, rounds));
    }

    /// Several readers begin at once after a truncation, before and after the new end. None gets bytes after it.
    fn a_file_shrinks(&mut self) {
        const SIZES: [usize; 2] = [300_000, 110_000];
        let there = File::options().write(true).open(self.there.join("d/f")).expect("d/f");
        let (here, mut all) = (File::open(self.here.join("d/f")).expect("d/f"), vec![b'x'; SIZES[0]]);
        for _ in 0..self.changes / 5 {
            there.write_all_at(&all, 0).and_then(|()| here.read_exact_at(&mut all, 0)).expect("the whole file");
            there.set_len(SIZES[1] as u64).expect("a truncation");
            let start = Barrier::new(3);
            let read = |offset: usize| {
                let mut bytes = vec![0; SIZES[0]];
                start.wait();
                let length = here.read_at(&mut bytes, offset as u64).expect("a read");
                let difference = (length != SIZES[1].saturating_sub(offset)).then(|| format!("{length} at {offset}"));
                self.check("a read after a truncation", None, difference);
            };
            std::thread::scope(|scope| {
                for offset in [0, 3 << 16, 4 << 16] {
                    scope.spawn(move || read(offset));
                }
            });
        }
    }

    /// Setting the times of a file, as the replay of `notify` does, never brings back the size of its truncation.
    fn a_file_is_rewritten(&mut self, is_touched_here: bool) {
        let ((here, there), mut rng) = (self.open_both(), Rng::with_seed(self.rng.u64(..)));
        let sink = File::create("/dev/null").expect("/dev/null");
        let round = |_| {
            there.set_len(0).and_then(|()| here.metadata()).expect("a truncation");
            std::thread::sleep(Duration::from_micros(rng.u64(..15_000)));
            there.write_all_at(b"content", 0).and_then(|()| here.metadata()).expect("a write");
            // This call asks for no attributes, which would mend the size.
            let send = |_| {
                std::thread::sleep(Duration::from_millis(1));
                rustix::fs::sendfile(&sink, &here, Some(&mut 0), 100)
            };
            let difference = (0..30).map(send).find(|sent| *sent != Ok(7)).map(|sent| format!("{sent:?}"));
            self.check("the end of a rewritten file", is_touched_here.then_some("V13"), difference);
            std::thread::sleep(Duration::from_millis(30));
        };
        let touch = || {
            if is_touched_here {
                here.set_modified(std::time::UNIX_EPOCH).expect("a time");
            }
            std::thread::sleep(Duration::from_millis(3));
        };
        beside(touch, || (0..self.changes / 8).for_each(round));
    }

    /// A thread asks for the size of a file that is being rewritten, and gets no processor until another one waits in
    /// `SEEK_END` or `read`. After a smaller end, the next write would overwrite data; after a larger one, leave a hole.
    fn a_former_size_is_seen_late(&mut self, former: u64) {
        let ((here, there), read) = (self.open_both(), File::open(self.here.join("d/f")).expect("d/f"));
        self.late_rounds(|round| {
            there.write_all_at(b"longer content", 0).and_then(|()| here.metadata()).expect("a write");
            there.set_len(former).expect("a truncation");
            let end = with_a_late_thread(
                || drop(here.metadata()),
                || there.set_len(0).and_then(|()| there.write_all_at(b"content", 0)).expect("a rewrite"),
                || match round % 3 {
                    2 => read.read_at(&mut [0; 4096], 0).expect("a read") as u64,
                    _ => (&here).seek(SeekFrom::End(0)).expect("the end"),
                },
            )?;
            self.check(format_args!("the end after a size of {former}"), None, (end != 7).then(|| end.to_string()));
            Some(())
        });
    }

    /// The same, with readers of pages: the kernel takes the end of a short one for the end of the file.
    fn pages_are_read_during_a_rewrite(&mut self) {
        let (mut here, there) = self.open_both();
        let (path, sink) = (self.here.join("d/f"), File::create("/dev/null").expect("a sink"));
        let read = File::open(&path).expect("d/f");
        // So the descriptors that come and go are listed before the one that seeks.
        here = here.try_clone().expect("a higher descriptor");
        let reader = |mut offset: u64| {
            let _passing = File::open(&path).expect("d/f");
            let _ = rustix::fs::fadvise(&read, 0, None, rustix::fs::Advice::DontNeed);
            let _ = rustix::fs::sendfile(&sink, &read, Some(&mut offset), 4096);
            std::thread::sleep(Duration::from_micros(500));
        };
        let mut rng = self.rng.fork();
        let round = |_| {
            let size = rng.u64(1..scaled(20_000));
            there.set_len(0).and_then(|()| there.write_all_at(&vec![b'x'; size as usize], 0)).expect("a rewrite");
            let end = here.seek(SeekFrom::End(0)).expect("the end");
            self.check("the end after a rewrite", None, (end != size).then(|| format!("{end}, not {size}")));
        };
        beside(|| reader(0), || beside(|| reader(scaled(8192)), || (0..self.changes / 2).for_each(round)));
    }

    /// A thread makes a hole, and gets no processor until another mount has filled it and this one has read that.
    fn a_hole_is_cleared_late(&mut self) {
        let ((here, there), view) = (self.open_both(), View::holding(&self.here));
        let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        self.late_rounds(|_| {
            let punch = || rustix::fs::fallocate(&here, hole, 100, 1000).expect("a hole");
            let fill = || {
                // The call needs several requests.
                let (mut byte, start) = (*b"x", Instant::now());
                while byte != [0] && start.elapsed() < Duration::from_secs(10) {
                    there.read_exact_at(&mut byte, 100).expect("a read");
                    std::thread::sleep(Duration::from_micros(200));
                }
                there.write_all_at(&[b'x'; 3000], 0).expect("a write");
                view.observe(Way::Sendfile);
            };
            let counts = with_a_late_thread(punch, fill, || ());
            let (seen, expected) = (view.observe(Way::Sendfile), View::holding(&self.there).observe(Way::Read));
            self.check("a filled hole", None, (seen != expected).then(|| format!("{seen:?}, not {expected:?}")));
            counts
        });
    }

    /// Two writers seek to the end under a lock, while a third program reads the file in all ways. No line is lost.
    fn writers_take_turns(&mut self) {
        let lines = AtomicU64::new(0);
        let writer = |scene: &Path| {
            let (mut file, lines) = (File::options().write(true).open(scene.join("d/f")).expect("d/f"), &lines);
            move || {
                file.lock().and_then(|()| file.seek(SeekFrom::End(0))).expect("the end");
                file.write_all(b"line\n").and_then(|()| file.unlock()).expect("a line");
                lines.fetch_add(1, SeqCst);
            }
        };
        let (view, mut rng, mut here) =
            (View::holding(&self.here), Rng::with_seed(self.rng.u64(..)), writer(&self.here));
        let third = || drop(view.observe(*rng.pick(&OF_CONTENT)));
        beside(third, || beside(writer(&self.there), || (0..self.changes / 2).for_each(|_| here())));
        let found = fs::read_to_string(self.there.join("d/f")).expect("the lines").matches("line\n").count() as u64;
        let lines = lines.into_inner();
        self.check("lines under a lock", None, (found != lines).then(|| format!("{found} of {lines}")));
    }

    /// A file that keeps one name can always get another.
    fn links_come_and_go(&mut self) {
        let view = View::new(&self.here);
        let link = || {
            let seen = view.observe(Way::Link).filter(|seen| *seen != Seen::Permitted);
            self.check("a link to an existing file", None, seen.map(|seen| format!("{seen:?}")));
        };
        let look = || drop(view.observe(Way::Access));
        beside(look, || (0..self.changes).for_each(|_| link()));
        beside(look, || beside(link, || (0..self.changes / 5).for_each(|_| link())));
    }

    /// This mount renames a file, and another one renames it again as soon as it can. Then the name between is gone.
    /// Each round has a new directory, because a cache may avoid one in which it had trouble. The mount's process is
    /// paused again and again, as on an overloaded machine, so that the other mount can overtake it at each step.
    fn a_name_moves_on(&mut self) {
        let (begun, renames, moves) = (AtomicU64::new(0), AtomicU64::new(0), AtomicU64::new(0));
        let at = |scene: &Path, round: u64, name: &str| scene.join(format!("round-{round}/{name}"));
        let move_on = || {
            let round = begun.load(SeqCst);
            if fs::rename(at(&self.there, round, "between"), at(&self.there, round, "last")).is_ok() {
                moves.fetch_add(1, SeqCst);
            }
        };
        let round = |round| {
            let (first, between) = (at(&self.here, round, "first"), at(&self.here, round, "between"));
            fs::create_dir(at(&self.there, round, "")).expect("a directory");
            File::create(at(&self.there, round, "first")).expect("a file");
            begun.store(round, SeqCst);
            let renamed = fs::metadata(&first).and_then(|_| {
                renames.fetch_add(1, SeqCst);
                fs::rename(&first, &between)
            });
            self.check("a rename of an existing name", None, renamed.as_ref().err().map(|error| error.to_string()));
            renamed.ok()?;
            let end = Instant::now() + crate::common::PATIENCE;
            while moves.load(SeqCst) <= round && Instant::now() < end {
                std::thread::sleep(Duration::from_micros(200));
            }
            self.check("a name that has moved on", None, between.exists().then(|| format!("round {round}")));
            Some(())
        };
        let look = || {
            let _ = fs::metadata(at(&self.here, begun.load(SeqCst), ""));
            std::thread::sleep(Duration::from_micros(500));
        };
        let (process, mut pauses) = (crate::common::mount_process(&self.observer.point).expect("the mount"), 0);
        let pause = || {
            if moves.load(SeqCst) < renames.load(SeqCst) {
                kill_process(process, Signal::STOP).expect("a signal");
                std::thread::sleep(Duration::from_millis(25));
                kill_process(process, Signal::CONT).expect("a signal");
            }
            pauses += 1;
            std::thread::sleep(Duration::from_micros(pauses % 10 * 200));
        };
        beside(pause, || beside(look, || beside(move_on, || (0..self.changes / 3).try_for_each(round))));
    }

    /// No path waits for a cache. The first `stat` after a change is compared with a write, so the machine's speed does
    /// not matter.
    fn no_path_waits(&mut self) {
        let rounds = (self.changes / 20).clamp(3, 7);
        let timed = |call: &dyn Fn()| {
            let begun = Instant::now();
            call();
            begun.elapsed()
        };
        for (kind, is_here) in
            [(Kind::RemoveFullDirectory, true), (Kind::Replace, false), (Kind::RenameDirectory, false)]
        {
            let mut round = |round| {
                let name = format!("{kind:?}-{round}");
                let (here, there) = (self.here.join(&name), self.there.join(&name));
                make_scene(&there, 0).expect("a scene");
                let (view, control) = (View::holding(&here), File::create(there.join("control")).expect("a file"));
                let _ = Change::random(&[kind], &mut self.rng).apply(if is_here { &here } else { &there }, false);
                let stat = timed(&|| drop(view.observe(Way::Stat)));
                stat > Duration::from_millis(100) + 20 * timed(&|| control.write_all_at(b"x", 0).expect("a write"))
            };
            let waits = (0..rounds).filter(|number| round(*number)).count();
            self.check(
                format_args!("a path waits after {kind:?}"),
                None,
                (2 * waits > rounds as usize).then(|| format!("{waits} of {rounds}")),
            );
        }
    }
}
