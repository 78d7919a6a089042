//! Many clients use one file: each compare-and-swap has one winner, and appends do not overlap.

use crate::common::{Cluster, xattr};
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const CLIENTS: usize = 10;
const WINS: usize = 200;

/// The results of all clients.
#[derive(Default)]
struct Score {
    /// The client that replaced each version.
    winners: BTreeMap<u64, usize>,
    /// Attempts with an unknown outcome.
    unknown: usize,
    lost: usize,
}

/// Ten clients on five mounts increase a counter; halfway, the leader is killed. Each version may be replaced only
/// once, so the counter shows the number of successful swaps.
/// Holds [A6].
#[test]
fn compare_and_swap_has_exactly_one_winner_for_each_version() {
    contend(5, WINS);
}

#[test]
fn a_contended_counter_survives_a_killed_leader() {
    contend(3, WINS / 5);
}

fn contend(nodes: u64, wins: usize) {
    let cluster = Cluster::start(nodes, 1..=nodes);
    fs::write(cluster.at(1).join("counter"), "0").expect("a write");
    let (score, over) = (Mutex::new(Score::default()), AtomicBool::new(false));
    let killed = std::thread::scope(|scope| {
        for client in 0..CLIENTS {
            let path = cluster.at(client as u64 % nodes + 1).join("counter");
            let (score, over) = (&score, &over);
            scope.spawn(move || count(&path, client, score, over));
        }
        let stop_at_the_end = StopAtTheEnd(&over);
        wait_for_wins(&score, wins / 2);
        let killed = cluster.kill_leader();
        wait_for_wins(&score, wins);
        drop(stop_at_the_end);
        killed
    });
    let score = score.into_inner().expect("a score");
    let counted: usize =
        fs::read_to_string(cluster.at(killed % nodes + 1).join("counter")).expect("a read").parse().expect("a number");
    println!(
        "{} wins, {} lost races, {} unknown; the counter is {counted}",
        score.winners.len(),
        score.lost,
        score.unknown
    );
    assert!(counted >= score.winners.len(), "acknowledged swaps are lost");
    assert!(counted <= score.winners.len() + score.unknown, "a swap was executed twice");
    assert!(score.lost > 0, "no two clients competed, so nothing was tested");
    cluster.restart(&[killed]);
    cluster.expect_agreement();
}

/// Lets the other threads of a scope end when the main one panics. Otherwise the scope would wait forever.
struct StopAtTheEnd<'a>(&'a AtomicBool);

impl Drop for StopAtTheEnd<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn wait_for_wins(score: &Mutex<Score>, wins: usize) {
    crate::common::wait_for(&format!("{wins} successful swaps"), || {
        (score.lock().expect("a score").winners.len() >= wins).then_some(())
    });
}

fn count(path: &Path, client: usize, score: &Mutex<Score>, over: &AtomicBool) {
    while !over.load(Ordering::Relaxed) {
        let Some((version, counter)) = look(path) else {
            // The node beside this mount was killed, or there is no leader now.
            std::thread::sleep(Duration::from_millis(100));
            continue;
        };
        let outcome = xattr::cas(path, version, &(counter + 1).to_string());
        let mut score = score.lock().expect("a score");
        match outcome {
            Ok(()) => {
                let other = score.winners.insert(version, client);
                assert_eq!(
                    other, None,
                    "client {client} replaced version {version}, which another client had replaced"
                );
            }
            Err(Errno::BUSY) => score.lost += 1,
            Err(error) => {
                println!("client {client}: cas of version {version}: {error}");
                score.unknown += 1;
            }
        }
    }
}

/// Reads the version first. If the content is newer than the version, the swap fails; it is never older.
fn look(path: &Path) -> Option<(u64, usize)> {
    let version = xattr::version(path).ok()?;
    let counter = fs::read_to_string(path).ok()?;
    Some((version, counter.parse().unwrap_or_else(|_| panic!("the counter is {counter:?}"))))
}

/// Appends from five mounts at the same time: each record must appear once, in one piece, and in its writer's order.
#[test]
fn appends_from_five_mounts_do_not_overlap() {
    let cluster = Cluster::start(5, 1..=5);
    fs::write(cluster.at(1).join("journal"), "").expect("a new file");
    let each = 40;
    std::thread::scope(|scope| {
        for node in 1..=5u64 {
            let path = cluster.at(node).join("journal");
            scope.spawn(move || {
                let mut journal = OpenOptions::new().append(true).open(path).expect("an open for appending");
                for number in 0..each {
                    journal.write_all(record(node, number).as_bytes()).expect("an append");
                }
            });
        }
    });
    let journal = fs::read_to_string(cluster.at(3).join("journal")).expect("a read");
    for node in 1..=5 {
        let own: Vec<String> =
            journal.lines().filter(|line| line.starts_with(&format!("{node} "))).map(|l| format!("{l}\n")).collect();
        let expected: Vec<String> = (0..each).map(|number| record(node, number)).collect();
        assert_eq!(own, expected, "the records of node {node}");
    }
    assert_eq!(journal.lines().count(), 5 * each);
    println!("{} records from five mounts, each complete and only once", 5 * each);
}

/// Records have different lengths; some are longer than a page.
fn record(node: u64, number: usize) -> String {
    format!("{node} {number} {}\n", "x".repeat(number * 251 % 9000))
}
