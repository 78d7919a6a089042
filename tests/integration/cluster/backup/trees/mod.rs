//! Every backup restores exactly, and other programs extract it. So does every snapshot. Holds [B3], [B4], [S1].
//!
//! Each seed makes a random tree from all commands of the state machine, and saves it and two increments. `KEELFS_SEED`
//! is the first seed, and `KEELFS_TREES` their number.

mod commands;
mod manifest;

use crate::common::process::run;
use crate::common::random::{Choose, Rng};
use crate::common::{Cluster, PATIENCE, keelfs, lacks, rounds};
use bytes::Bytes;
use commands::Maker;
use keelfs_archive::{Item, Reader};
use keelfs_fs::{Answer, Command, Credentials, Ino, Query, Reply};
use keelfs_proxy::{ClusterClient, Failure, Proxy};
use manifest::{Detail, Manifest};
use std::fs::File;
use std::path::Path;
use std::time::Instant;
use tokio::runtime::Runtime;

/// As in docs/backup.md.
pub const GNU_TAR: [&str; 7] = [
    "tar",
    "--numeric-owner",
    "--same-permissions",
    "--acls",
    "--xattrs",
    "--xattrs-include=*",
    "--warning=no-timestamp",
];
const PYTHON: &str = include_str!("extract.py");

/// The tree of a cluster, without a mount.
pub struct Tree {
    runtime: Runtime,
    proxy: Proxy,
}

impl Tree {
    fn of(cluster: &Cluster) -> Tree {
        let (runtime, address) = (Runtime::new().expect("a runtime"), cluster.address(1).parse().expect("an address"));
        let proxy = runtime.block_on(async {
            ClusterClient::new(vec![address], Default::default()).expect("a client").proxy("trees")
        });
        Tree { runtime, proxy }
    }

    /// `None`: it was refused.
    fn submit(&self, command: Command, body: Bytes) -> Option<Reply> {
        match self.runtime.block_on(self.proxy.submit(Credentials::default(), command, body, Instant::now() + PATIENCE))
        {
            Err(Failure::Refused(_)) => None,
            reply => Some(reply.expect("a reply")),
        }
    }

    fn ask(&self, query: Query) -> Answer {
        self.runtime.block_on(self.proxy.query(query, Instant::now() + PATIENCE)).expect("an answer")
    }

    fn read(&self, ino: Ino, offset: u64, length: u64) -> Bytes {
        self.runtime.block_on(self.proxy.read(ino, offset, length as u32, Instant::now() + PATIENCE)).expect("data")
    }
}

#[test]
fn random_trees_are_restored_and_extracted_exactly() {
    if lacks("python3 bsdtar xz") {
        return;
    }
    if !rustix::process::geteuid().is_root() {
        return crate::common::skip("only root can extract owners and devices");
    }
    let cluster = Cluster::start(1, [1]);
    let (tree, first) = (Tree::of(&cluster), rounds("KEELFS_SEED", 1));
    for seed in first..first + rounds("KEELFS_TREES", 20) {
        println!("seed {seed}");
        let scratch = tempfile::tempdir().expect("a directory");
        save_and_restore(&cluster, &tree, Rng::with_seed(seed as u64), scratch.path());
    }
    cluster.expect_agreement();
}

/// Holds [B7].
#[test]
fn the_disk_of_a_stopped_or_killed_node_gives_the_same_archive() {
    if !rustix::process::geteuid().is_root() {
        return crate::common::skip("only root can take snapshots");
    }
    let (cluster, first) = (Cluster::start(1, []), rounds("KEELFS_SEED", 1));
    let scratch = tempfile::tempdir().expect("a directory");
    let keelfs = |line: &str| run_in(scratch.path(), line);
    let (online, directory) = (format!("--node {}", cluster.address(1)), cluster.directory());
    let directory = directory.to_str().expect("a path");
    for seed in first..first + rounds("KEELFS_TREES", 20) / 5 {
        println!("seed {seed}");
        let tree = Tree::of(&cluster);
        keelfs(&format!("mkdir /tree {online}"));
        let mut maker = Maker::new(&tree, "/tree", Rng::with_seed(seed as u64));
        maker.change(60);
        keelfs(&format!("snapshot create {seed} {online}"));
        maker.change(50);

        let choices = [("live", String::new()), ("snapshot", format!("--snapshot {seed}"))];
        for (name, choice) in &choices {
            keelfs(&format!("backup /tree {choice} --to {name}-online.tar {online}"));
        }
        let (end, start) = if seed % 2 == 0 { ("stop", "start") } else { ("kill 1", "restart 1") };
        keelfs(&format!("cluster {end} --dir {directory}"));
        for (name, choice) in &choices {
            keelfs(&format!("backup /tree {choice} --to {name}-disk.tar --data {directory}/node-1"));
        }
        keelfs(&format!("cluster {start} --dir {directory}"));
        for (name, _) in &choices {
            let [online, of_disk] =
                ["online", "disk"].map(|way| items(&scratch.path().join(format!("{name}-{way}.tar"))));
            assert!(online == of_disk, "the archives of the {name} tree differ");
        }
        keelfs(&format!("rm --recursive /tree {online}"));
    }
}

/// All that an archive has between its start and its checksum.
fn items(archive: &Path) -> Vec<Item> {
    let mut reader = Reader::open(Box::new(File::open(archive).expect("an archive"))).expect("a start");
    std::iter::from_fn(|| reader.next_item().expect("an item")).collect()
}

/// Returns what keelfs prints.
fn run_in(directory: &Path, line: &str) -> String {
    let finished = run(keelfs().args(line.split_whitespace()).current_dir(directory), None, PATIENCE);
    finished.expect_success().stdout.trim().to_owned()
}

fn save_and_restore(cluster: &Cluster, tree: &Tree, mut rng: Rng, scratch: &Path) {
    let keelfs = |line: &str| run_in(scratch, &format!("{line} --node {}", cluster.address(1)));
    let expect = |what: &str, saved: &Manifest, path: &str| {
        saved.without_ephemeral().expect(what, &Manifest::of_tree(tree, path), Detail::All)
    };
    let last = format!("2.tar{}", rng.pick(&["", ".gz", ".zst", ".xz"]));
    keelfs("mkdir /tree");
    let mut maker = Maker::new(tree, "/tree", rng);

    maker.change(60);
    let (full, entry) = (Manifest::of_tree(tree, "/tree"), keelfs("backup /tree --to 0.tar"));
    let lasting = full.lasting(tree);
    keelfs("snapshot create full");
    maker.change(25);
    keelfs(&format!("backup /tree --to 1.tar --since {entry}"));
    maker.change(25);
    keelfs(&format!("backup /tree --to {last} --since 1.tar"));
    let changed = Manifest::of_tree(tree, "/tree");

    keelfs("restore 0.tar /copy");
    expect("a new path", &full, "/copy");
    // `--force` saves the wait for the mounts' lists of open files.
    keelfs(&format!("restore 0.tar /copy --replace --force --then 1.tar --then {last}"));
    expect("increments over an old tree", &changed, "/copy");
    keelfs(&format!("restore 0.tar /copy --replace --force --only / --then 1.tar --then {last}"));
    expect("a selection from increments", &changed, "/copy");
    keelfs("snapshot restore full /tree --replace --force --delete-expiring");
    expect("a rollback", &lasting, "/tree");
    let rolled_back = Manifest::of_tree(tree, "/tree");
    rolled_back.expect_inodes_of(&changed, true);
    keelfs("snapshot restore full /tree --replace --force --delete-expiring");
    Manifest::of_tree(tree, "/tree").expect_inodes_of(&rolled_back, false);
    keelfs(&format!("backup /tree --to 3.tar --since {last}"));
    keelfs(&format!("restore 0.tar /copy --replace --force --then 1.tar --then {last} --then 3.tar"));
    expect("an increment over a rollback", &lasting, "/copy");
    keelfs("restore 0.tar /tree --replace --force");
    expect("back in its place", &full, "/tree");
    Manifest::of_tree(tree, "/tree").expect_inodes_of(&rolled_back, true);
    keelfs("check");
    keelfs("rm --recursive /tree");

    let mounted = Manifest::of_directory(&cluster.at(1).join(".snapshots/full/tree"));
    lasting.harmless().expect("a snapshot in a mount", &mounted, Detail::Owners);
    keelfs("snapshot restore full /tree --to /copy --replace --force");
    expect("a restored snapshot", &lasting, "/copy");
    keelfs("backup /tree --snapshot full --to snapshot.tar");
    keelfs("restore snapshot.tar /copy --replace --force");
    expect("the backup of a snapshot", &lasting, "/copy");
    keelfs("snapshot delete full");
    keelfs("rm --recursive /copy");

    let extract = |into: &str, words: &[&str], archive: &str| {
        std::fs::create_dir_all(scratch.join(into)).expect("a directory");
        let mut command = std::process::Command::new(words[0]);
        command
            .args(&words[1..])
            .arg("-xf")
            .arg(scratch.join(archive))
            .current_dir(scratch.join(into))
            .env("LC_ALL", "C");
        let said = run(&mut command, None, PATIENCE).expect_success().stderr;
        // On a local disk, only files and directories can have such an attribute.
        let is_of_expiry = |message: &str| message.is_empty() || message.contains("Cannot set 'user.keelfs.expires'");
        assert!(said.split("tar: ").all(is_of_expiry), "{words:?}: {said}");
        Manifest::of_directory(&scratch.join(into))
    };
    full.expect("GNU tar", &extract("gnu", &GNU_TAR, "0.tar"), Detail::Attributes);
    // bsdtar does not set the time of its working directory.
    let bsdtar = ["bsdtar", "--numeric-owner", "-p", "--no-xattrs", "-s", ",^\\.,top,S"];
    extract("bsd", &bsdtar, "0.tar");
    full.expect("bsdtar", &Manifest::of_directory(&scratch.join("bsd/top")), Detail::Owners);
    full.expect("Python", &extract("python", &["python3", "-IS", "-c", PYTHON], "0.tar"), Detail::Contents);
    let incremental = [&GNU_TAR[..], &["--listed-incremental=/dev/null"]].concat();
    extract("gnu", &incremental, "1.tar");
    changed.expect("increments with GNU tar", &extract("gnu", &incremental, &last), Detail::Contents);
}
