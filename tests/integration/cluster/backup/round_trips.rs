//! `keelfs backup` and `keelfs restore`: the same tree again, in another cluster and from GNU tar, while programs
//! change the original.

use crate::cluster::backup::trees::GNU_TAR;
use crate::common::process::{Finished, run};
use crate::common::{Cluster, PATIENCE, keelfs, machine, xattr};
use rustix::fs::{
    AtFlags, CWD, FileType, Timespec, Timestamps, XattrFlags, lgetxattr, llistxattr, lsetxattr, makedev, mknodat,
    utimensat,
};
use std::collections::{BTreeMap, HashMap};
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

/// What must be the same after a restore, by path.
type Manifest = BTreeMap<PathBuf, String>;

fn manifest(top: &Path) -> Manifest {
    let (mut found, mut open) = (Vec::new(), vec![PathBuf::new()]);
    // The first name of each file, in the order of the alphabet: it tells which names are links to one file.
    let mut first: HashMap<u64, PathBuf> = HashMap::new();
    while let Some(path) = open.pop() {
        let whole = top.join(&path);
        let at = fs::symlink_metadata(&whole).expect("an entry");
        if at.is_dir() {
            open.extend(
                fs::read_dir(&whole).expect("a directory").map(|entry| path.join(entry.expect("a name").file_name())),
            );
        }
        let content = match () {
            () if at.is_file() => {
                let bytes = fs::read(&whole).expect("a file");
                format!("{} bytes, {:016x}", bytes.len(), xxhash_rust::xxh3::xxh3_64(&bytes))
            }
            () if at.is_symlink() => format!("{:?}", fs::read_link(&whole).expect("a link")),
            () => String::new(),
        };
        let has_holes = at.is_file() && at.blocks() * 512 + 4096 < at.size();
        let name = first.entry(at.ino()).or_insert(path.clone());
        *name = name.clone().min(path.clone());
        found.push((
            path,
            at.ino(),
            format!(
                "{:o} {}:{} {}.{:09} {:x} {content} {has_holes} {:?}",
                at.mode(),
                at.uid(),
                at.gid(),
                at.mtime(),
                at.mtime_nsec(),
                at.rdev(),
                attributes(&whole)
            ),
        ));
    }
    found.into_iter().map(|(path, ino, text)| (path, format!("{text} {:?}", first[&ino]))).collect()
}

/// The attributes that every file system lists, with their values.
pub fn attributes(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut names = vec![0; 65_536];
    let length = llistxattr(path, &mut names[..]).expect("the attributes");
    let names = names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()).map(<[u8]>::to_vec);
    let value = |name: &[u8]| {
        let mut value = vec![0; 65_536];
        let length = lgetxattr(path, OsStr::from_bytes(name), &mut value[..]).expect("an attribute");
        value[..length].to_vec()
    };
    let stored = names.filter(|name| !name.starts_with(b"user.keelfs."));
    stored.map(|name| (String::from_utf8_lossy(&name).into_owned(), value(&name))).collect()
}

fn expect_same(original: &Manifest, copy: &Manifest) {
    for (path, expected) in original {
        assert_eq!(copy.get(path), Some(expected), "{path:?}");
    }
    let more: Vec<_> = copy.keys().filter(|path| !original.contains_key(*path)).collect();
    assert!(more.is_empty(), "the copy also has {more:?}");
}

/// A tree with one of everything, and many small files.
fn fill(top: &Path) {
    let mut rng = fastrand::Rng::with_seed(7);
    let mut directories = vec![top.to_path_buf()];
    for number in 0..100_u64 {
        let parent = directories[rng.usize(..directories.len())].clone();
        let name = match number % 10 {
            0 => vec![b'n'; 255],
            1 => format!("{number}-\n\u{e9}= %").into_bytes(),
            2 => format!("{number}-\\").bytes().chain([0xff]).collect(),
            _ => number.to_string().into_bytes(),
        };
        let path = parent.join(OsStr::from_bytes(&name));
        if path.exists() {
            continue;
        }
        if number % 7 == 3 {
            fs::create_dir(&path).expect("a directory");
            directories.push(path);
            continue;
        }
        let length = [0, 1, 511, 512, 5000, 200_000][rng.usize(..6)];
        fs::write(&path, vec![number as u8; length]).expect("a file");
        lchown(&path, Some(rng.u32(..3) * 3_000_000), Some(5)).expect("an owner");
        fs::set_permissions(&path, Permissions::from_mode([0o644, 0o4755, 0o400][rng.usize(..3)])).expect("a mode");
        lsetxattr(&path, "user.a=b%", &[0, 10, number as u8], XattrFlags::empty()).expect("an attribute");
    }
    fill_with_kinds(top);
    for (number, directory) in directories.iter().enumerate() {
        let time = Timespec { tv_sec: number as i64 * 1000 - 3000, tv_nsec: 999_999_001 };
        let times = Timestamps { last_access: time, last_modification: time };
        utimensat(CWD, directory, &times, AtFlags::empty()).expect("a time");
    }
}

fn fill_with_kinds(top: &Path) {
    let at = |name: &str| top.join(name);
    let large: Vec<u8> = (0..3_000_000_u32).map(|i| (i / 1000) as u8).collect();
    fs::write(at("large"), large).expect("a large file");
    let sparse = File::create(at("sparse")).expect("a file");
    sparse.set_len(50 << 20).expect("a size");
    sparse.write_all_at(b"data", 9_999_999).expect("data");
    File::create(at("hole")).and_then(|file| file.set_len(1 << 20)).expect("a file without data");
    for directory in ["links", "shared"] {
        fs::create_dir(at(directory)).expect("a directory");
    }
    fs::hard_link(at("large"), at("links/large")).expect("a link");
    symlink(OsStr::from_bytes(&[b'x'; 3000]), at("links/long")).expect("a link");
    lchown(at("links/long"), Some(1), Some(2)).expect("an owner");
    mknodat(CWD, at("fifo"), FileType::Fifo, 0o600.into(), 0).expect("a fifo");
    mknodat(CWD, at("device"), FileType::CharacterDevice, 0o600.into(), makedev(300, 70_000)).expect("a device");
    // u::rwx u:1234:r-- g::r-x m::r-x o::---
    let entries = [(1, 7, u32::MAX), (2, 4, 1234), (4, 5, u32::MAX), (16, 5, u32::MAX), (32, 0, u32::MAX)];
    let mut list = vec![2, 0, 0, 0];
    for (tag, bits, id) in entries {
        list.extend([tag, 0, bits, 0]);
        list.extend(u32::to_le_bytes(id));
    }
    for name in ["system.posix_acl_access", "system.posix_acl_default"] {
        lsetxattr(at("shared"), name, &list, XattrFlags::empty()).expect("an access list");
    }
    fs::write(at("shared/inherits"), "").expect("a file");
}

fn keelfs_at(cluster: &Cluster, arguments: &[&str]) -> Finished {
    run(keelfs().args(arguments).args(["--node", &cluster.address(1)]), None, PATIENCE)
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a plain path")
}

/// `tar` with everything that it can restore.
fn extract(archive: &Path, to: &Path, more: &[&str]) {
    let mut tar = Command::new(GNU_TAR[0]);
    tar.args(&GNU_TAR[1..]).arg("--extract").args(more);
    let extracted = run(tar.arg("--file").arg(archive).arg("--directory").arg(to), None, PATIENCE).expect_success();
    assert_eq!(extracted.stderr, "", "tar understands all of it");
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).expect("a directory");
    entries.map(|entry| entry.expect("a name").file_name().to_string_lossy().into_owned()).collect()
}

/// Moves a file between two directories, and counts in two others: first in `x`, then in `y`.
fn keep_changing(top: &Path, stop: &AtomicBool) {
    let [left, right] = ["left", "right"].map(|name| top.join(name));
    for number in 1_u64.. {
        fs::write(top.join("x"), number.to_le_bytes()).expect("a write");
        fs::write(top.join("y"), number.to_le_bytes()).expect("a write");
        let (from, to) = if number % 2 == 1 { (&left, &right) } else { (&right, &left) };
        fs::rename(from.join("token"), to.join("token")).expect("a rename");
        if stop.load(Ordering::Relaxed) {
            return;
        }
    }
}

fn expect_consistent(top: &Path) {
    let tokens = ["left/token", "right/token"].map(|name| top.join(name).exists());
    assert_eq!(
        tokens.iter().filter(|is_there| **is_there).count(),
        1,
        "the file was moved, and never missing or double"
    );
    let number = |name: &str| {
        let bytes = fs::read(top.join(name)).expect("a number");
        bytes.try_into().map_or(0, u64::from_le_bytes)
    };
    let (x, y) = (number("x"), number("y"));
    // A write first truncates the file.
    assert!(x == 0 || y == 0 || x == y || x == y + 1, "x is {x} and y is {y}");
}

/// Holds [B1].
#[test]
fn a_tree_is_saved_under_load_and_restored_elsewhere() {
    machine::reserve(2);
    if !rustix::process::geteuid().is_root() {
        return crate::common::skip("only root can give files to others");
    }
    let (cluster, other) = (Cluster::start(1, [1]), Cluster::start(1, [1]));
    let (mount, archive) = (cluster.at(1), cluster.outside("full.tar"));
    let (tree, busy) = (mount.join("tree"), mount.join("busy"));
    for directory in [&tree, &busy, &busy.join("left"), &busy.join("right")] {
        fs::create_dir(directory).expect("a directory");
    }
    for file in ["left/token", "x", "y"] {
        fs::write(busy.join(file), "").expect("a file");
    }
    fill(&tree);
    xattr::set(&tree.join("shared"), "default-ttl", "1h own").expect("a default expiry");
    // A file gets its expiry before its further names, and gets these in its own directory.
    fs::remove_file(tree.join("links/large")).expect("a removal");
    xattr::set(&tree.join("large"), "expires", "4102444800").expect("an expiry");
    fs::hard_link(tree.join("large"), tree.join("link")).expect("a link");
    fs::rename(tree.join("link"), tree.join("links/large")).expect("a move");

    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| keep_changing(&busy, &stop));
        let saved = keelfs_at(&cluster, &["backup", "--to", text(&archive)]);
        stop.store(true, Ordering::Relaxed);
        assert!(saved.expect_success().stdout.trim().parse::<u64>().is_ok(), "it prints the entry");
    });

    // The whole tree of another cluster, which has content.
    let target = other.at(1);
    fs::write(target.join("precious"), "").expect("a file");
    let refused = keelfs_at(&other, &["restore", text(&archive)]);
    assert!(!refused.succeeded() && refused.stderr.contains("precious") && refused.stderr.contains("--replace"));
    keelfs_at(&other, &["restore", text(&archive), "/", "--replace"]).expect_success();
    assert_eq!(names(target).len(), 2, "{:?}", names(target));
    expect_consistent(&target.join("busy"));
    let expected = manifest(&tree);
    expect_same(&expected, &manifest(&target.join("tree")));
    let restored = |name: &str, attribute| xattr::get(&target.join("tree").join(name), attribute);
    assert_eq!(
        (restored("shared", "default-ttl"), restored("large", "expires")),
        (Ok("3600 own".into()), Ok("4102444800".into()))
    );
    other.expect_agreement();

    let plain = cluster.outside("plain");
    fs::create_dir(&plain).expect("a directory");
    extract(&archive, &plain, &[]);
    expect_consistent(&plain.join("busy"));
    expect_same(&expected, &manifest(&plain.join("tree")));
}

/// What an increment has to know: what was deleted, changed, linked, moved, and replaced by something of another kind.
fn change(tree: &Path) {
    let at = |name: &str| tree.join(name);
    fs::remove_dir_all(at("deleted")).expect("a directory");
    fs::remove_file(at("kept/deleted")).expect("a file");
    fs::write(at("kept/changed"), "new").expect("a file");
    fs::set_permissions(at("kept/mode"), Permissions::from_mode(0o600)).expect("a mode");
    fs::rename(at("moved"), at("kept/moved")).expect("a rename");
    fs::hard_link(at("kept/same"), at("kept/second")).expect("a link");
    fs::remove_file(at("kind")).expect("a file");
    fs::create_dir(at("kind")).expect("a directory");
    fs::write(at("kind/inside"), "").expect("a file");
}

/// Holds [B2].
#[test]
fn an_increment_has_what_changed_and_a_damaged_archive_changes_nothing() {
    let cluster = Cluster::start(1, [1]);
    let mount = cluster.at(1);
    let tree = mount.join("tree");
    for directory in ["", "deleted/deep", "kept/deep", "moved/deep"] {
        fs::create_dir_all(tree.join(directory)).expect("a directory");
    }
    let files = [
        "deleted/deep/a",
        "kept/deleted",
        "kept/changed",
        "kept/mode",
        "kept/same",
        "kept/deep/b",
        "moved/deep/c",
        "kind",
    ];
    for file in files {
        fs::write(tree.join(file), file).expect("a file");
    }
    fs::write(tree.join("kept/large"), vec![1; 500_000]).expect("a file");
    let [full, increment, damaged] = ["full.tar", "increment.tar", "damaged.tar"].map(|name| cluster.outside(name));
    let saved = keelfs_at(&cluster, &["backup", "/tree", "--to", text(&full)]).expect_success();
    change(&tree);
    keelfs_at(&cluster, &["backup", "/tree", "--to", text(&increment), "--since", saved.stdout.trim()])
        .expect_success();
    assert!(fs::metadata(&increment).expect("an archive").len() < 50_000, "it contains what has not changed");

    keelfs_at(&cluster, &["restore", text(&full), "/copy", "--then", text(&increment)]).expect_success();
    let expected = manifest(&tree);
    expect_same(&expected, &manifest(&mount.join("copy")));
    let plain = cluster.outside("plain");
    fs::create_dir(&plain).expect("a directory");
    extract(&full, &plain, &[]);
    extract(&increment, &plain, &["--listed-incremental=/dev/null"]);
    expect_same(&expected, &manifest(&plain));

    let before = names(mount);
    let refused = |archive: &Path, to: &str, why: &str| {
        let restored = keelfs_at(&cluster, &["restore", text(archive), to, "--replace"]);
        assert!(!restored.succeeded() && restored.stderr.contains(why), "{why}: {}", restored.stderr);
    };
    refused(&increment, "/new", "--then");
    let intact = fs::read(&full).expect("an archive");
    for length in [0, 700, 4096, 300_000, intact.len() - 2048] {
        fs::write(&damaged, &intact[..length]).expect("an archive");
        refused(&damaged, "/copy", if length < 1024 { "cannot restore" } else { "truncated" });
    }
    for position in [3000, 300_000, intact.len() - 450] {
        let mut bytes = intact.clone();
        bytes[position] ^= 1;
        fs::write(&damaged, bytes).expect("an archive");
        refused(&damaged, "/new", "damaged");
    }
    assert_eq!(names(mount), before, "a hidden directory is left, or the target was created");
    expect_same(&expected, &manifest(&mount.join("copy")));
}

/// Only one node has the state that a backup reads.
#[test]
fn a_backup_fails_with_its_node_and_its_archive_is_no_backup() {
    let cluster = Cluster::start(1, [1]);
    let content = vec![7; 24 << 20];
    fs::write(cluster.at(1).join("large"), &content).expect("a file");
    let mut command = keelfs();
    command.args(["backup", "--node", &cluster.address(1)]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut backup = command.spawn().expect("a process");
    let (mut archive, mut output) = (vec![0; 4096], backup.stdout.take().expect("its output"));
    output.read_exact(&mut archive).expect("the beginning");
    cluster.kill(&[1]);
    cluster.restart(&[1]);
    output.read_to_end(&mut archive).expect("the rest");
    let ended = backup.wait_with_output().expect("its status");
    let message = String::from_utf8_lossy(&ended.stderr);
    assert_eq!(ended.status.code(), Some(5), "{message}");
    assert!(message.contains("incomplete") && message.contains("start again"), "{message}");
    let part = cluster.outside("part.tar");
    fs::write(&part, archive).expect("an archive");
    let refused = keelfs_at(&cluster, &["restore", text(&part), "/new"]);
    assert!(
        refused.stderr.contains("truncated") && refused.stderr.contains("/new was not changed"),
        "{}",
        refused.stderr
    );
}
