//! What saves messages and log entries, and that the results stay right. These tests count; they measure no time.

use crate::cluster::monitoring::metrics::value;
use crate::cluster::shell::script;
use crate::common::counts::note_count;
use crate::common::{Cluster, PATIENCE};
use keelfs::client::{ConnectOptions, ErrorKind};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::time::Instant;

const MIB: usize = 1 << 20;

/// How many requests of this type a node has answered.
fn requests(cluster: &Cluster, node: u64, kind: &str) -> f64 {
    let metrics = cluster.keelfs(&["metrics", "--node", &cluster.address(node)]).expect_success().stdout;
    value(&metrics, &format!("keelfs_request_duration_seconds_count{{type=\"{kind}\"}}"))
}

#[test]
fn a_mount_sees_its_own_changes_without_being_told() {
    let cluster = Cluster::start(3, [1]);
    let mut file = File::create_new(cluster.at(1).join("log")).expect("a file");
    // A mount leaves a slow node for some seconds.
    let on_all_nodes = |kind: &str| (1..=3).map(|node| requests(&cluster, node, kind)).sum::<f64>();
    let (started, before) = (Instant::now(), on_all_nodes("renew_lease"));
    for length in 1..=1000 {
        file.write_all(b"x").expect("a write");
        assert_eq!(fs::metadata(cluster.at(1).join("log")).expect("a stat").len(), length);
    }
    // A lease is also renewed about seven times a second.
    let told = on_all_nodes("renew_lease") - before - 7.0 * started.elapsed().as_secs_f64();
    note_count("notices: 1000 own changes", told.max(0.0), 0..=299);
    let leased = on_all_nodes("leased_query");
    assert!(leased > 0.0, "the mount never had a lease");
    note_count("queries under a lease: 1000 own changes", leased, 1..=299);
}

#[test]
fn swaps_copies_and_rollbacks_cost_little() {
    script(&Cluster::start(1, [1]), include_str!("few-entries.sh"));
}

#[test]
fn a_listing_needs_no_query_for_the_parent() {
    let cluster = Cluster::start(1, [1]);
    let directories: Vec<_> = (0..100).map(|number| cluster.at(1).join(format!("d{number}"))).collect();
    directories.iter().for_each(|directory| fs::create_dir(directory).expect("a directory"));
    let before = requests(&cluster, 1, "leased_query");
    for directory in &directories {
        assert_eq!(fs::read_dir(directory).expect("a listing").count(), 0);
    }
    note_count("queries under a lease: 100 listings", requests(&cluster, 1, "leased_query") - before, 50..=149);
}

#[tokio::test(flavor = "multi_thread")]
async fn writers_that_have_lost_to_another_of_their_client_send_no_command() {
    const WRITERS: usize = 50;
    let cluster = Cluster::start(3, []);
    let client = ConnectOptions::new().nodes(&cluster.address(1)).timeout(PATIENCE).connect().await.expect("a client");
    let mut version = client.write("/contended", "").await.expect("a file");
    let before = requests(&cluster, 1, "submit");
    for _ in 0..10 {
        let swaps = (0..WRITERS).map(|writer| client.compare_and_swap("/contended", version, writer.to_string()));
        let results = futures_util::future::join_all(swaps).await;
        let winner = results.iter().position(Result::is_ok).expect("a winner");
        let file = client.read("/contended").await.expect("the file");
        assert_eq!(file.bytes, winner.to_string().as_bytes());
        version = file.version;
        let lost = results.iter().filter_map(|result| result.as_ref().err());
        let lost = lost.filter(|error| error.kind() == ErrorKind::VersionMismatch { current: version });
        assert_eq!(lost.count(), WRITERS - 1);
    }
    note_count("commands: 10 rounds of 50 swaps", requests(&cluster, 1, "submit") - before, 10..=249);
}

/// Holds [L1].
#[test]
fn a_polled_lock_stops_adding_entries() {
    script(&Cluster::start(1, [1]), include_str!("polled-lock.sh"));
}

/// Holds [L1].
#[test]
fn only_an_owner_with_a_lock_sends_its_unlock() {
    script(&Cluster::start(1, [1]), include_str!("needless-unlock.sh"));
}

#[test]
fn an_update_by_rename_sends_nothing_in_vain() {
    script(&Cluster::start(1, [1]), include_str!("lost-tries.sh"));
}

/// Holds [L10].
#[test]
fn common_programs_need_few_requests_of_the_kernel() {
    script(&Cluster::start(1, [1]), include_str!("kernel-requests.sh"));
}

/// Holds [V12].
#[test]
fn no_path_waits_for_a_starved_job_that_has_finished_its_lookup() {
    script(&Cluster::start(3, [1, 2]), include_str!("starved-job.sh"));
}

#[test]
fn what_was_read_ahead_is_outdated_by_every_change() {
    let cluster = Cluster::start(3, [1, 2]);
    let mut expected: Vec<u8> = (0..24 * MIB + 77).map(|at| (at % 251 + at / MIB) as u8).collect();
    fs::write(cluster.at(2).join("large"), &expected).expect("a file");
    fs::hard_link(cluster.at(2).join("large"), cluster.at(2).join("link")).expect("a link");
    let writers = [1, 2].map(|node| File::options().write(true).open(cluster.at(node).join("link")).expect("an open"));
    let (reader, mut piece) = (File::open(cluster.at(1).join("large")).expect("an open"), vec![0; MIB / 8]);
    let before = requests(&cluster, 1, "leased_read");
    for (step, at) in (0..expected.len()).step_by(piece.len()).enumerate() {
        // In turn through the reader's own mount and the other one, just ahead of the reader.
        if step % 64 == 63 && at + MIB < expected.len() {
            writers[step / 64 % 2].write_all_at(b"changed", (at + MIB / 2) as u64).expect("a write");
            expected[at + MIB / 2..][..7].copy_from_slice(b"changed");
        }
        let length = reader.read_at(&mut piece, at as u64).expect("a read");
        assert!(piece[..length] == expected[at..expected.len().min(at + piece.len())], "at {at}");
    }
    let asked = requests(&cluster, 1, "leased_read") - before;
    note_count("fetches: 193 sequential reads", asked, 0..=149);
}
