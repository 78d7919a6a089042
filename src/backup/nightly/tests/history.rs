//! No sequence of faults shortens the history that the settings promise, and the directory shrinks again afterwards.

use super::*;
use fastrand::Rng;

const HOUR: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug)]
enum Night {
    Good,
    /// The cluster is down, or the directory is full.
    Failed,
    /// A retry succeeds.
    Late,
    /// The cluster is full, or an earlier release has made the last archive.
    Unrecorded,
    /// Several more full backups follow, by hand or on other machines.
    Forced,
    Damaged,
    Missing,
    LongPause,
    ClockAhead,
    ClockBehind,
    NewSettings,
}

/// What the test knows of an archive, without reading it.
struct Truth {
    path: PathBuf,
    time: SystemTime,
    /// The archives that a restore reads.
    needs: Vec<PathBuf>,
    is_restorable: bool,
}

struct Story {
    seed: u64,
    random: Rng,
    plan: Plan,
    series: Series,
    now: SystemTime,
    truths: Vec<Truth>,
    nights: Vec<Night>,
}

impl Story {
    fn pass(&mut self, night: Night) {
        self.nights.push(night);
        let next = self.now + DAY;
        match night {
            Night::Failed => {}
            Night::LongPause => self.now += DAY * 100,
            Night::Good => self.run(self.now, false),
            Night::Unrecorded => self.run(self.now, true),
            Night::ClockAhead => self.run(self.now + DAY * 400, false),
            Night::ClockBehind => self.run(UNIX_EPOCH, false),
            Night::Late => {
                self.now += HOUR * self.random.u32(1..24);
                self.run(self.now, false);
            }
            Night::Forced => {
                for _ in 0..self.random.u32(2..5) {
                    self.run(self.now, true);
                    self.now += HOUR;
                }
            }
            Night::Damaged | Night::Missing => {
                self.spoil(matches!(night, Night::Missing));
                self.run(self.now, false);
            }
            Night::NewSettings => self.plan = plan(self.random.u32(1..5), self.random.u32(0..4)),
        }
        self.now = self.now.max(next);
    }

    fn spoil(&mut self, is_deleted: bool) {
        let Some(archive) = self.random.choice(&self.series.archives).cloned() else { return };
        if is_deleted {
            self.delete(&archive);
        } else {
            truncate(&archive);
            self.lose(&archive);
        }
    }

    fn delete(&mut self, archive: &Archive) {
        fs::remove_file(&archive.path).unwrap();
        self.series.archives.retain(|other| other.path != archive.path);
        self.lose(archive);
    }

    fn lose(&mut self, archive: &Archive) {
        for truth in self.truths.iter_mut().filter(|truth| truth.needs.contains(&archive.path)) {
            truth.is_restorable = false;
        }
    }

    /// One run of the backup, on a machine whose clock shows this time.
    fn run(&mut self, clock: SystemTime, is_full: bool) {
        let last = self.series.archives.last().filter(|_| !is_full);
        let base = last.and_then(|last| self.plan.base(&self.series, &subject(last), &mut |_, _| {}).ok()?);
        let since = base.map(|base| self.truths.iter().rposition(|truth| truth.path == base).unwrap());
        let path = append(&mut self.series, clock, &start(self.truths.len() as u64, since.map(|at| at as u64)));
        let mut needs = since.map(|at| self.truths[at].needs.clone()).unwrap_or_default();
        needs.push(path.clone());
        let is_restorable = since.is_none_or(|at| self.truths[at].is_restorable);
        self.truths.push(Truth { path, time: self.now, needs, is_restorable });

        let surplus = self.plan.pruning(&self.series, &mut |_, _| {}).surplus;
        assert!(self.series.archives.iter().zip(&surplus).all(|(oldest, deleted)| oldest.path == deleted.path));
        for archive in &surplus {
            self.delete(archive);
        }
        if !surplus.is_empty() {
            self.check_history();
        }
    }

    fn check_history(&self) {
        let Plan { keep, increments, .. } = self.plan;
        let story = format!("seed {}, --keep {keep} --increments {increments}: {:?}", self.seed, self.nights);
        let left: Vec<&Truth> = self.truths.iter().filter(|truth| truth.is_restorable).collect();
        let promised = (keep - 1) * (increments + 1);
        assert!(left.iter().filter(|truth| truth.needs.len() == 1).count() >= keep as usize, "few chains: {story}");
        assert!(left.len() > promised as usize, "few backups: {story}");
        // A clock that jumps ahead cannot be told from a night that has passed.
        let pairs = self.series.archives.windows(2);
        let jumps = pairs.filter(|pair| pair[1].time > pair[0].time + DAY * 300).count() as u32;
        let age = self.now.duration_since(left[0].time).unwrap();
        assert!(age + DAY / 2 + DAY * jumps >= DAY * promised, "a short history: {story}");
    }
}

#[test]
fn no_nights_shorten_the_promised_history() {
    use Night::*;
    let all =
        [Good, Failed, Late, Unrecorded, Forced, Damaged, Missing, LongPause, ClockAhead, ClockBehind, NewSettings];
    for seed in 0..24 {
        let (_directory, series) = series("");
        let (random, now) = (Rng::with_seed(seed), UNIX_EPOCH + DAY * 20_000);
        let mut story = Story { seed, random, plan: plan(3, 2), series, now, truths: Vec::new(), nights: Vec::new() };
        for _ in 0..12 {
            let night = story.random.choice(all).unwrap();
            for _ in 0..story.random.u32(1..6) {
                story.pass(night);
            }
        }
        let Plan { keep, increments, .. } = story.plan;
        for _ in 0..keep * (increments + 1) {
            story.pass(Good);
        }
        assert_eq!(story.series.chains().len(), keep as usize, "seed {seed}: {:?}", story.nights);
    }
}
