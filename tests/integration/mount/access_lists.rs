//! Access control lists, with `setfacl` and `getfacl`: set through one mount, enforced by the kernel on the other.
//! Cases that need several users run only as root.

use super::{Mounted, caches};
use crate::common::lacks;
use rustix::fs::XattrFlags;
use rustix::io::Errno;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, SystemTime};

const BOB: u32 = 65_001;
const EVE: u32 = 65_002;
const ACCESS: &str = "system.posix_acl_access";
const DEFAULT: &str = "system.posix_acl_default";

pub fn all(mounted: &Mounted) {
    if lacks("setfacl") {
        return;
    }
    a_list_is_the_same_on_every_mount_and_in_every_copy(mounted);
    chmod_changes_the_mask(mounted);
    an_inherited_default_list_replaces_the_umask(mounted);
    invalid_lists_are_refused(mounted);
    keelfs_write_keeps_the_list_of_a_replaced_file(mounted);
    if rustix::process::geteuid().is_root() {
        let parent = mounted.a.parent().expect("a directory");
        let solution = "set TMPDIR to a directory that all users can access";
        assert!(try_as(EVE, "test -e \"$1\"", parent), "other users cannot access {}: {solution}", parent.display());
        an_entry_for_a_user_grants_and_denies_access(mounted);
        a_new_list_clears_the_setgid_bit_if_the_caller_is_not_in_the_group(mounted);
        a_race_does_not_open_a_file_that_a_list_protects(mounted);
        a_former_owner_cannot_change_a_file(mounted);
        a_removed_list_grants_nothing_under_a_new_name(mounted);
    } else {
        crate::common::skip("only root can test access by other users");
    }
}

/// The kernel keeps the old list, and a mount without a lease hears of no change. Holds [V1].
#[test]
fn a_list_that_changes_while_a_mount_is_idle_holds_under_a_new_name() {
    if lacks("setfacl") {
        return;
    }
    crate::common::needs_mounts();
    crate::common::machine::in_own_process(|| {
        let mounted = Mounted::start();
        let ((old_here, old_there), (new_here, new_there)) = (mounted.both("old"), mounted.both("new"));
        fs::write(&old_here, "x").expect("a file");
        set(&old_here, &["-m", "u:65001:r--"]);
        assert!(entries(&old_there).contains("user:65001:r--"));
        // An idle mount hands its lease back after ten seconds.
        std::thread::sleep(Duration::from_secs(12));
        set(&old_here, &["-m", "u:65001:---"]);
        fs::rename(&old_here, &new_here).expect("a rename");
        caches::cached_attributes_need_no_requests(&mounted.mounts[1]);
        assert!(entries(&new_there).contains("user:65001:---"));
        mounted.stop();
    });
}

fn a_list_is_the_same_on_every_mount_and_in_every_copy(mounted: &Mounted) {
    let (here, there) = mounted.both("report");
    fs::write(&here, "x").expect("a file");
    fs::set_permissions(&here, PermissionsExt::from_mode(0o640)).expect("a mode");
    assert_eq!(entries(&there), "user::rw- group::r-- other::---");
    set(&here, &["-m", "u:65001:rw-,g:65009:r--"]);
    let list = "user::rw- user:65001:rw- group::r-- group:65009:r-- mask::rw- other::---";
    assert_eq!(entries(&there), list);
    assert_eq!(mode(&there), 0o660, "the mode shows the mask");
    assert_eq!(names(&there), [ACCESS]);

    let (copied, packed) = (mounted.b.join("copied"), mounted.a.join("packed"));
    fs::create_dir(&packed).expect("a directory");
    run(Command::new("cp").arg("-a").args([&there, &copied]));
    let script = include_str!("access_lists/copy-with-tar.sh");
    run(Command::new("bash").args(["-c", script, "bash"]).arg(&mounted.b).arg(&packed));
    assert_eq!(entries(&copied), list);
    assert_eq!(entries(&packed.join("report")), list);

    let descriptor = File::open(&there).expect("a descriptor");
    let length_of_list = || {
        // For a descriptor, the kernel caches the list until the next `fstat`.
        descriptor.metadata().expect("attributes");
        rustix::fs::fgetxattr(&descriptor, ACCESS, &mut [0; 4096][..])
    };
    assert_eq!(length_of_list(), Ok(4 + 6 * 8));
    set(&here, &["-x", "g:65009"]);
    assert_eq!(length_of_list(), Ok(4 + 5 * 8));

    set(&there, &["-b"]);
    assert_eq!(entries(&here), "user::rw- group::r-- other::---");
    assert_eq!((mode(&here), names(&here)), (0o640, vec![]));
}

fn chmod_changes_the_mask(mounted: &Mounted) {
    let (here, there) = mounted.both("report");
    set(&here, &["-m", "u:65001:rwx"]);
    fs::set_permissions(&there, PermissionsExt::from_mode(0o704)).expect("a mode");
    assert_eq!(entries(&here), "user::rwx user:65001:rwx group::r-- mask::--- other::r--");
    set(&there, &["-m", "m::rx"]);
    assert_eq!(mode(&here), 0o754);
}

/// Holds [N2].
fn an_inherited_default_list_replaces_the_umask(mounted: &Mounted) {
    let (here, there) = mounted.both("team");
    fs::create_dir(&here).expect("a directory");
    let script = include_str!("access_lists/create.sh");
    let make = |at: &Path| run(Command::new("sh").args(["-c", script, "sh"]).arg(at));
    make(&here);
    assert_eq!(["f", "d", "p", "d/f"].map(|name| mode(&there.join(name))), [0o600, 0o700, 0o600, 0o600]);

    for name in ["d/f", "d", "f", "p", "l"] {
        run(Command::new("rm").arg("-r").arg(here.join(name)));
    }
    let default = "default:user::rwx default:user:65001:r-x default:group::r-x default:mask::rwx default:other::--x";
    set(&here, &["-m", "d:u::rwx,d:u:65001:rx,d:g::rx,d:m::rwx,d:o::x"]);
    make(&there);
    let file = "user::rw- user:65001:r-x group::r-x mask::rw- other::---";
    for name in ["f", "p", "d/f"] {
        assert_eq!((entries(&here.join(name)).as_str(), mode(&here.join(name))), (file, 0o660), "{name}");
    }
    let directory = "user::rwx user:65001:r-x group::r-x mask::rwx other::--x";
    assert_eq!(entries(&here.join("d")), format!("{directory} {default}"));
    assert_eq!(names(&here.join("l")), Vec::<String>::new());
    assert_eq!(fs::symlink_metadata(here.join("l")).expect("a link").mode() & 0o777, 0o777);
    set(&here, &["-k"]);
    set(&here, &["-k"]);
    assert_eq!(names(&there), Vec::<String>::new());
}

fn invalid_lists_are_refused(mounted: &Mounted) {
    let (here, there) = mounted.both("report");
    let list = |permissions: u8| {
        let entry = |tag, permissions| [tag, 0, permissions, 0, 255, 255, 255, 255];
        [&[2, 0, 0, 0][..], &entry(1, 6), &entry(4, 0), &entry(32, permissions)].concat()
    };
    let set = |name: &str, value: &[u8]| rustix::fs::setxattr(&here, name, value, XattrFlags::empty());
    assert_eq!(set(DEFAULT, &list(0)), Err(Errno::ACCESS), "a default list of a file");
    assert_eq!(set(ACCESS, &list(8)), Err(Errno::INVAL));
    assert_eq!(set(ACCESS, &list(0)[..20]), Err(Errno::INVAL), "half a list");
    let link = mounted.a.join("link");
    symlink("report", &link).expect("a link");
    let linked = rustix::fs::lsetxattr(&link, ACCESS, &list(0), XattrFlags::empty());
    assert_eq!(linked, Err(Errno::OPNOTSUPP));
    assert_eq!(set(ACCESS, &list(4)), Ok(()));
    assert_eq!((mode(&there), names(&there)), (0o604, vec![]), "a list that a mode can express is stored as the mode");
    for _ in 0..2 {
        assert_eq!(rustix::fs::removexattr(&there, ACCESS), Ok(()), "removing a missing list succeeds");
    }
}

/// `keelfs write` writes a large file under a temporary name and renames it. Access to the new file must be the same.
fn keelfs_write_keeps_the_list_of_a_replaced_file(mounted: &Mounted) {
    let (here, there) = mounted.both("letters");
    fs::create_dir(&here).expect("a directory");
    set(&here, &["-m", "d:u:65002:rwx"]);
    let large = mounted.a.join("large");
    fs::write(&large, vec![b'x'; 3 << 20]).expect("a large file");
    let replace = |name: &str| {
        let path = format!("/letters/{name}");
        let node = mounted.address.to_string();
        run(Command::new(env!("CARGO_BIN_EXE_keelfs")).args(["write", &path, "--node", &node]).arg(&large));
        (mode(&there.join(name)), entries(&there.join(name)))
    };
    for (name, list) in [("listed", "u::rw,u:65001:r,g::-,m::rw,o::-"), ("plain", "u::rw,g::r,o::-")] {
        fs::write(here.join(name), "small").expect("a file");
        set(&here.join(name), &["-b", "--set", list]);
        let before = (mode(&here.join(name)), entries(&here.join(name)));
        assert_eq!(replace(name), before, "{name}");
        assert_eq!(fs::metadata(there.join(name)).expect("a file").len(), 3 << 20);
    }
    let inherited = "user::rw- user:65002:rwx group::r-x mask::r-- other::r--";
    assert_eq!(replace("new"), (0o644, inherited.to_owned()));
}

/// For a change through a descriptor, the kernel checks the owner that it saw last.
fn a_former_owner_cannot_change_a_file(mounted: &Mounted) {
    let listed = mounted.a.join("listed");
    fs::write(&listed, "x").expect("a file");
    set(&listed, &["-m", "u:65002:rw"]);
    let mut list = vec![0; 4096];
    let length = rustix::fs::getxattr(&listed, ACCESS, &mut list[..]).expect("a list");
    list.truncate(length);
    type Change = fn(&File, &[u8]) -> std::io::Result<()>;
    let changes: [Change; 3] = [
        |file, _| file.set_permissions(PermissionsExt::from_mode(0o4777)),
        |file, _| file.set_modified(SystemTime::UNIX_EPOCH),
        |file, list| Ok(rustix::fs::fsetxattr(file, ACCESS, list, XattrFlags::empty())?),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let (here, there) = mounted.both("given");
        fs::write(&here, "mine").expect("a file");
        fs::set_permissions(&here, PermissionsExt::from_mode(0o600)).expect("a mode");
        chown(&here, Some(BOB), Some(BOB)).expect("an owner");
        let file = as_bob(|| File::options().write(true).open(&here)).expect("a file of the caller");
        as_bob(|| change(&file, &list)).expect("a change by the owner");
        fs::set_permissions(&there, PermissionsExt::from_mode(0o600)).expect("a mode");
        chown(&there, Some(0), Some(0)).expect("another owner");
        let before = fs::metadata(&there).expect("attributes");
        let refused = as_bob(|| change(&file, &list)).map_err(|error| error.raw_os_error());
        assert_eq!(refused, Err(Some(libc::EPERM)), "change {number}");
        let after = fs::metadata(&there).expect("attributes");
        assert_eq!((after.mode(), after.ctime_nsec()), (before.mode(), before.ctime_nsec()), "change {number}");
        fs::remove_file(&here).expect("removed");
    }
}

/// Run a function as another user, in its own thread: the kernel keeps the user ids of each thread separately.
fn as_bob<T: Send>(run: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let bob = scope.spawn(|| {
            // SAFETY: the arguments are numbers. Unlike the function of the C library, the system call affects only
            // this thread.
            let is_bob = unsafe {
                libc::syscall(libc::SYS_setresgid, BOB, BOB, BOB) == 0
                    && libc::syscall(libc::SYS_setresuid, BOB, BOB, BOB) == 0
            };
            assert!(is_bob, "cannot become another user");
            run()
        });
        bob.join().expect("the result")
    })
}

/// Holds [N2].
fn an_entry_for_a_user_grants_and_denies_access(mounted: &Mounted) {
    let (here, there) = mounted.both("secret");
    fs::write(&here, "s").expect("a file");
    fs::set_permissions(&here, PermissionsExt::from_mode(0o600)).expect("a mode");
    let may = |user: u32, command: &str| {
        let tried = [&here, &there].map(|path| try_as(user, command, path));
        assert_eq!(tried[0], tried[1], "the mounts differ for user {user} and {command}");
        tried[0]
    };
    let (read, write) = ("cat \"$1\"", "echo t >> \"$1\"");
    assert!(!may(BOB, read) && !may(EVE, read));
    set(&here, &["-m", "u:65001:r"]);
    assert!(may(BOB, read) && !may(BOB, write) && !may(EVE, read));
    set(&there, &["-m", "u:65001:rw"]);
    assert!(may(BOB, read) && may(BOB, write));
    // If all bits of the group are clear, Linux ignores the list, and named users count as others. So the group has one
    // bit here.
    fs::set_permissions(&here, PermissionsExt::from_mode(0o614)).expect("a mode");
    assert!(!may(BOB, read), "the mask limits a named user");
    assert!(may(EVE, read));
    set(&there, &["-m", "u:65001:---,o::rw", "-n"]);
    assert!(!may(BOB, read), "a named user does not count as other");
    assert!(may(EVE, write));
    set(&here, &["-x", "u:65001"]);
    assert!(may(BOB, read) && may(BOB, write));
    set(&here, &["-m", "g:65001:rw", "-m", "o::---"]);
    assert!(may(BOB, write) && !may(EVE, read), "a named group");

    let (hall, same_hall) = mounted.both("hall");
    fs::create_dir(&hall).expect("a directory");
    fs::write(hall.join("f"), "").expect("a file");
    fs::set_permissions(&hall, PermissionsExt::from_mode(0o700)).expect("a mode");
    set(&same_hall, &["-m", "u:65001:x"]);
    assert!(try_as(BOB, read, &hall.join("f")) && !try_as(BOB, "ls \"$1\"", &hall));
    assert!(!try_as(EVE, read, &same_hall.join("f")));
}

/// Holds [V1].
fn a_removed_list_grants_nothing_under_a_new_name(mounted: &Mounted) {
    let (old_here, old_there) = mounted.both("draft");
    let (new_here, new_there) = mounted.both("final");
    fs::write(&old_here, "x").expect("a file");
    set(&old_here, &["--set", "u::rw,u:65001:rw,g::rw,o::-"]);
    assert!(try_as(BOB, "cat \"$1\"", &old_there));
    set(&old_here, &["-b"]);
    fs::rename(old_here, new_here).expect("a rename");
    assert!(!try_as(BOB, "cat \"$1\"", &new_there));
}

fn a_new_list_clears_the_setgid_bit_if_the_caller_is_not_in_the_group(mounted: &Mounted) {
    let (here, there) = mounted.both("shared");
    fs::write(&here, "").expect("a file");
    std::os::unix::fs::chown(&here, Some(BOB), Some(100)).expect("an owner");
    let set_as = |arguments: &[&str]| {
        fs::set_permissions(&there, PermissionsExt::from_mode(0o2755)).expect("a mode");
        run(Command::new("setpriv").args(arguments).args(["setfacl", "-m", "u:65002:rwx"]).arg(&here));
        mode(&there)
    };
    assert_eq!(set_as(&["--reuid=65001", "--regid=100", "--clear-groups"]), 0o2775);
    assert_eq!(set_as(&["--reuid=65001", "--regid=65001", "--groups=7,100"]), 0o2775);
    assert_eq!(set_as(&["--reuid=65001", "--regid=65001", "--groups=7"]), 0o775);
    assert_eq!(set_as(&["--reuid=0", "--regid=0", "--clear-groups"]), 0o2775, "root has the capability");
    assert_eq!(set_as(&["--bounding-set=-fsetid", "--clear-groups"]), 0o775, "root without the capability");
}

/// If a file appears between the lookup and the create of an `open` with `O_CREAT`, the kernel does not check
/// permissions on it.
fn a_race_does_not_open_a_file_that_a_list_protects(mounted: &Mounted) {
    let (here, there) = mounted.both("square");
    fs::create_dir(&here).expect("a directory");
    fs::set_permissions(&here, PermissionsExt::from_mode(0o777)).expect("a mode");
    let (hidden, shown) = (here.join("hidden"), here.join("shown"));
    fs::write(&hidden, "secret").expect("a file");
    set(&hidden, &["-m", "u::rw,u:65001:---,g::rw,m::rw,o::rw"]);
    std::thread::scope(|scope| {
        let mover = scope.spawn(|| {
            for _ in 0..200 {
                fs::rename(&hidden, &shown).expect("a rename");
                fs::rename(&shown, &hidden).expect("a rename back");
            }
        });
        scope.spawn(move || {
            // SAFETY: these system calls affect only this thread.
            unsafe { libc::syscall(libc::SYS_setfsgid, BOB) };
            unsafe { libc::syscall(libc::SYS_setfsuid, BOB) };
            let mut tries = 0;
            while !mover.is_finished() {
                let opened =
                    File::options().read(true).write(true).create(true).truncate(false).open(there.join("shown"));
                let text = opened.ok().and_then(|file| std::io::read_to_string(file).ok());
                assert_ne!(text.as_deref(), Some("secret"), "after {tries} tries");
                tries += 1;
            }
        });
    });
}

/// Whether a shell command succeeds for this user. Its `$1` is the path.
fn try_as(user: u32, command: &str, path: &Path) -> bool {
    let mut shell = Command::new("sh");
    shell.args(["-c", command, "sh"]).arg(path).uid(user).gid(user);
    shell.output().expect("a shell").status.success()
}

fn set(path: &Path, arguments: &[&str]) {
    run(Command::new("setfacl").args(arguments).arg(path));
}

/// The output of `getfacl`, on one line.
fn entries(path: &Path) -> String {
    let output = run(Command::new("getfacl").args(["-n", "-c", "-E", "-p"]).arg(path)).stdout;
    String::from_utf8(output).expect("text").split_whitespace().collect::<Vec<_>>().join(" ")
}

fn run(command: &mut Command) -> Output {
    let output = command.output().unwrap_or_else(|e| panic!("cannot run {command:?}: {e}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    output
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("a mode").mode() & 0o7777
}

fn names(path: &Path) -> Vec<String> {
    let mut names = vec![0; 4096];
    let length = rustix::fs::llistxattr(path, &mut names[..]).expect("names of attributes");
    let names = String::from_utf8(names[..length].to_vec()).expect("text");
    names.split_terminator('\0').map(str::to_owned).collect()
}
