//! Every backup restores exactly, and other programs extract it. So does every snapshot. Holds [B3], [B4], [S1].
//!
//! Each seed makes a random tree from all commands of the state machine, and saves it and two increments. `KEELFS_SEED`
//! is the first seed, and `KEELFS_TREES` their number.

mod commands;
mod manifest;

use crate::common::process::run;
use crate::common::random::{Choose, Rng};
use crate::common::{Cluster, PATIENCE, keelfs, rounds};
use bytes::Bytes;
use commands::Maker;
use keelfs::fs::{Answer, Command, Credentials, Ino, Query, Reply};
use keelfs::volume::{Client, Failure, Volume};
use manifest::{Detail, Manifest};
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
    volume: Volume,
}

impl Tree {
    fn of(cluster: &Cluster) -> Tree {
        let (runtime, address) = (Runtime::new().expect("a runtime"), cluster.address(1).parse().expect("an address"));
        let volume = runtime
            .block_on(async { Client::new(vec![address], Default::default()).expect("a client").volume("trees") });
        Tree { runtime, volume }
    }

    /// `None`: it was refused.
    fn submit(&self, command: Command, body: Bytes) -> Option<Reply> {
        match self.runtime.block_on(self.volume.submit(
            Credentials::default(),
            command,
            body,
            Instant::now() + PATIENCE,
        )) {
            Err(Failure::Refused(_)) => None,
            reply => Some(reply.expect("a reply")),
        }
    }

    fn ask(&self, query: Query) -> Answer {
        self.runtime.block_on(self.volume.query(query, Instant::now() + PATIENCE)).expect("an answer")
    }

    fn read(&self, ino: Ino, offset: u64, length: u64) -> Bytes {
        self.runtime.block_on(self.volume.read(ino, offset, length as u32, Instant::now() + PATIENCE)).expect("data")
    }
}

#[test]
fn random_trees_are_restored_and_extracted_exactly() {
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

fn save_and_restore(cluster: &Cluster, tree: &Tree, mut rng: Rng, scratch: &Path) {
    let keelfs = |line: &str| {
        let mut command = keelfs();
        command.args(line.split(' ')).args(["--node", &cluster.address(1)]).current_dir(scratch);
        run(&mut command, None, PATIENCE).expect_success().stdout.trim().to_owned()
    };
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
    keelfs(&format!("restore 0.tar /copy --replace --then 1.tar --then {last}"));
    expect("increments over an old tree", &changed, "/copy");
    keelfs("snapshot restore full /tree --replace");
    expect("a rollback", &lasting, "/tree");
    let rolled_back = Manifest::of_tree(tree, "/tree");
    rolled_back.expect_inodes_of(&changed, true);
    keelfs("snapshot restore full /tree --replace");
    Manifest::of_tree(tree, "/tree").expect_inodes_of(&rolled_back, false);
    keelfs(&format!("backup /tree --to 3.tar --since {last}"));
    keelfs(&format!("restore 0.tar /copy --replace --then 1.tar --then {last} --then 3.tar"));
    expect("an increment over a rollback", &lasting, "/copy");
    keelfs("restore 0.tar /tree --replace");
    expect("back in its place", &full, "/tree");
    Manifest::of_tree(tree, "/tree").expect_inodes_of(&rolled_back, true);
    keelfs("check");
    keelfs("rm --recursive /tree");

    let mounted = Manifest::of_directory(&cluster.at(1).join(".snapshots/full/tree"));
    lasting.harmless().expect("a snapshot in a mount", &mounted, Detail::Owners);
    keelfs("snapshot restore full /tree --to /copy --replace");
    expect("a restored snapshot", &lasting, "/copy");
    keelfs("backup /tree --snapshot full --to snapshot.tar");
    keelfs("restore snapshot.tar /copy --replace");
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
