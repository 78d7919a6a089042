//! Damaged disks: reads return correct data or an error, damage is repaired, and a node with unreliable data ends with
//! its own exit code.

use crate::common::process::{Finished, run};
use crate::common::random::{self, Rng};
use crate::common::{Cluster, PATIENCE, wait_for};
use keelfs_base::codec;
use keelfs_fs::{Importer, Item};
use keelfs_log::Log;
use rustix::io::Errno;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The exit code for damaged data and diverged replicas.
const DAMAGED: i32 = 75;

/// Pseudorandom bytes.
fn noise(seed: u64, length: usize) -> Vec<u8> {
    random::bytes(&mut Rng::with_seed(seed), length)
}

fn log_of(cluster: &Cluster, node: u64) -> PathBuf {
    cluster.directory().join(format!("node-{node}/log"))
}

/// A byte in the log of a node.
struct Place {
    segment: PathBuf,
    offset: u64,
}

/// For each occurrence of these bytes in a node's log, the place that `at` returns.
fn find_at(cluster: &Cluster, node: u64, bytes: &[u8], at: impl Fn(&[u8], usize) -> usize) -> Vec<Place> {
    let mut places = Vec::new();
    let files = fs::read_dir(log_of(cluster, node)).expect("a log").map(|entry| entry.expect("a file").path());
    for segment in files.filter(|path| path.extension().is_some_and(|extension| extension == "seg")) {
        let content = fs::read(&segment).expect("its content");
        for found in keelfs_log::disk::damage::occurrences(&content, bytes) {
            places.push(Place { segment: segment.clone(), offset: at(&content, found) as u64 });
        }
    }
    assert!(!places.is_empty(), "the log of node {node} does not contain these bytes");
    places
}

fn flip(places: Vec<Place>) {
    for Place { segment, offset } in places {
        let file = File::options().read(true).write(true).open(segment).expect("a segment");
        let mut byte = [0];
        file.read_exact_at(&mut byte, offset).expect("a byte");
        file.write_all_at(&[byte[0] ^ 4], offset).expect("a flipped bit");
    }
}

/// Flip a bit of these bytes on these nodes, after a restart has emptied their caches. The slow search comes first,
/// because the scrub begins to repair some minutes after a start.
fn restart_and_flip(cluster: &Cluster, nodes: &[u64], bytes: &[u8]) {
    let places = nodes.iter().flat_map(|node| find_at(cluster, *node, bytes, |_, found| found + 3)).collect();
    cluster.restart(nodes);
    flip(places);
}

/// Flip a bit in the header of the record that contains these bytes.
fn flip_in_header(cluster: &Cluster, node: u64, bytes: &[u8]) {
    flip(find_at(cluster, node, bytes, |content, found| {
        content[..found].windows(4).rposition(|word| word == b"kREC").expect("a record") + 20
    }));
}

/// Make the log three times as long. A new leader sends the second half of its log to find where the logs match. So an
/// election would otherwise repair a flipped bit before the test has damaged the other copies, or looked at this one.
fn bury_entries(cluster: &Cluster) {
    let entries = cluster.status().iter().filter_map(|node| node.applied).max().expect("a node");
    for _ in 0..entries + 8 {
        fs::create_dir(cluster.at(1).join("filler")).expect("a directory");
        fs::remove_dir(cluster.at(1).join("filler")).expect("a removal");
    }
    cluster.expect_agreement();
}

fn keelfs(arguments: &[&str]) -> Finished {
    run(Command::new(env!("CARGO_BIN_EXE_keelfs")).args(arguments), None, PATIENCE)
}

fn check(cluster: &Cluster, option: &str) -> Finished {
    let directory = cluster.directory();
    let checked = keelfs(&["check", option, "--dir", directory.to_str().expect("a path")]);
    println!("keelfs check {option}: {:?}\n{}{}", checked.status, checked.stdout, checked.stderr);
    checked
}

/// Run a node that must end by itself.
fn serve(cluster: &Cluster, node: u64) -> Finished {
    let data = cluster.directory().join(format!("node-{node}"));
    let ended = keelfs(&["serve", "--data", data.to_str().expect("a path")]);
    let last = ended.stderr.lines().next_back().unwrap_or_default();
    println!("node {node} ended: {:?}\n{last}", ended.status);
    ended
}

fn exit_code(finished: &Finished) -> Option<i32> {
    finished.status.and_then(|status| status.code())
}

/// Row 14.
#[test]
fn damaged_file_data_is_never_served_and_is_mended_by_reading_it() {
    let cluster = Cluster::start(3, 1..=3);
    let content = noise(1, 3 << 20);
    fs::write(cluster.at(1).join("file"), &content).expect("a write");
    bury_entries(&cluster);
    restart_and_flip(&cluster, &[2], &content[1_500_000..1_500_100]);
    wait_for("the repair of the record", || {
        // A mount leaves a node that has restarted or is slow. A new mount begins with node 2, and has nothing cached.
        let mount = cluster.mount("reader", 2, "ro");
        assert!(fs::read(mount.join("file")).expect("a read") == content, "wrong bytes were served");
        let log = fs::read_to_string(cluster.directory().join("node-2.log")).expect("the log of node 2");
        log.contains("repaired the body of entry").then_some(())
    });
    check(&cluster, "--data").expect_success();

    // The same range is damaged on all three nodes: reads of it fail, and no others.
    restart_and_flip(&cluster, &[1, 2, 3], &content[2_500_000..2_500_100]);
    let checked = check(&cluster, "--repair");
    assert_eq!(exit_code(&checked), Some(DAMAGED));
    assert!(checked.stdout.contains("bytes of /file") && checked.stderr.contains("from a backup"));
    for node in 1..=3 {
        let file = File::open(cluster.at(node).join("file")).expect("the file");
        let mut piece = vec![0; 4096];
        let failed = file.read_exact_at(&mut piece, 2_500_000).expect_err("a read of lost data");
        assert_eq!(Errno::from_io_error(&failed), Some(Errno::IO), "{failed}");
        for at in [0, 1_500_000, 2_400_000, 2_700_000] {
            file.read_exact_at(&mut piece, at).expect("a read of other data");
            assert!(piece == content[at as usize..][..4096], "wrong bytes at {at}");
        }
    }
}

/// Row 12, and damage in data that no program has read.
#[test]
fn rot_in_the_log_is_mended_from_peers_or_the_node_refuses_to_start() {
    let cluster = Cluster::start(3, [1]);
    for number in 0..5 {
        fs::write(cluster.at(1).join(format!("precious-{number}")), noise(number, 9000)).expect("a write");
    }
    bury_entries(&cluster);

    // `check` finds the damage, and repairs it if asked.
    restart_and_flip(&cluster, &[3], &noise(4, 9000)[..100]);
    let checked = check(&cluster, "--data");
    assert_eq!(exit_code(&checked), Some(DAMAGED));
    assert!(
        checked.stdout.contains("/precious-4") && checked.stderr.contains("node 3"),
        "the message must name the file and the node"
    );
    assert!(check(&cluster, "--repair").expect_success().stdout.contains("repaired"));
    check(&cluster, "--data").expect_success();

    // The header of an entry is damaged and no peer is available: the node refuses to start, with the position and what
    // to do.
    cluster.kill(&[1, 2, 3]);
    flip_in_header(&cluster, 2, b"precious-2");
    let refused = serve(&cluster, 2);
    assert_eq!(exit_code(&refused), Some(DAMAGED));
    for word in [".seg is damaged at offset ", "(entry ", "keelfs member replace"] {
        assert!(refused.stderr.contains(word), "{word:?} is missing in: {}", refused.stderr);
    }
    // With the other nodes it starts and is repaired.
    cluster.restart(&[1, 2, 3]);
    cluster.expect_agreement();
    check(&cluster, "--data").expect_success();
}

/// Row 42: a stopped node's newest snapshot is changed, with correct checksums and a correct hash.
#[test]
fn a_node_whose_state_has_diverged_fences_itself_and_the_others_serve() {
    let cluster = Cluster::start(3, [1]);
    fs::write(cluster.at(1).join("the-truth"), "x").expect("a write");
    let block = noise(7, 1 << 20);
    wait_for("node 2 to have a snapshot", || {
        (0..16).for_each(|number| fs::write(cluster.at(1).join(format!("{number}")), &block).expect("a write"));
        let nodes = cluster.status();
        nodes.iter().find(|node| node.id == 2)?.row["snapshot"].as_u64().filter(|index| *index > 0)
    });
    cluster.kill(&[2]);
    forge(&log_of(&cluster, 2), b"the-truth", b"the-trick");
    let ended = serve(&cluster, 2);
    assert_eq!(exit_code(&ended), Some(DAMAGED));
    assert!(ended.stderr.contains("it has diverged and serves nothing more"), "{}", ended.stderr);
    let again = serve(&cluster, 2);
    assert_eq!(exit_code(&again), Some(DAMAGED));
    assert!(again.stderr.contains("keelfs member replace"), "{}", again.stderr);
    fs::write(cluster.at(1).join("after"), "written to the other nodes").expect("a write");
    assert_eq!(fs::read_to_string(cluster.at(1).join("the-truth")).expect("a read"), "x");
}

/// Rename a file in the newest snapshot.
fn forge(directory: &Path, name: &[u8], other: &[u8]) {
    let log = Log::open(directory).expect("a log");
    let reader = log.open_snapshot().expect("a disk").expect("a snapshot");
    let (last, meta) = (reader.last, reader.meta.clone());
    let mut items: Vec<Vec<u8>> = reader.map(|item| item.expect("an item").to_vec()).collect();
    let place = |item: &&mut Vec<u8>| item.windows(name.len()).position(|window| window == name);
    let (at, item) = items.iter_mut().find_map(|item| Some((place(&item)?, item))).expect("the name");
    item[at..at + name.len()].copy_from_slice(other);
    let import = |items: &[Vec<u8>]| {
        let mut importer = Importer::new();
        items
            .iter()
            .for_each(|item| importer.add(codec::decode::<Item>("item", item).expect("an item")).expect("order"));
        importer.finish()
    };
    // The header of the snapshot ends with the hash.
    let error = import(&items).err().expect("another hash").to_string();
    let hash = error.split("the hash is ").nth(1).and_then(|rest| rest.get(..32)).expect("the actual hash");
    let end = items[0].len();
    items[0][end - 16..].copy_from_slice(&u128::from_str_radix(hash, 16).expect("a hash").to_le_bytes());
    import(&items).map(drop).expect("a valid state");
    log.write_snapshot(last, meta, &mut items.into_iter().map(|item| Ok(item.into()))).expect("a snapshot");
}
