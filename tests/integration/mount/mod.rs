//! Two mounts of one node, each with its own session, used through system calls. This covers what only the kernel and
//! FUSE can break. Needs /dev/fuse, permission to mount, and `setfacl`.

mod access_lists;
mod caches;
mod commands;
mod logs;
mod pages;
mod rules;
mod strangers;

use crate::common::kernel::{self, SHARED_MAPPINGS};
use crate::common::{PATIENCE, free_address, machine, wait_for};
use bytes::Bytes;
use keelfs_fs::{AttributeChanges, Credentials, Ino};
use keelfs_fuse::table::mounted_at;
use keelfs_fuse::{Mount, MountOptions};
use keelfs_node::{DataDirectory, InitOptions, Node, NodeOptions};
use keelfs_proxy::ClusterClient;
use keelfs_raft::Timing;
use rustix::fs::{FlockOperation, Timespec, Timestamps, UTIME_OMIT, XattrFlags};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// One node, mounted twice.
struct Mounted {
    a: PathBuf,
    b: PathBuf,
    mounts: Vec<Mount>,
    node: Node,
    address: SocketAddr,
    runtime: Runtime,
    directory: tempfile::TempDir,
}

impl Mounted {
    fn start() -> Mounted {
        let directory = tempfile::tempdir().expect("a temporary directory");
        fs::set_permissions(directory.path(), PermissionsExt::from_mode(0o755)).expect("a mode");
        let runtime = Runtime::new().expect("a runtime");
        let address = free_address();
        let node = start_node(&runtime, &directory.path().join("node"), uuid::Uuid::new_v4(), address);
        let [a, b] = ["a", "b"].map(|name| directory.path().join(name));
        let mut mounted = Mounted { a, b, mounts: Vec::new(), node, address, runtime, directory };
        mounted.mounts = ["a", "b"].map(|name| mounted.mount(name)).into();
        mounted
    }

    fn mount(&mut self, name: &str) -> Mount {
        self.mount_with(name, &[])
    }

    /// A mount by root is open to all users. Other users can mount only for themselves.
    fn mount_with(&mut self, name: &str, added: &[&str]) -> Mount {
        let allow_other = rustix::process::geteuid().is_root();
        let mut options = MountOptions { allow_other, ..MountOptions::default() };
        options.take(added).expect("valid options");
        self.mount_at(name, options)
    }

    fn mount_for_one_user(&mut self, name: &str) -> Mount {
        self.mount_at(name, MountOptions::default())
    }

    fn mount_at(&mut self, name: &str, options: MountOptions) -> Mount {
        let path = self.directory.path().join(name);
        fs::create_dir_all(&path).expect("a directory to mount at");
        // Only a client with a connection gets leases, and caches anything.
        let client = ClusterClient::new(vec![self.address], uuid::Uuid::nil()).expect("a client");
        let proxy = self.runtime.block_on(async { client.proxy("test") });
        keelfs_fuse::mount(proxy, self.runtime.handle().clone(), &path, options).expect("a mount")
    }

    /// The same name on both mounts.
    fn both(&self, name: &str) -> (PathBuf, PathBuf) {
        (self.a.join(name), self.b.join(name))
    }

    fn stop(mut self) {
        for mount in self.mounts.drain(..) {
            let path = mount.path().to_owned();
            mount.unmount().expect("an unmount");
            assert_eq!(fs::read_dir(path).expect("the mount point").count(), 0);
        }
        self.runtime.block_on(self.node.stop());
    }
}

/// A cluster of one node, in this process.
fn start_node(runtime: &Runtime, data: &Path, cluster: uuid::Uuid, address: SocketAddr) -> Node {
    let members = BTreeMap::from([(1, address.into())]);
    DataDirectory::init(InitOptions { data: data.into(), cluster, node: 1, members, joins: false })
        .expect("a data directory");
    let ms = Duration::from_millis;
    let options = NodeOptions {
        metrics: None,
        data: data.into(),
        listen: None,
        cs733_listen: None,
        mounts: Vec::new(),
        timing: Timing { heartbeat: ms(100), election_min: ms(400), election_max: ms(800) },
        keys: None,
        insecure_no_tls: false,
        scrub_bytes_per_second: 0,
    };
    let node = runtime.block_on(Node::start(options)).expect("a node");
    if !rustix::process::geteuid().is_root() {
        runtime.block_on(take_top_directory(address));
    }
    node
}

/// In a new tree, it belongs to root.
async fn take_top_directory(address: SocketAddr) {
    let proxy = ClusterClient::new(vec![address], uuid::Uuid::nil()).expect("a client").proxy("test");
    let changes = AttributeChanges { uid: Some(rustix::process::geteuid().as_raw()), ..AttributeChanges::default() };
    let chown = keelfs_fs::Command::SetAttributes { ino: Ino::ROOT, changes };
    proxy.submit(Credentials::default(), chown, Bytes::new(), Instant::now() + PATIENCE).await.expect("a new owner");
    proxy.close().await;
}

fn open(path: &PathBuf) -> File {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path).expect("an open file")
}

/// `fcntl(F_SETLK)` or `F_OFD_SETLK` on the whole file, exclusive.
fn fcntl_lock(file: &File, command: libc::c_int) -> bool {
    // SAFETY: `flock` is plain data, and the descriptor is open.
    unsafe {
        let mut lock: libc::flock = std::mem::zeroed();
        lock.l_type = libc::F_WRLCK as libc::c_short;
        libc::fcntl(file.as_raw_fd(), command, &lock) == 0
    }
}

fn flock(file: &File) -> bool {
    rustix::fs::flock(file, FlockOperation::NonBlockingLockExclusive).is_ok()
}

/// All cases use one pair of mounts, because starting a node takes longer than a case.
#[test]
fn two_mounts_behave_like_one_file_system() {
    crate::common::needs_mounts();
    machine::in_own_process(all_cases);
}

fn all_cases() {
    let mut mounted = Mounted::start();
    a_session_ends_with_its_mount(&mounted);
    unmounting_an_ended_mount_keeps_the_next_one(&mut mounted);
    a_remount_changes_only_the_given_options(&mut mounted);
    times_before_1970_keep_their_fraction(&mounted);
    flock_and_fcntl_are_independent_and_end_with_the_descriptor(&mounted);
    a_file_that_is_replaced_is_never_missing(&mounted);
    a_listing_continues_while_entries_are_removed(&mounted);
    an_unlinked_file_exists_while_it_is_open(&mounted);
    kernel::with(SHARED_MAPPINGS, || a_mapped_page_is_not_appended(&mounted));
    access_lists::all(&mounted);
    caches::all(&mounted);
    pages::all(&mut mounted);
    strangers::all(&mut mounted);
    mounted.stop();
}

/// The session ends even if another program unmounts.
fn a_session_ends_with_its_mount(mounted: &Mounted) {
    let served = mounted.directory.path().join("served");
    fs::create_dir(&served).expect("a directory to mount at");
    let mut command = Command::new(env!("CARGO_BIN_EXE_keelfs"));
    // After a failure, the mount must not keep the output of the tests open.
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let mut server = command.arg("mount").arg(mounted.address.to_string()).arg(&served).spawn().expect("a process");
    wait_for("the mount", || mounted_at(&served));
    fs::write(served.join("ephemeral"), "").expect("a file");
    let ephemeral = "user.keelfs.ephemeral";
    rustix::fs::setxattr(served.join("ephemeral"), ephemeral, b"session", XattrFlags::empty()).expect("an attribute");
    assert!(mounted.a.join("ephemeral").exists());
    let unmounted = Command::new("fusermount3").arg("-u").arg(&served).status().expect("fusermount3");
    assert!(unmounted.success());
    assert!(server.wait().expect("its status").success());
    assert!(!mounted.a.join("ephemeral").exists(), "the ephemeral file still exists");
}

/// The next mount at the same path may get the device number of the ended one.
fn unmounting_an_ended_mount_keeps_the_next_one(mounted: &mut Mounted) {
    let first = mounted.mount("c");
    let path = first.path().to_owned();
    let unmounted = Command::new("fusermount3").arg("-u").arg(&path).status().expect("fusermount3");
    assert!(unmounted.success());
    mounted.runtime.block_on(first.ended()).expect("an end");
    let second = mounted.mount("c");
    fs::write(path.join("file"), "content").expect("a write");
    first.unmount().expect("nothing to do");
    assert_eq!(fs::read_to_string(path.join("file")).expect("the next mount"), "content");
    fs::remove_file(path.join("file")).expect("an unlink");
    second.unmount().expect("an unmount");
}

/// `mount -o remount` without a line in fstab passes only the options that change.
fn a_remount_changes_only_the_given_options(mounted: &mut Mounted) {
    if !rustix::process::geteuid().is_root() {
        return crate::common::skip("only root can remount");
    }
    let mount = mounted.mount_with("c", &["allow_dev", "allow_suid"]);
    let flags = || keelfs_fuse::flags_of(mount.path()).expect("a keelfs mount");
    let writable = MountOptions { devices: true, setuid: true, ..MountOptions::default() };
    let read_only = MountOptions { read_only: true, ..writable.clone() };
    assert_eq!(flags(), writable);
    for (option, expected) in [("ro", read_only), ("rw", writable)] {
        let mut options = flags();
        options.take(&["remount", "relatime", "user_id=0", option]).expect("valid options");
        keelfs_fuse::remount(mount.path(), &options).expect("a remount");
        assert_eq!(flags(), expected, "{option}");
    }
    mount.unmount().expect("an unmount");
}

fn times_before_1970_keep_their_fraction(mounted: &Mounted) {
    let (here, there) = mounted.both("old");
    let mtime = Timespec { tv_sec: -2, tv_nsec: 800_000_000 };
    let omit = Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT };
    rustix::fs::futimens(open(&here), &Timestamps { last_access: omit, last_modification: mtime }).expect("a time");
    let seen = fs::metadata(there).expect("the file");
    assert_eq!((seen.mtime(), seen.mtime_nsec()), (-2, 800_000_000));
}

fn flock_and_fcntl_are_independent_and_end_with_the_descriptor(mounted: &Mounted) {
    let (here, there) = mounted.both("lock");
    let (one, other) = (open(&here), open(&there));
    assert!(flock(&one));
    assert!(!flock(&other), "two mounts hold the same flock");
    assert!(fcntl_lock(&one, libc::F_SETLK), "flock and fcntl conflict within one process");
    assert!(!fcntl_lock(&other, libc::F_SETLK), "two mounts hold the same fcntl lock");
    drop(one);
    // The following requests wait until the locks of the closed file are released, so they fail only if the locks stay.
    let again = open(&here);
    assert!(flock(&again) && fcntl_lock(&again, libc::F_OFD_SETLK));
    assert!(!fcntl_lock(&other, libc::F_OFD_SETLK));
    drop(again);
    let last = open(&here);
    assert!(flock(&last) && fcntl_lock(&last, libc::F_OFD_SETLK), "the lock of a closed file description still exists");
}

fn a_file_that_is_replaced_is_never_missing(mounted: &Mounted) {
    let (here, there) = mounted.both("config");
    fs::write(&here, "version 0").expect("the first version");
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for version in 1..40 {
                let next = mounted.a.join("config.new");
                fs::write(&next, format!("version {version}")).expect("the next version");
                fs::rename(&next, &here).expect("a rename");
            }
            done.store(true, Ordering::SeqCst);
        });
        while !done.load(Ordering::SeqCst) {
            let text = fs::read_to_string(&there).expect("one of the versions");
            assert!(text.starts_with("version "), "{text:?}");
        }
    });
}

fn a_listing_continues_while_entries_are_removed(mounted: &Mounted) {
    let (here, there) = mounted.both("many");
    fs::create_dir(&here).expect("a directory");
    let names: BTreeSet<String> = (0..300).map(|n| format!("a-rather-long-name-of-an-entry-{n}")).collect();
    names.iter().for_each(|name| fs::write(here.join(name), "").expect("an entry"));
    let mut seen = BTreeSet::new();
    for entry in fs::read_dir(&there).expect("a listing") {
        let name = entry.expect("an entry").file_name().into_string().expect("text");
        fs::remove_file(here.join(&name)).expect("a removal on the other mount");
        assert!(seen.insert(name), "an entry was listed twice");
    }
    assert_eq!(seen, names);
    fs::remove_dir(here).expect("an empty directory");
}

fn an_unlinked_file_exists_while_it_is_open(mounted: &Mounted) {
    let (here, there) = mounted.both("orphan");
    fs::write(&here, "content").expect("a file");
    let mut held = File::open(&there).expect("an open file");
    fs::remove_file(&here).expect("a removal");
    assert!(!fs::exists(&there).expect("an answer"));
    // By then the cluster has asked the sessions about the orphan.
    std::thread::sleep(Duration::from_secs(3));
    let mut text = String::new();
    held.read_to_string(&mut text).expect("its content");
    assert_eq!((text.as_str(), held.metadata().expect("its attributes").nlink()), ("content", 0));
}

/// The kernel may write mapped pages back through a handle that was opened with `O_APPEND`.
fn a_mapped_page_is_not_appended(mounted: &Mounted) {
    let (here, there) = mounted.both("mapped");
    fs::write(&here, "0123456789").expect("a file");
    let mut file = OpenOptions::new().read(true).append(true).open(&here).expect("a file that appends");
    // SAFETY: ten bytes of the file are mapped, written within, and unmapped before it is closed.
    unsafe {
        let (access, shared) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_SHARED);
        let start = libc::mmap(std::ptr::null_mut(), 10, access, shared, file.as_raw_fd(), 0);
        assert_ne!(start, libc::MAP_FAILED, "a shared mapping");
        start.cast::<u8>().add(1).write(b'X');
        assert_eq!(libc::msync(start, 10, libc::MS_SYNC), 0);
        libc::munmap(start, 10);
    }
    file.write_all(b"end").expect("an append");
    let mut bytes = [0; 20];
    let read = File::open(there).and_then(|there| there.read_at(&mut bytes, 0)).expect("the content");
    assert_eq!(&bytes[..read], b"0X23456789end");
}
