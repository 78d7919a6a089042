//! `keelfs mount` as scripts and mount(8) run it: processes of the finished binary, and a cluster that may start after
//! them.

use super::strangers::as_other_user;
use super::{free_address, start_node};
use crate::common::kernel::SHARED_MAPPINGS;
use crate::common::{machine, mount_process, wait_for};
use keelfs_fuse::table::mounted_at;
use keelfs_node::Node;
use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
use rustix::process::{Signal, kill_process};
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use tokio::runtime::Runtime;
use uuid::Uuid;

/// An invalid host name, so that no name server is asked: a label has at most 63 letters.
const UNKNOWN: &str = "nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn";

/// A cluster of one node, which is started explicitly, and a directory for mount points.
pub struct Cluster {
    pub directory: tempfile::TempDir,
    runtime: Runtime,
    id: Uuid,
    pub address: SocketAddr,
    node: Option<Node>,
    children: Vec<Child>,
}

impl Cluster {
    pub fn new() -> Cluster {
        machine::reserve(1);
        crate::common::needs_mounts();
        let directory = tempfile::tempdir().expect("a temporary directory");
        fs::set_permissions(directory.path(), PermissionsExt::from_mode(0o755)).expect("a mode");
        let runtime = Runtime::new().expect("a runtime");
        let (id, address) = (Uuid::new_v4(), free_address());
        Cluster { directory, runtime, id, address, node: None, children: Vec::new() }
    }

    pub fn start(&mut self) {
        let data = self.directory.path().join("node");
        self.node = Some(start_node(&self.runtime, &data, self.id, self.address));
    }

    /// A new directory to mount at.
    fn point(&self, name: &str) -> PathBuf {
        let path = self.directory.path().join(name);
        fs::create_dir(&path).expect("a directory to mount at");
        path.canonicalize().expect("its path")
    }

    /// The exit code and the messages, including those of a mount that continues in the background: the file poses as
    /// the machine's journal.
    fn run(&self, command: &mut Command) -> (Option<i32>, String) {
        let path = self.directory.path().join("messages");
        let file = fs::File::create(&path).expect("a file");
        let metadata = file.metadata().expect("its inode number");
        command.env("JOURNAL_STREAM", format!("{}:{}", metadata.dev(), metadata.ino()));
        let output = command.stdin(Stdio::null()).stderr(file).output().expect("a program");
        (output.status.code(), fs::read_to_string(path).expect("the messages"))
    }

    /// Start a process that is killed at the end of the test, if it still runs.
    fn spawn(&mut self, command: &mut Command) -> &mut Child {
        self.children.push(command.stdin(Stdio::null()).spawn().expect("a process"));
        self.children.last_mut().expect("a process")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let mut left = Vec::new();
        for path in fs::read_dir(self.directory.path()).expect("the directory").flatten().map(|entry| entry.path()) {
            while mounted_at(&path).is_some() {
                left.push(path.clone());
                let _ = Command::new("fusermount3").arg("-uz").arg(&path).status();
            }
        }
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
        if let Some(mut node) = self.node.take() {
            self.runtime.block_on(node.stop());
        }
        assert!(left.is_empty() || std::thread::panicking(), "these mounts still exist: {left:?}");
    }
}

fn keelfs(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_keelfs"));
    command.args(arguments);
    command
}

fn text(path: &Path) -> &str {
    path.to_str().expect("text")
}

fn succeeds(command: &mut Command) -> Output {
    let output = command.stdin(Stdio::null()).output().expect("a program");
    assert!(output.status.success(), "{command:?}: {}\n{}", output.status, String::from_utf8_lossy(&output.stderr));
    output
}

/// `serve --mount` relies on this at its first start: the mount exists before any node runs, and no program gets an
/// error.
#[test]
fn programs_wait_in_a_mount_until_the_cluster_responds() {
    if !rustix::process::geteuid().is_root() {
        return crate::common::skip("only root can write to the top directory after keelfs init");
    }
    let mut cluster = Cluster::new();
    let (point, id) = (cluster.point("m"), cluster.id.to_string());
    let nodes = format!("{UNKNOWN},{}", cluster.address);
    let arguments = ["mount", "--own-session", &nodes, text(&point), "--cluster", &id, "--at-once"];
    cluster.spawn(&mut keelfs(&arguments));
    wait_for("the mount", || mounted_at(&point));
    let file = point.join("file");
    let writer = cluster.spawn(Command::new("sh").args(["-c", "echo first > \"$0\""]).arg(&file)).id();
    // Programs that wait can be killed.
    let waited = Command::new("timeout").args(["3", "stat"]).arg(&point).output().expect("timeout");
    assert_eq!(waited.status.code(), Some(124), "{}", String::from_utf8_lossy(&waited.stderr));
    cluster.start();
    let writer = cluster.children.iter_mut().find(|child| child.id() == writer).expect("the writer");
    let written = wait_for("the writer", || writer.try_wait().expect("its status"));
    assert!(written.success(), "{written}");
    assert_eq!(fs::read_to_string(&file).expect("the file"), "first\n");
    succeeds(&mut keelfs(&["umount", text(&point)]));
}

#[test]
fn df_ends_on_a_node_that_boots_alone() {
    let mut cluster = Cluster::new();
    let (point, id, node) = (cluster.point("m"), cluster.id.to_string(), cluster.address.to_string());
    cluster.spawn(&mut keelfs(&["mount", &node, text(&point), "--cluster", &id, "--at-once", "-o", "soft,timeout=1s"]));
    wait_for("the mount", || mounted_at(&point));
    let df = cluster.spawn(Command::new("df").arg(&point).stderr(Stdio::null()));
    assert!(!wait_for("df", || df.try_wait().expect("its status")).success());
    cluster.start();
    wait_for("a write", || fs::write(point.join("file"), "").ok());
    succeeds(&mut keelfs(&["umount", text(&point)]));
}

fn can_make_directories_immutable() -> bool {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let open = fs::File::open(directory.path()).expect("the directory");
    let Ok(flags) = ioctl_getflags(&open) else { return false };
    ioctl_setflags(&open, flags | IFlags::IMMUTABLE).and_then(|()| ioctl_setflags(&open, flags)).is_ok()
}

#[test]
fn a_client_that_waits_for_its_cluster_takes_no_local_files() {
    if !rustix::process::geteuid().is_root() {
        return crate::common::skip("only root can mount on a locked directory");
    }
    if !can_make_directories_immutable() {
        return crate::common::skip("this container or file system allows no immutable directory");
    }
    let mut cluster = Cluster::new();
    let (point, source) = (cluster.point("m"), format!("{}:/", cluster.address));
    assert_eq!(helper(&cluster, &[&source, text(&point), "-o", "_netdev,bg,retry=2"]).0, Some(0));
    fs::write(point.join("upload"), "").expect_err("a write to the local disk");
    cluster.start();
    wait_for("the mount", || mounted_at(&point));
    fs::write(point.join("upload"), "").expect("a file in the tree");
    succeeds(&mut keelfs(&["umount", text(&point)]));
    fs::write(point.join("local"), "").expect("an unlocked directory");
}

#[test]
fn a_mount_lowers_its_oom_score_as_far_as_it_may() {
    let adjusted = |adjustment: &str, program: &str| {
        let mut choom = Command::new("choom");
        choom.args(["-n", adjustment, "--", program]);
        choom
    };
    let is_allowed = |adjustment: &&str| adjusted(adjustment, "true").output().expect("choom").status.success();
    let lowest = ["-900", "0"].into_iter().find(is_allowed).unwrap_or("1000");
    let mut cluster = Cluster::new();
    cluster.start();
    let (point, node) = (cluster.point("m"), cluster.address.to_string());
    let pid = cluster.spawn(adjusted("1000", env!("CARGO_BIN_EXE_keelfs")).args(["mount", &node, text(&point)])).id();
    wait_for("the mount", || mounted_at(&point));
    assert_eq!(fs::read_to_string(format!("/proc/{pid}/oom_score_adj")).expect("its score").trim(), lowest);
    succeeds(&mut keelfs(&["umount", "--lazy", text(&point)]));
}

#[test]
fn a_mount_can_end_before_the_cluster_responds() {
    let mut cluster = Cluster::new();
    let (point, id, node) = (cluster.point("m"), cluster.id.to_string(), cluster.address.to_string());
    let arguments = ["mount", &node, text(&point), "--cluster", &id, "--at-once"];
    for by_signal in [true, false] {
        let server = cluster.spawn(&mut keelfs(&arguments)).id() as i32;
        wait_for("the mount", || mounted_at(&point));
        match rustix::process::Pid::from_raw(server).filter(|_| by_signal) {
            Some(pid) => rustix::process::kill_process(pid, rustix::process::Signal::TERM).expect("a signal"),
            None => drop(succeeds(&mut keelfs(&["umount", text(&point)]))),
        }
        let server = cluster.children.last_mut().expect("the mount's process");
        let ended = wait_for("its end", || server.try_wait().expect("its status"));
        assert!(ended.success(), "{ended}");
        assert_eq!(mounted_at(&point), None);
    }
}

/// Run keelfs as mount(8) does for `mount -t keelfs`.
fn helper(cluster: &Cluster, arguments: &[&str]) -> (Option<i32>, String) {
    let path = cluster.directory.path().join("mount.keelfs");
    if !path.exists() {
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_keelfs"), &path).expect("a link");
    }
    cluster.run(Command::new(path).args(arguments))
}

#[test]
fn the_helper_of_mount8_follows_its_manual() {
    let mut cluster = Cluster::new();
    cluster.start();
    let (point, source) = (cluster.point("m"), format!("{}:/", cluster.address));
    let at = text(&point);

    assert_eq!(helper(&cluster, &[&source, at, "-f", "-o", "ro"]), (Some(0), String::new()));
    let (code, messages) = helper(&cluster, &[&source, at, "-o", "rw,nofial"]);
    assert!(code == Some(1) && messages.contains("'nofail'"), "{code:?} {messages}");
    let (code, messages) = helper(&cluster, &[&source, "/no/such/directory", "-o", "rw"]);
    assert!(code == Some(32) && messages.contains("/no/such/directory"), "{code:?} {messages}");
    assert_eq!(mounted_at(&point), None);

    // The argument order of mount(8), with one option of another file system.
    let prefixed = format!("keelfs#{source}");
    let arguments = [&*prefixed, at, "-s", "-n", "-o", "rw,nofial,strictatime,fsname=shared", "-t", "keelfs"];
    let (code, messages) = helper(&cluster, &arguments);
    assert!(code == Some(0) && messages.matches("'strictatime'").count() == 1, "{code:?} {messages}");
    let table = fs::read_to_string("/proc/self/mounts").expect("the table");
    assert!(table.lines().any(|line| line.starts_with(&format!("shared {at} fuse.keelfs "))), "{table}");
    succeeds(&mut keelfs(&["umount", at]));
}

/// Holds [V16].
#[test]
fn a_directory_of_the_tree_can_be_mounted() {
    let mut cluster = Cluster::new();
    cluster.start();
    let (all, part, tree) = (cluster.point("all"), cluster.point("part"), format!("{}:/", cluster.address));
    assert_eq!(helper(&cluster, &[&tree, text(&all)]).0, Some(0));
    fs::create_dir_all(all.join("srv/web/old")).expect("directories");
    let (code, messages) = helper(&cluster, &[&format!("{tree}srv/none"), text(&part)]);
    assert!(code == Some(32) && messages.contains("/srv/none"), "{code:?} {messages}");
    let (code, messages) = helper(&cluster, &[&format!("{tree}srv/web"), text(&part)]);
    assert!(code == Some(32) && messages.contains(&format!("{} shows the same files", text(&all))), "{messages}");
    assert_eq!(mounted_at(&part), None);
    assert_eq!(helper(&cluster, &[&format!("{tree}srv/web"), text(&part), "-o", "nosharecache"]).0, Some(0));

    fs::write(part.join("page"), "hello").expect("a file");
    fs::rename(part.join("page"), part.join("old/page")).expect("a rename");
    assert_eq!(fs::read_to_string(all.join("srv/web/old/page")).expect("the file"), "hello");
    fs::set_permissions(&part, PermissionsExt::from_mode(0o700)).expect("a mode");
    let [here, there] = [&part, &all.join("srv/web")].map(|path| fs::metadata(path).expect("the directory"));
    assert_eq!((here.ino(), here.mode(), here.nlink()), (there.ino(), there.mode(), there.nlink()));
    let names: Vec<_> =
        fs::read_dir(&part).expect("the names").map(|entry| entry.expect("a name").file_name()).collect();
    assert_eq!(names, ["old"]);

    // Directories beside each other do not overlap.
    fs::create_dir(all.join("srv/mail")).expect("a directory");
    succeeds(&mut keelfs(&["umount", text(&all)]));
    succeeds(&mut keelfs(&["umount", text(&part)]));
    assert_eq!(helper(&cluster, &[&format!("{tree}srv/web"), text(&part)]).0, Some(0));
    let (code, messages) = helper(&cluster, &[&format!("{tree}srv/mail"), text(&all)]);
    assert_eq!(code, Some(0), "{messages}");
    if SHARED_MAPPINGS.is_missing() {
        assert!(messages.lines().count() == 1 && messages.contains("shared memory mappings"), "{messages}");
    } else {
        assert_eq!(messages, "");
    }
    succeeds(&mut keelfs(&["umount", text(&part)]));
    succeeds(&mut keelfs(&["umount", text(&all)]));
}

/// Holds [V16].
#[test]
fn of_overlapping_mounts_that_start_together_one_is_made() {
    let mut cluster = Cluster::new();
    cluster.start();
    let node = cluster.address.to_string();
    let points = ["a", "b", "c", "d"].map(|name| cluster.point(name));
    let start = |point: &PathBuf| {
        let mut command = keelfs(&["mount", &node, text(point), "--background", "--log"]);
        command.arg(point.with_extension("log")).stdin(Stdio::null()).spawn().expect("a process")
    };
    let ended = points.each_ref().map(start).map(|mut mount| mount.wait().expect("its status"));
    let mounted: Vec<_> = points.iter().filter(|point| mounted_at(point).is_some()).collect();
    assert_eq!((ended.iter().filter(|status| status.success()).count(), mounted.len()), (1, 1));
    succeeds(&mut keelfs(&["umount", text(mounted[0])]));

    // A remount could make read-only mounts writable.
    let tree = format!("{node}:/");
    for (point, code) in [(0, 0), (1, 32)] {
        assert_eq!(helper(&cluster, &[&tree, text(&points[point]), "-o", "ro"]).0, Some(code));
    }
    succeeds(&mut keelfs(&["umount", text(&points[0])]));

    // The mount beside a node counts before it has reached its cluster, and a mount with `nosharecache` never counts.
    let id = cluster.id.to_string();
    let beside_node = |nodes: &str, point: &Path| keelfs(&["mount", nodes, text(point), "--cluster", &id, "--at-once"]);
    let (mut first, mut second) =
        (beside_node(&free_address().to_string(), &points[1]), beside_node(&node, &points[2]));
    assert_eq!(helper(&cluster, &[&format!("{node}:/"), text(&points[0]), "-o", "nosharecache"]).0, Some(0));
    cluster.spawn(&mut first);
    wait_for("the mount", || mounted_at(&points[1]));
    let (code, messages) = cluster.run(&mut second);
    assert!(code == Some(1) && messages.contains(&format!("{} shows the same files", text(&points[1]))), "{messages}");
    for point in &points[..3] {
        succeeds(&mut keelfs(&["umount", "--lazy", text(point)]));
    }
}

/// Holds [V16].
#[test]
fn mounts_that_come_to_share_a_file_do_not_destroy_it() {
    let mut cluster = Cluster::new();
    cluster.start();
    let [all, web, mail] = ["all", "web", "mail"].map(|name| cluster.point(name));
    let tree = format!("{}:/", cluster.address);
    assert_eq!(helper(&cluster, &[&tree, text(&all), "-o", "nosharecache"]).0, Some(0));
    for (name, point) in [("web", &web), ("mail", &mail)] {
        fs::create_dir(all.join(name)).expect("a directory");
        assert_eq!(helper(&cluster, &[&format!("{tree}{name}"), text(point)]).0, Some(0));
    }
    let runs = |program: &str, from: &Path, to: &Path| {
        Command::new(program).args([from, to]).status().expect("a status").success()
    };
    let page = web.join("page");
    fs::write(&page, "hello").expect("a file");

    fs::hard_link(all.join("web/page"), all.join("mail/link")).expect("a link");
    assert!(!runs("cp", &mail.join("link"), &page));
    fs::write(mail.join("copy"), "other").expect("a file");
    assert!(runs("cp", &page, &mail.join("copy")));
    assert_eq!(fs::read_to_string(mail.join("copy")).expect("the copy"), "hello");

    // A working directory still leads to a directory that was moved into the other mount.
    fs::create_dir(web.join("part")).expect("a directory");
    fs::write(web.join("part/file"), "kept").expect("a file");
    let script =
        r#"ls file file file file file file file file && mv "$0/web/part" "$0/mail/" && mv file "$1/part/file""#;
    let mut moves = Command::new("sh");
    moves.current_dir(web.join("part")).args(["-c", script, text(&all), text(&mail)]);
    assert!(!moves.status().expect("a status").success());
    assert_eq!(fs::read_to_string(mail.join("part/file")).expect("the file"), "kept");

    // Both mounts still lead to a directory that has passed through them.
    fs::create_dir_all(web.join("passing/empty")).expect("directories");
    fs::write(web.join("passing/file"), "kept").expect("a file");
    let script = r#"exec 3<"$1/passing" && mv "$0/web/passing" "$0/mail/" && exec 4<"$2/passing" &&
        ! mv /dev/fd/3/empty /dev/fd/4/ && mv "$0/mail/passing" "$0/" && ! mv /dev/fd/3/file /dev/fd/4/"#;
    assert!(Command::new("sh").args(["-c", script]).args([&all, &web, &mail]).status().expect("a status").success());
    assert!(all.join("passing/empty").is_dir() && all.join("passing/file").is_file());

    // A move beside the other mount is harmless.
    fs::rename(all.join("web"), all.join("old")).expect("a rename");
    assert_eq!(fs::read_to_string(&page).expect("the page"), "hello");
    fs::rename(all.join("old"), all.join("mail/web")).expect("a rename");
    assert!(!runs("cp", &mail.join("web/page"), &page));
    assert!(!runs("mv", &mail.join("web/page"), &page));
    assert_eq!(fs::metadata(&page).expect_err("a refusal").raw_os_error(), Some(libc::ESTALE));

    fs::rename(all.join("mail/web"), all.join("web")).expect("a rename");
    assert_eq!(fs::read_to_string(&page).expect("the page"), "hello");
    fs::rename(all.join("web"), all.join("mail/web")).expect("a rename");
    for point in [&web, &mail, &all] {
        succeeds(&mut keelfs(&["umount", text(point)]));
    }
}

#[test]
fn a_mount_can_be_made_in_another_mount_namespace() {
    if !rustix::process::geteuid().is_root() {
        return crate::common::skip("only root can make a mount namespace");
    }
    let mut cluster = Cluster::new();
    cluster.start();
    let (point, source) = (cluster.point("m"), format!("{}:/", cluster.address));
    let ready = cluster.directory.path().join("ready");
    let script = include_str!("commands/keep-namespace.sh");
    // As in a container, `/proc` there does not show the mount's process. The process of unshare(1) is in that mount
    // namespace too, so its id can name the namespace.
    let container = ["--mount-proc", "--pid", "--fork", "--kill-child", "sh", "-c", script, "sh"];
    let inside = cluster.spawn(Command::new("unshare").args(container).arg(&ready)).id().to_string();
    wait_for("the namespace", || ready.exists().then_some(()));
    assert_eq!(helper(&cluster, &[&source, text(&point), "-N", &inside]).0, Some(0));
    assert_eq!(mounted_at(&point), None, "it is mounted in this namespace");
    let within = |command: &[&str]| succeeds(Command::new("nsenter").args(["-t", &inside, "-m"]).args(command));
    within(&["sh", "-c", "echo there > \"$0\"/file", text(&point)]);
    // The refusal does not depend on an answer of the first mount, which a busy machine may delay.
    let server = mount_process(&point).expect("the mount's process");
    kill_process(server, Signal::STOP).expect("a signal");
    let (code, messages) = helper(&cluster, &[&source, text(&cluster.point("second")), "-N", &inside]);
    kill_process(server, Signal::CONT).expect("a signal");
    assert!(code == Some(32) && messages.contains("shows the same files"), "{code:?} {messages}");
    within(&["umount", text(&point)]);
    succeeds(&mut keelfs(&["read", "/file", "--node", &cluster.address.to_string()]));
}

/// After a power failure, clients may start before the cluster.
#[test]
fn a_mount_in_the_background_appears_when_the_cluster_starts() {
    let mut cluster = Cluster::new();
    let (point, node) = (cluster.point("m"), cluster.address.to_string());
    let source = format!("{UNKNOWN},{node}:/");
    let (code, messages) = helper(&cluster, &[&source, text(&point), "-o", "retry=0"]);
    assert!(code == Some(32) && messages.contains(&node), "{code:?} {messages}");
    assert_eq!(cluster.run(&mut keelfs(&["mount", &node, text(&point), "--background", "-o", "retry=0"])).0, Some(5));

    let (code, messages) = helper(&cluster, &[&source, text(&point), "-o", "bg"]);
    assert!(code == Some(0) && messages.contains("not mounted yet"), "{code:?} {messages}");
    assert_eq!(mounted_at(&point), None);
    cluster.start();
    wait_for("the mount", || mounted_at(&point));
    fs::write(point.join("file"), "").expect("a file");
    succeeds(&mut keelfs(&["umount", text(&point)]));
}

/// The host name of the node becomes known after the first attempt to mount, as if the name server started last.
const MOUNT_BY_NAME: &str = include_str!("commands/late-host-name.sh");

#[test]
fn host_names_are_resolved_at_each_attempt() {
    if !rustix::process::geteuid().is_root() {
        return crate::common::skip("only root can make a mount namespace with its own host names");
    }
    let mut cluster = Cluster::new();
    cluster.start();
    cluster.point("m");
    let directory = cluster.directory.path();
    fs::write(directory.join("hosts"), "").expect("a file");
    fs::write(directory.join("nsswitch.conf"), "hosts: files\n").expect("a file");
    let mut script = Command::new("timeout");
    script.args(["60", "unshare", "-m", "sh", "-eux", "-c", MOUNT_BY_NAME]).env("DIR", directory);
    script.env("KEELFS", env!("CARGO_BIN_EXE_keelfs")).env("PORT", cluster.address.port().to_string());
    let (code, messages) = cluster.run(&mut script);
    assert_eq!(code, Some(0), "{messages}");
}

#[test]
fn a_mount_by_root_is_open_to_all_users_unless_restricted() {
    if !rustix::process::geteuid().is_root() {
        return crate::common::skip("only root can become another user");
    }
    let mut cluster = Cluster::new();
    cluster.start();
    let (point, source) = (cluster.point("m"), format!("{}:/", cluster.address));
    for (options, may) in [("rw", true), ("noallow_other", false)] {
        assert_eq!(helper(&cluster, &[&source, text(&point), "-o", options]).0, Some(0));
        let secret = point.join("secret");
        fs::write(&secret, "").expect("a file");
        fs::set_permissions(&secret, PermissionsExt::from_mode(0o600)).expect("a mode");
        let listed = as_other_user(Command::new("ls").arg(&point));
        assert_eq!(listed.status.success(), may, "{options}: {}", String::from_utf8_lossy(&listed.stderr));
        assert!(!as_other_user(Command::new("cat").arg(&secret)).status.success(), "file modes are enforced");
        succeeds(&mut keelfs(&["umount", text(&point)]));
    }
}
