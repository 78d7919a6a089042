//! Names: creating, replacing and exchanging them, and their limits.

use crate::common::system::{code, rename};
use crate::fixture::Fixture;
use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt, symlink};
use std::path::Path;
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering};

/// Threads that compete for one name, half of them on each side.
const CONTENDERS: usize = 8;

/// Holds [A4].
pub fn only_one_exclusive_create_succeeds(fixture: &Fixture) {
    for round in 0..30 {
        one_winner(fixture, &format!("file{round}"), |path, _| {
            OpenOptions::new().write(true).create_new(true).open(path).map(drop)
        });
    }
}

/// Holds [A4].
pub fn only_one_of_other_creations_succeeds(fixture: &Fixture) {
    fs::write(fixture.here.join("original"), "").expect("a write");
    for contender in 0..CONTENDERS {
        fs::create_dir(fixture.here.join(format!("source{contender}"))).expect("a directory");
    }
    let original = |path: &Path| path.with_file_name("original");
    for round in 0..5 {
        one_winner(fixture, &format!("dir{round}"), |path, _| fs::create_dir(path));
        one_winner(fixture, &format!("symlink{round}"), |path, _| symlink("x", path));
        one_winner(fixture, &format!("link{round}"), |path, _| fs::hard_link(original(path), path));
        one_winner(fixture, &format!("moved{round}"), |path, contender| {
            let source = path.with_file_name(format!("source{contender}"));
            // The winner of the last round creates a new source.
            let _ = fs::create_dir(&source);
            rename(&source, path, libc::RENAME_NOREPLACE).map_err(std::io::Error::from_raw_os_error)
        });
    }
    assert_eq!(fs::metadata(fixture.there.join("original")).expect("a stat").nlink(), 6);
}

fn one_winner(fixture: &Fixture, name: &str, create: impl Fn(&Path, usize) -> std::io::Result<()> + Sync) {
    let start = Barrier::new(CONTENDERS);
    let winners: usize = std::thread::scope(|scope| {
        let contender = |number: usize| {
            let path = if number.is_multiple_of(2) { fixture.here.join(name) } else { fixture.there.join(name) };
            let (start, create) = (&start, &create);
            scope.spawn(move || {
                start.wait();
                match create(&path, number) {
                    Ok(()) => 1,
                    Err(error) if error.kind() == ErrorKind::AlreadyExists => 0,
                    Err(error) => panic!("{}: {error}", path.display()),
                }
            })
        };
        let contenders: Vec<_> = (0..CONTENDERS).map(contender).collect();
        contenders.into_iter().map(|thread| thread.join().expect("a contender")).sum()
    });
    assert_eq!(winners, 1, "winners of {name}");
}

/// Holds [V4].
pub fn a_directory_removed_on_one_side_is_missing_on_the_other(fixture: &Fixture) {
    for round in 0..20 {
        let (here, there) = fixture.both(&format!("directory{round}"));
        fs::create_dir_all(there.join("below")).expect("directories");
        assert!(here.join("below").is_dir(), "created on the other side, but missing");
        fs::remove_dir(there.join("below")).expect("rmdir");
        fs::remove_dir(&there).expect("rmdir");
        let missing = |outcome: std::io::Result<()>, what: &str| {
            let error = outcome.expect_err(what);
            assert_eq!(error.kind(), ErrorKind::NotFound, "{what}: {error}");
        };
        missing(fs::metadata(here.join("below")).map(drop), "a stat below");
        missing(fs::read_dir(&here).map(drop), "a listing");
        missing(File::create(here.join("file")).map(drop), "a file in it");
        missing(fs::remove_dir(&here), "rmdir again");
        missing(fs::metadata(&here).map(drop), "a stat");
    }
}

/// A reader sees only complete contents, never an older one than before, and the file always exists.
/// Holds [A3].
pub fn a_replaced_file_is_always_complete(fixture: &Fixture) {
    const LENGTH: usize = 200_000;
    const VERSIONS: u8 = 60;
    let (here, there) = fixture.both("current");
    let replace = |version: u8| {
        let next = fixture.here.join("next");
        fs::write(&next, vec![version; LENGTH + usize::from(version)]).expect("a write");
        fs::rename(&next, &here).expect("a rename");
    };
    replace(1);
    let over = AtomicBool::new(false);
    let reads = std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let (mut newest, mut reads) = (0, 0);
            while !over.load(Ordering::Relaxed) || newest < VERSIONS {
                let bytes = fs::read(&there).expect("the file is always there");
                let version = bytes.first().copied().unwrap_or_default();
                assert_eq!(bytes.len(), LENGTH + usize::from(version), "a length of another version");
                assert!(bytes.iter().all(|byte| *byte == version), "two versions in one file");
                assert!(version >= newest, "version {version} after {newest}");
                newest = version;
                reads += 1;
            }
            reads
        });
        (2..=VERSIONS).for_each(replace);
        over.store(true, Ordering::Relaxed);
        reader.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    });
    fixture.note(format!("{reads} reads during {VERSIONS} renames"));
}

/// Holds [A3].
pub fn names_always_exist_during_an_exchange(fixture: &Fixture) {
    let [(here_a, there_a), (here_b, there_b)] = ["a", "b"].map(|name| fixture.both(name));
    fs::write(&here_a, "file").expect("a write");
    fs::create_dir(&here_b).expect("a directory");
    let over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            while !over.load(Ordering::Relaxed) {
                fs::symlink_metadata(&there_a).expect("a is always there");
                fs::symlink_metadata(&there_b).expect("b is always there");
            }
        });
        for _ in 0..51 {
            rename(&here_a, &here_b, libc::RENAME_EXCHANGE).expect("an exchange");
        }
        over.store(true, Ordering::Relaxed);
        watcher.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
    assert!(there_a.is_dir() && there_b.is_file(), "an odd number of exchanges");
}

pub fn rename_flags_are_respected(fixture: &Fixture) {
    let at = |name: &str| fixture.here.join(name);
    fs::write(at("file"), "file").expect("a write");
    fs::create_dir_all(at("parent/directory")).expect("directories");
    assert_eq!(rename(&at("file"), &at("parent"), libc::RENAME_NOREPLACE), Err(libc::EEXIST));
    assert_eq!(rename(&at("file"), &at("missing"), libc::RENAME_EXCHANGE), Err(libc::ENOENT));
    let both = libc::RENAME_NOREPLACE | libc::RENAME_EXCHANGE;
    assert_eq!(rename(&at("file"), &at("parent"), both), Err(libc::EINVAL));
    assert_eq!(rename(&at("file"), &at("new"), 1 << 20), Err(libc::EINVAL), "an unknown flag");

    let parent_links = || fs::metadata(fixture.there.join("parent")).expect("a stat").nlink();
    let before = parent_links();
    rename(&at("file"), &at("parent/directory"), libc::RENAME_EXCHANGE).expect("an exchange");
    assert!(fixture.there.join("file").is_dir());
    assert_eq!(fs::read(fixture.there.join("parent/directory")).expect("a read"), b"file");
    // Some file systems do not count subdirectories and always return 1.
    assert_eq!(parent_links(), if before > 1 { before - 1 } else { before }, "the subdirectory still counts as a link");
    whiteout(fixture);
}

fn whiteout(fixture: &Fixture) {
    let [old, new] = ["old", "new"].map(|name| fixture.here.join(name));
    fs::write(&old, "").expect("a write");
    match rename(&old, &new, libc::RENAME_WHITEOUT) {
        Ok(()) => {
            let left = fs::symlink_metadata(fixture.there.join("old")).expect("a whiteout");
            assert!(left.file_type().is_char_device() && left.rdev() == 0, "a whiteout is the character device 0, 0");
            let (newer, only_if_free) = (fixture.here.join("newer"), libc::RENAME_WHITEOUT | libc::RENAME_NOREPLACE);
            assert_eq!(rename(&new, &old, only_if_free), Err(libc::EEXIST));
            rename(&new, &newer, only_if_free).expect("a rename with a whiteout to a free name");
            assert!(fs::symlink_metadata(&new).expect("a whiteout").file_type().is_char_device());
            assert!(fixture.there.join("newer").is_file());
        }
        Err(libc::EINVAL) => {
            assert!(fixture.there.join("old").exists() && !fixture.there.join("new").exists());
            fixture.note("RENAME_WHITEOUT: EINVAL (an overlay cannot use it as its upper layer)");
        }
        Err(other) => panic!("RENAME_WHITEOUT: {}", std::io::Error::from_raw_os_error(other)),
    }
}

pub fn hard_links_are_counted(fixture: &Fixture) {
    let (here, there) = fixture.both("file");
    fs::write(&here, "one").expect("a write");
    fs::create_dir(fixture.here.join("directory")).expect("a directory");
    let links = || fs::metadata(&there).expect("a stat").nlink();
    for number in 1..=5 {
        let name = if number % 2 == 0 { format!("directory/{number}") } else { number.to_string() };
        fs::hard_link(&here, fixture.here.join(&name)).expect("a link");
        assert_eq!(links(), number + 1);
        let other = fs::metadata(fixture.there.join(&name)).expect("a stat");
        assert_eq!(other.ino(), fs::metadata(&here).expect("a stat").ino());
    }
    fs::write(fixture.there.join("directory/4"), "through another name").expect("a write");
    assert_eq!(fs::read(&here).expect("a read"), b"through another name");
    // To another name of the same inode: nothing happens, and both names stay.
    fs::rename(fixture.here.join("1"), fixture.here.join("3")).expect("a rename");
    assert_eq!((links(), fixture.there.join("1").exists()), (6, true));
    for (left, name) in [(5, "1"), (4, "directory/2"), (3, "3"), (2, "directory/4"), (1, "5")] {
        fs::remove_file(fixture.here.join(name)).expect("an unlink");
        assert_eq!(links(), left);
    }
    let refused =
        fs::hard_link(fixture.here.join("directory"), fixture.here.join("second")).expect_err("a second parent");
    assert_eq!(code(&refused), libc::EPERM);
}

/// Holds [N6].
pub fn a_name_is_any_255_bytes(fixture: &Fixture) {
    let long = [b'n'; 255];
    let names: [&[u8]; 6] = [&long, b"\xff\xfe not utf-8", b"new\nline", b" ", b"...", "ü€😀".as_bytes()];
    for name in names {
        let (here, there) = (fixture.here.join(OsStr::from_bytes(name)), fixture.there.join(OsStr::from_bytes(name)));
        fs::write(&here, name).unwrap_or_else(|e| panic!("{name:?}: {e}"));
        assert_eq!(fs::read(&there).unwrap_or_else(|e| panic!("{name:?}: {e}")), name);
    }
    let mut found: Vec<Vec<u8>> = fs::read_dir(&fixture.there)
        .expect("a listing")
        .map(|entry| entry.expect("an entry").file_name().as_bytes().to_vec())
        .collect();
    found.sort();
    let mut expected = names.map(<[u8]>::to_vec);
    expected.sort();
    assert_eq!(found, expected);
    let longer = fixture.here.join(OsStr::from_bytes(&[b'n'; 256]));
    for outcome in [fs::write(&longer, ""), fs::create_dir(&longer), fs::metadata(&longer).map(drop)] {
        assert_eq!(code(&outcome.expect_err("256 bytes")), libc::ENAMETOOLONG);
    }
}

/// Holds [N6].
pub fn a_symlink_can_hold_any_path(fixture: &Fixture) {
    let (here, there) = fixture.both("link");
    let longest = "t".repeat(libc::PATH_MAX as usize - 1);
    symlink(&longest, &here).expect("a target of PATH_MAX - 1 bytes");
    assert_eq!(fs::read_link(&there).expect("the target").as_os_str(), longest.as_str());
    assert_eq!(fs::symlink_metadata(&there).expect("a stat").size(), longest.len() as u64);
    let longer = symlink("t".repeat(libc::PATH_MAX as usize), fixture.here.join("longer")).expect_err("PATH_MAX bytes");
    assert_eq!(code(&longer), libc::ENAMETOOLONG);
    let odd = OsStr::from_bytes(b"\xff/\xfe\n");
    symlink(odd, fixture.here.join("odd")).expect("a target that is not UTF-8");
    assert_eq!(fs::read_link(fixture.there.join("odd")).expect("the target").as_os_str(), odd);
}
