//! A client: a process of its own on one mount, with one thread for each workload, so that a call that hangs cannot
//! stop the harness. It runs until its standard input ends.

use crate::common::random::{Choose, Rng};
use crate::far;
use crate::history::{Answer, Call, Nanos, Outcome, Recorder, now};
use crate::workload::{EPOCHS, Workload};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// This path stays valid when a new build replaces the file.
pub const THIS_PROGRAM: &str = "/proc/self/exe";

/// The client's task, passed as JSON on its command line.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Task {
    /// The mount points of the same directory.
    pub mounts: Vec<PathBuf>,
    /// The index of the client's own mount.
    pub own: usize,
    /// The index of the far mount, which [rests](far::rests) for stretches.
    pub far: Option<usize>,
    /// The number of the thread for the first of all workloads. No other process in the run has the same numbers.
    pub first_client: u64,
    /// The words that run keelfs on the machine of that mount, and those that name the cluster.
    pub keelfs: (Vec<String>, Vec<String>),
    pub workloads: Vec<String>,
    pub seed: u64,
    pub history: PathBuf,
    pub started: Nanos,
    /// A file that appears when the clocks of all nodes are right. `None` if they are always right.
    pub clocks_are_right: Option<PathBuf>,
    /// The factor by which pauses are longer.
    pub ease: u64,
}

/// The state of the nodes' wall clocks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Clocks {
    Right,
    Wrong,
    RightAgain,
}

/// One thread of a client, which counts as one process in the history.
pub struct Worker<'a> {
    pub client: u64,
    pub rng: Rng,
    workload: &'static str,
    task: &'a Task,
    recorder: &'a Recorder,
    stop: &'a AtomicBool,
    counter: u64,
}

impl Worker<'_> {
    pub fn own(&self) -> &Path {
        &self.task.mounts[self.task.own]
    }

    /// All mounts, except one that rests.
    pub fn mounts(&self) -> Vec<PathBuf> {
        let usable = (0..self.task.mounts.len()).filter(|index| !self.rests(*index));
        usable.map(|index| self.task.mounts[index].clone()).collect()
    }

    fn rests(&self, mount: usize) -> bool {
        self.task.far == Some(mount) && far::rests(now() - self.task.started)
    }

    /// A subcommand of keelfs, on the client's machine.
    pub fn keelfs(&self, subcommand: &str) -> std::process::Command {
        let (program, cluster) = &self.task.keelfs;
        let mut command = std::process::Command::new(&program[0]);
        command.args(&program[1..]).args(subcommand.split(' ')).args(cluster);
        command
    }

    /// A file on the local disk, which all clients see.
    pub fn local(&self, name: &str) -> PathBuf {
        self.task.history.with_file_name(name)
    }

    /// A random mount, possibly the own one.
    pub fn any(&mut self) -> PathBuf {
        let mounts = self.mounts();
        self.rng.pick(&mounts).clone()
    }

    pub fn running(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }

    /// Pause for a random time between these, in milliseconds, and then for as long as the own mount rests.
    pub fn pause(&mut self, low: u64, high: u64) {
        let mut left = self.rng.u64(low..=high) * self.task.ease;
        while left > 0 && self.running() {
            let now = left.min(100);
            std::thread::sleep(Duration::from_millis(now));
            left -= now;
        }
        self.let_own_mount_rest();
    }

    fn let_own_mount_rest(&self) {
        while self.rests(self.task.own) && self.running() {
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    pub fn clocks(&self) -> Clocks {
        match &self.task.clocks_are_right {
            None => Clocks::Right,
            Some(file) if file.exists() => Clocks::RightAgain,
            Some(_) => Clocks::Wrong,
        }
    }

    /// Time since the run began.
    pub fn seconds(&self) -> u64 {
        (now() - self.task.started) / 1_000_000_000
    }

    /// The number of the files to be used now, if each is used for this many seconds.
    pub fn epoch(&self, seconds: u64) -> u64 {
        self.seconds() / seconds % EPOCHS
    }

    /// A number that no other call in this run uses.
    pub fn unique(&mut self) -> u64 {
        self.counter += 1;
        self.client << 32 | self.counter
    }

    pub fn call(&self, call: Call, act: impl FnOnce() -> io::Result<Answer>) -> Outcome {
        // At a distance, the calls between two pauses can take longer than a whole rest.
        self.let_own_mount_rest();
        self.recorder.call(self.client, self.workload, call, act)
    }

    /// The file that was opened for a call. A failure is recorded in the history.
    pub fn opened(&self, file: &str, result: io::Result<File>) -> Option<File> {
        match result {
            Ok(open) => Some(open),
            Err(error) => {
                self.call(Call::Do { what: format!("open {file}") }, || Err(error));
                None
            }
        }
    }

    pub fn violation(&self, what: impl Into<String>) {
        self.recorder.violation(self.client, what);
    }

    pub fn expect(&self, directory: &str, one_of: Vec<std::collections::BTreeMap<String, String>>) {
        self.recorder.expect(directory, one_of);
    }
}

/// The main function of a client process.
pub fn main(task: &str) -> std::process::ExitCode {
    let task: Task = serde_json::from_str(task).expect("a task in JSON");
    let recorder = Recorder::new(&task.history).expect("a history");
    let stop = AtomicBool::new(false);
    let all = crate::workload::ALL.iter().enumerate();
    let chosen: Vec<(usize, &Workload)> =
        all.filter(|(_, workload)| task.workloads.iter().any(|name| name == workload.name)).collect();
    std::thread::scope(|scope| {
        for (number, workload) in chosen {
            let client = task.first_client + number as u64;
            let (task, recorder, stop) = (&task, &recorder, &stop);
            scope.spawn(move || {
                let rng = Rng::with_seed(task.seed ^ client.wrapping_mul(0x1234_5678_9abc_def1));
                let workload_name = workload.name;
                let mut worker = Worker { client, rng, workload: workload_name, task, recorder, stop, counter: 0 };
                (workload.run)(&mut worker);
            });
        }
        let _ = io::stdin().read_to_end(&mut Vec::new());
        stop.store(true, Ordering::Relaxed);
    });
    std::process::ExitCode::SUCCESS
}
