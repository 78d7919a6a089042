//! Processes on four mounts increase a counter under `flock` while lock holders are killed: no increment may be lost.

use super::agent::{Agent, seeded_rng, signal_process};
use super::agent_process::DIGITS;
use crate::common::random::Rng;
use crate::common::{Cluster, rounds};
use rustix::process::Signal;
use std::fs;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const WRITERS: u64 = 4;

/// What the writers have reported.
#[derive(Default)]
struct Score {
    /// The fencing token and the number of each increment, reported while the writer held the lock.
    done: Vec<(u64, u64)>,
    /// The process that last reported that it holds the lock.
    holder: Option<u32>,
    /// Processes that were killed while they held the lock.
    killed_holders: usize,
}

/// `KEELFS_LOCK_INCREMENTS` sets the number of increments, `KEELFS_SEED` the times of the kills.
#[test]
fn a_counter_under_flock_loses_nothing_while_holders_are_killed() {
    let cluster = Cluster::start(5, 1..=WRITERS);
    let increments = rounds("KEELFS_LOCK_INCREMENTS", 300);
    let rng = seeded_rng();
    fs::write(cluster.at(1).join("counter"), "0".repeat(DIGITS)).expect("a write");
    let (score, over) = (Mutex::new(Score::default()), AtomicBool::new(false));
    let begun = std::time::Instant::now();
    std::thread::scope(|scope| {
        let writers: Vec<_> = (1..=WRITERS)
            .map(|node| cluster.at(node).join("counter"))
            .map(|path| scope.spawn(|| write(&{ path }, &score, increments)))
            .collect();
        scope.spawn(|| kill_holders(&score, &over, rng));
        let ends: Vec<_> = writers.into_iter().map(|writer| writer.join()).collect();
        over.store(true, Ordering::Relaxed);
        assert!(ends.iter().all(Result::is_ok), "a writer failed");
    });
    let score = score.into_inner().expect("a score");
    println!("{} increments in {:?}", score.done.len(), begun.elapsed());
    let counted = fs::read_to_string(cluster.at(2).join("counter")).expect("a read").parse().expect("a number");
    expect_none_lost(score, counted);
    cluster.expect_agreement();
}

fn expect_none_lost(mut score: Score, counted: u64) {
    let (reported, killed) = (score.done.len() as u64, score.killed_holders as u64);
    println!("{reported} increments reported, {killed} holders killed, the counter is {counted}");
    score.done.sort_unstable();
    for pair in score.done.windows(2) {
        let [(token, number), (next_token, next)] = pair else { unreachable!() };
        assert!(token < next_token, "two grants have the token {token}");
        assert!(number < next, "token {token} wrote {number}, and then token {next_token} wrote {next}");
    }
    let last = score.done.last().map_or(0, |(_, number)| *number);
    assert!(counted >= last, "the counter is {counted} after {last} was written");
    assert!(counted <= reported + killed, "an increment was executed twice");
    assert!(killed > 0, "no holder was killed, so nothing was tested");
}

fn write(path: &Path, score: &Mutex<Score>, increments: usize) {
    let mut writer = Agent::at(path);
    while score.lock().expect("a score").done.len() < increments {
        if !count_once(&mut writer, score) {
            writer = Agent::at(path);
        }
    }
}

/// `false` if the process was killed.
fn count_once(writer: &mut Agent, score: &Mutex<Score>) -> bool {
    let (pid, mut holds) = (writer.pid(), false);
    writer.send("count 1");
    loop {
        let line = writer.receive();
        let mut score = score.lock().expect("a score");
        match line.as_deref().map(|line| line.split(' ').collect::<Vec<_>>()).as_deref() {
            Some(["have"]) => {
                holds = true;
                score.holder = Some(pid);
            }
            Some(["done", token, number]) => {
                score.done.push((token.parse().expect("a token"), number.parse().expect("a number")));
            }
            Some(["ok"]) => {
                forget(&mut score.holder, pid);
                return true;
            }
            None => {
                forget(&mut score.holder, pid);
                score.killed_holders += holds as usize;
                return false;
            }
            Some(other) => panic!("unexpected line from a writer: {other:?}"),
        }
    }
}

fn forget(holder: &mut Option<u32>, pid: u32) {
    if *holder == Some(pid) {
        *holder = None;
    }
}

/// From time to time, kill the process that last reported that it holds the lock, at a random time after that.
fn kill_holders(score: &Mutex<Score>, over: &AtomicBool, mut rng: Rng) {
    while !over.load(Ordering::Relaxed) {
        std::thread::sleep(Duration::from_millis(50 + rng.u64(..400)));
        while score.lock().expect("a score").holder.is_none() && !over.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(1));
        }
        std::thread::sleep(Duration::from_millis(rng.u64(..10)));
        // The process is reaped only after it was removed as the holder, so the process id is still valid.
        let mut score = score.lock().expect("a score");
        if let Some(pid) = score.holder.take() {
            signal_process(pid, Signal::KILL);
        }
    }
}
