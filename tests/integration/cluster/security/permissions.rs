//! Permissions are those of a local disk: user namespaces, attributes of other programs, and locks that only one mount
//! may have.

use crate::cluster::files::locks::agent::Agent;
use crate::common::process::{Finished, run, wait};
use crate::common::{Cluster, PATIENCE, lacks, wait_for, xattr};
use rustix::fs::{FlockOperation, XattrFlags, flock, getxattr, removexattr, setxattr};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The user `nobody`.
const NOBODY: u32 = 65_534;

#[test]
fn rights_are_those_of_a_local_disk() {
    if lacks("namespaces setfacl sqlite3 python3 getcap") {
        return;
    }
    let cluster = Cluster::start(3, 1..=2);
    for node in 1..=2 {
        fs::set_permissions(cluster.at(node), Permissions::from_mode(0o777)).expect("a chmod");
    }
    root_of_a_container_controls_its_users(&cluster);
    an_overlay_shows_a_layer_that_another_mount_has_closed(&cluster);
    an_overlay_keeps_privileges_until_a_user_writes(&cluster);
    attributes_of_other_programs_are_kept(&cluster);
    commands_accept_any_file_name(&cluster);
    locks_on_a_directory_are_local_to_its_mount(&cluster);
    an_index_in_shared_memory_is_locked_by_one_mount(&cluster);
    a_database_in_wal_mode_is_used_on_one_mount(&cluster);
    cluster.expect_agreement();
}

/// overlayfs checks the permissions of a layer as the user who mounted it, but repeats lookups there as the caller.
fn an_overlay_shows_a_layer_that_another_mount_has_closed(cluster: &Cluster) {
    let script = include_str!("permissions/overlay.sh");
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", script]).env("HERE", cluster.at(1)).env("THERE", cluster.at(2));
    let read = run(&mut command, None, PATIENCE).expect_success();
    assert!(read.stdout.ends_with(&"content\n".repeat(3)), "{}", read.stdout);
}

/// Holds [N4].
fn an_overlay_keeps_privileges_until_a_user_writes(cluster: &Cluster) {
    for (name, options) in [("synced", "allow_suid"), ("behind", "allow_suid,write-behind")] {
        let mount = cluster.mount(name, 1, options);
        let directory = mount.join(name);
        fs::create_dir(&directory).expect("a directory");
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", include_str!("permissions/copy-up.sh")]);
        run(command.current_dir(directory), None, PATIENCE).expect_success();
    }
}

/// A user namespace in which the users and groups from [`Container::FIRST`] on are 0 and up.
struct Container(Child);

impl Container {
    const FIRST: u32 = 100_000;

    fn start() -> Container {
        let container = Container(Command::new("unshare").args(["-U", "sleep", "600"]).spawn().expect("a process"));
        let pid = container.0.id();
        let namespace = |who: &str| fs::read_link(format!("/proc/{who}/ns/user")).ok();
        wait_for("a user namespace", || (namespace(&pid.to_string())? != namespace("self")?).then_some(()));
        for map in ["uid_map", "gid_map"] {
            fs::write(format!("/proc/{pid}/{map}"), format!("0 {} 65536", Container::FIRST)).expect("a map");
        }
        container
    }

    /// Run a script as root of the container.
    fn run(&self, directory: &Path, script: &str) -> Finished {
        let mut command = Command::new("nsenter");
        command.args(["-U", "-S", "0", "-G", "0", "-t", &self.0.id().to_string(), "sh", "-eux", "-c", script]);
        run(command.current_dir(directory), None, PATIENCE)
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn root_of_a_container_controls_its_users(cluster: &Cluster) {
    let directory = cluster.at(1).join("container");
    fs::create_dir(&directory).expect("a directory");
    let make = |name: &str, inside: u32| {
        let owner = Some(Container::FIRST + inside);
        fs::write(directory.join(name), name).expect("a write");
        chown(directory.join(name), owner, owner).expect("a chown");
    };
    fs::create_dir(directory.join("tmp")).expect("a directory");
    for (name, inside) in [("file", 5), ("tmp/left", 7)] {
        make(name, inside);
    }
    chown(directory.join("tmp"), Some(Container::FIRST + 5), None).expect("a chown");
    fs::set_permissions(directory.join("tmp"), Permissions::from_mode(0o1777)).expect("a chmod");
    make("mixed", 5);
    chown(directory.join("mixed"), None, Some(5)).expect("a chown");
    fs::write(directory.join("ours"), "").expect("a write");
    chown(directory.join("ours"), Some(5), Some(5)).expect("a chown");

    let container = Container::start();
    let script = include_str!("permissions/container.sh");
    container.run(&directory, script).expect_success();
    println!("root of a user namespace can change the files of its users, and no others");
}

/// Holds [N3].
fn attributes_of_other_programs_are_kept(cluster: &Cluster) {
    let [here, there] = [1, 2].map(|node| cluster.at(node).join("attributes"));
    fs::write(&here, "").expect("a write");
    fs::set_permissions(&here, Permissions::from_mode(0o666)).expect("a chmod");
    let names = ["security.NTACL", "security.ima", "security.selinux", "trusted.SGI_ACL_FILE", "user.DOSATTRIB"];
    for name in names {
        // A kernel with IMA checks the first bytes of `security.ima`. These mean: a digest, of SHA-256.
        let written = [&[4, 4], name.as_bytes()].concat();
        setxattr(&here, name, &written, XattrFlags::CREATE).unwrap_or_else(|error| panic!("{name}: {error}"));
        let mut value = [0; 64];
        let length = getxattr(&there, name, &mut value[..]).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(value[..length], written);
    }
    assert_eq!(xattr::list(&there), names);
    let by_nobody = |arguments: &[&str]| {
        let mut command = Command::new("setfattr");
        run(command.args(arguments).arg(&there).uid(NOBODY).gid(NOBODY), None, PATIENCE)
    };
    by_nobody(&["-n", "user.DOSATTRIB", "-v", "x"]).expect_success();
    for arguments in [&["-n", "security.NTACL", "-v", "x"][..], &["-x", "security.NTACL"]] {
        let refused = by_nobody(arguments);
        assert!(refused.stderr.contains("not permitted"), "{arguments:?}: {:?}", refused.stderr);
    }
    let listed = |program: &[&str]| {
        let mut command = Command::new("setpriv");
        let all = ["getfattr", "--absolute-names", "-m", "-"];
        run(command.args(program).args(all).arg(&there), None, PATIENCE).expect_success().stdout
    };
    assert!(listed(&["--nnp"]).contains("trusted.SGI_ACL_FILE"));
    let in_a_container = listed(&["--bounding-set=-sys_admin"]);
    assert!(in_a_container.contains("security.ima") && !in_a_container.contains("trusted."), "{in_a_container}");
    removexattr(&there, "security.NTACL").expect("a removal");
    assert_eq!(xattr::list(&here), &names[1..]);
    assert_eq!(setxattr(&here, "system.other", b"x", XattrFlags::empty()), Err(Errno::OPNOTSUPP));
    println!("attributes of other programs are kept, and only root can change security.*");
}

fn commands_accept_any_file_name(cluster: &Cluster) {
    let name = OsStr::from_bytes(b"not UTF-8 \xff\n");
    fs::write(cluster.at(1).join(name), "content").expect("a write");
    let subcommand = |subcommand: &str, more: &[&str], path: &OsStr| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_keelfs"));
        run(command.arg(subcommand).args(more).args(["--node", &cluster.address(1)]).arg(path), None, PATIENCE)
    };
    let path = Path::new("/").join(name);
    assert_eq!(subcommand("read", &[], path.as_os_str()).expect_success().stdout, "content");
    let printed = subcommand("stat", &["--json"], path.as_os_str()).expect_success().stdout;
    let printed: serde_json::Value = serde_json::from_str(&printed).expect("JSON");
    assert_eq!(
        (&printed["path_hex"], &printed["size"]),
        (&"2f6e6f74205554462d3820ff0a".into(), &7.into()),
        "{printed}"
    );
    assert!(subcommand("stat", &[], path.as_os_str()).expect_success().stdout.contains("/not UTF-8 \\xff\n"));
    subcommand("rm", &[], path.as_os_str()).expect_success();
    assert!(!cluster.at(2).join(name).exists());
    let advice = subcommand("read", &[], OsStr::new("./a")).stderr;
    assert!(advice.contains("no mount of keelfs"), "{advice}");
    println!("commands accept names that are not UTF-8");
}

/// The kernel does not send such locks to FUSE file systems.
/// Holds [L1].
fn locks_on_a_directory_are_local_to_its_mount(cluster: &Cluster) {
    const EXCLUSIVE: FlockOperation = FlockOperation::NonBlockingLockExclusive;
    fs::create_dir(cluster.at(1).join("locked")).expect("a directory");
    let [one, same, other] = [1, 1, 2].map(|node| File::open(cluster.at(node).join("locked")).expect("an open"));
    assert_eq!(flock(&one, EXCLUSIVE), Ok(()));
    assert_eq!(flock(&same, EXCLUSIVE), Err(Errno::AGAIN), "on the same mount");
    assert_eq!(flock(&other, EXCLUSIVE), Ok(()), "on another mount");
    println!("a directory can be locked once on each mount");
}

/// Holds [L10].
fn an_index_in_shared_memory_is_locked_by_one_mount(cluster: &Cluster) {
    const TAKE: &str = "posix 1 shared 128 1 try";
    let [here, there] = [1, 2].map(|node| cluster.at(node).join("index-shm"));
    fs::write(&here, "").expect("a write");
    let [mut one, mut same, mut other] = [&here, &here, &there].map(|path| Agent::at(path));
    one.expect(TAKE);
    same.expect(TAKE);
    assert_eq!(other.ask(TAKE), Err(Errno::AGAIN), "a shared lock on another mount succeeded");
    assert_eq!(other.expect("getlk posix 1 shared 128 1"), "exclusive 0 0 0");
    assert_eq!(same.expect("getlk posix 1 exclusive 0 0"), format!("shared 128 1 {}", one.pid()));
    one.expect("close 1");
    assert_eq!(other.ask(TAKE), Err(Errno::AGAIN), "the lock ended with the first of two holders");
    same.exit();
    other.expect(TAKE);
    one.expect(&format!("open 1 {}", here.display()));
    assert_eq!(one.ask(TAKE), Err(Errno::AGAIN), "the lock of the other mount was ignored");
    one.send("posix 1 exclusive 0 0 wait");
    other.expect("posix 1 unlock 0 0 try");
    assert_eq!(one.answer(), Ok(String::new()), "the waiter did not get the lock");
    println!("an index in shared memory was locked by one mount at a time");
}

/// Holds [L10].
fn a_database_in_wal_mode_is_used_on_one_mount(cluster: &Cluster) {
    let sqlite = |node: u64, order: &str| {
        run(Command::new("sqlite3").arg("-bail").arg(cluster.at(node).join("wal")).arg(order), None, PATIENCE)
    };
    sqlite(1, "pragma journal_mode=wal; create table t (n)").expect_success();
    let mut command = Command::new("sqlite3");
    command.arg(cluster.at(1).join("wal")).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut open = command.spawn().expect("sqlite3");
    let mut orders = open.stdin.take().expect("its input");
    writeln!(orders, "insert into t values (1); select 'done';").expect("an order");
    let mut line = String::new();
    BufReader::new(open.stdout.take().expect("its output")).read_line(&mut line).expect("a line");
    assert_eq!(line, "done\n");

    sqlite(1, "insert into t values (2)").expect_success();
    let refused = sqlite(2, "insert into t values (3)");
    assert!(refused.stderr.contains("lock"), "{:?} {:?}", refused.status, refused.stderr);
    drop(orders);
    assert!(wait(&mut open, PATIENCE).is_some_and(|status| status.success()));
    sqlite(2, "insert into t values (4)").expect_success();
    assert_eq!(sqlite(1, "select group_concat(n) from t").expect_success().stdout, "1,2,4\n");
    println!("a second mount could not open a database in WAL mode, and nothing was lost");
}
