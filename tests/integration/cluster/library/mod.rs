//! `keelfs::client` on real clusters, as docs/library.md describes it.

mod examples;
mod modes;

use super::manual::page;
use crate::common::process::run;
use crate::common::{Cluster, PATIENCE, rounds, wait_for};
use keelfs::client::{Client, ConnectOptions, ErrorKind, RestoreOptions, WriteOptions};
use std::ffi::OsStr;
use std::fs;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf};

const MIB: usize = 1 << 20;

mod example {
    include!("example.rs");

    #[test]
    #[ignore = "a process that another test starts, not a test"]
    fn runs() {
        main().expect("the example");
    }
}

async fn connect(cluster: &Cluster, node: u64) -> Client {
    ConnectOptions::new().nodes(&cluster.address(node)).timeout(PATIENCE).connect().await.expect("a client")
}

fn kind<T: std::fmt::Debug>(result: keelfs::client::Result<T>) -> ErrorKind {
    result.expect_err("an error").kind()
}

/// No two chunks are equal.
fn pattern(length: usize) -> Vec<u8> {
    (0..length).map(|at| (at % 251 + at / MIB) as u8).collect()
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).expect("a directory");
    let mut names: Vec<_> = entries.map(|entry| entry.expect("an entry").file_name().display().to_string()).collect();
    names.sort();
    names
}

#[test]
fn the_example_of_the_manual_and_of_the_crate_runs() {
    let example = include_str!("example.rs");
    assert!(page("docs/library.md").contains(example) && example.lines().count() <= 10);
    assert!(page("src/client/mod.rs").replace("//! ", "").replace("//!", "").contains(example));
    let cluster = Cluster::start_with(1, [1], &["--tls"]);
    let mut program = std::process::Command::new(std::env::current_exe().expect("this program"));
    program.args(["--exact", "cluster::library::example::runs", "--ignored"]);
    program.env("KEELFS_NODES", cluster.address(1)).env("KEELFS_TLS", cluster.directory().join("keys/client"));
    run(&mut program, None, PATIENCE).expect_success();
    assert_eq!(fs::read(cluster.at(1).join("greeting")).expect("the file"), b"goodbye");
}

/// A local directory gets the same random calls. Results, kinds of errors and listings must be equal.
#[tokio::test(flavor = "multi_thread")]
async fn operations_by_path_agree_with_a_local_directory() {
    let cluster = Cluster::start(1, []);
    let (client, local) = (connect(&cluster, 1).await, cluster.outside("local"));
    fs::create_dir(&local).expect("a directory");
    let mut rng = fastrand::Rng::with_seed(rounds("KEELFS_SEED", 1) as u64);
    for step in 0..1500 {
        let mut path = || -> PathBuf {
            (0..rng.usize(1..4)).map(|_| OsStr::from_bytes([&b"a"[..], b"b", b"\xff\n"][rng.usize(..3)])).collect()
        };
        let (one, other, data, call) = (path(), path(), step.to_string(), rng.usize(..10));
        let (here, there, root) = (local.join(&one), local.join(&other), Path::new("/"));
        let (a, b, done) = (root.join(&one), root.join(&other), |()| String::new());
        let remove_all = || if here.is_dir() { fs::remove_dir_all(&here) } else { fs::remove_file(&here) };
        let (seen, expected) = match call {
            0 | 1 => (client.write(&a, &data).await.map(|_| String::new()), fs::write(&here, &data).map(done)),
            2 => (client.create_dir(&a).await.map(done), fs::create_dir(&here).map(done)),
            3 => (client.create_dir_all(&a).await.map(done), fs::create_dir_all(&here).map(done)),
            4 => (client.remove_file(&a).await.map(done), fs::remove_file(&here).map(done)),
            5 => (client.remove_dir(&a).await.map(done), fs::remove_dir(&here).map(done)),
            6 => (client.rename(&a, &b).await.map(done), fs::rename(&here, &there).map(done)),
            7 if step % 3 == 0 => (client.remove_all(&a).await.map(done), remove_all().map(done)),
            7 | 8 => {
                let read = client.read(&a).await;
                (read.map(|file| String::from_utf8_lossy(&file.bytes).into()), fs::read_to_string(&here))
            }
            _ => {
                let listed = client.read_dir(&a).await;
                let listed = listed.map(|all| all.iter().map(|entry| entry.name().display().to_string()).collect());
                (listed, fs::read_dir(&here).map(|_| names(&here).concat()))
            }
        };
        let (seen, expected) =
            (seen.map_err(|error| io::Error::from(error).kind()), expected.map_err(|error| error.kind()));
        // Of several reasons to refuse a rename, either may come first.
        let are_refused = call == 6 && seen.is_err() && expected.is_err();
        assert!(seen == expected || are_refused, "step {step}, call {call}, {a:?}, {b:?}: {seen:?}, not {expected:?}");
    }
    for invalid in ["relative", "/a/../b", "/", &format!("/{}", "n".repeat(256)), "/nul\0"] {
        assert_eq!(kind(client.write(invalid, "x").await), ErrorKind::InvalidInput, "{invalid}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_increment_is_lost_or_doubled_when_the_leader_is_killed() {
    let cluster = Cluster::start(3, []);
    let client = connect(&cluster, cluster.wait_for_leader(None)).await;
    client.compare_and_swap("/counter", 0, "0").await.expect("a new file");
    let number = |bytes: &[u8]| String::from_utf8_lossy(bytes).parse::<u32>().expect("a number");
    let count = |client: Client| async move {
        let mut made = 0;
        while made < 50 {
            let old = client.read("/counter").await.expect("the counter");
            match client.compare_and_swap("/counter", old.version, (number(&old.bytes) + 1).to_string()).await {
                Ok(_) => made += 1,
                Err(error) => {
                    assert!(matches!(error.kind(), ErrorKind::VersionMismatch { current } if current > old.version))
                }
            }
        }
    };
    let tasks: Vec<_> = (0..4).map(|_| tokio::spawn(count(client.clone()))).collect();
    // The client learns the other nodes from the only one that it was given.
    while number(&client.read("/counter").await.expect("the counter").bytes) < 20 {}
    cluster.kill_leader();
    for task in tasks {
        task.await.expect("a task");
    }
    let last = client.read("/counter").await.expect("the counter");
    assert_eq!(number(&last.bytes), 200);
    let exists = client.compare_and_swap("/counter", 0, pattern(2 * MIB)).await;
    assert_eq!(kind(exists), ErrorKind::VersionMismatch { current: last.version });
    assert_eq!(kind(client.compare_and_swap("/none", 7, "x").await), ErrorKind::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_an_error_says_whether_the_change_may_be_made() {
    let cluster = Cluster::start(3, []);
    let leader = cluster.wait_for_leader(None);
    let followers: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
    let patient = connect(&cluster, leader).await;
    let options = ConnectOptions::new().nodes(&cluster.address(leader)).timeout(Duration::from_secs(5));
    let client = options.clone().connect().await.expect("a client");
    while client.write("/before", "x").await.is_err() {}
    cluster.kill(&followers);
    let mut kinds = Vec::new();
    while kinds.last() != Some(&ErrorKind::Unavailable) {
        kinds.push(kind(client.write(format!("/{}", kinds.len()), "x").await));
    }
    assert_eq!(kind(client.read("/before").await), ErrorKind::Unavailable, "a read is never unknown");
    cluster.restart(&followers);
    for (number, kind) in kinds.into_iter().enumerate() {
        let exists = patient.metadata(format!("/{number}")).await.is_ok();
        assert!(kind == ErrorKind::Unknown || (kind, exists) == (ErrorKind::Unavailable, false), "{kind:?}, {exists}");
    }
    cluster.kill(&[1, 2, 3]);
    assert_eq!(kind(options.connect().await), ErrorKind::Unavailable);
}

struct Broken;

impl AsyncRead for Broken {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context, _: &mut ReadBuf) -> Poll<io::Result<()>> {
        Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_files_stream_and_a_reader_gets_one_version() {
    let cluster = Cluster::start(1, [1]);
    let (client, data, mounted) = (connect(&cluster, 1).await, pattern(9 * MIB + 1), cluster.at(1).join("large"));
    let written = client.write_from("/large", &data[..], WriteOptions::new().mode(0o600)).await.expect("a write");
    assert!(fs::read(&mounted).expect("the file") == data);
    let on_mount = fs::metadata(&mounted).expect("its metadata");
    assert_eq!((on_mount.mode() & 0o777, on_mount.modified().expect("a time")), (0o600, written.modified()));

    let broken = client.write_from("/large", data[..3 * MIB].chain(Broken), WriteOptions::new()).await;
    assert_eq!(kind(broken), ErrorKind::Io(io::ErrorKind::BrokenPipe));
    assert_eq!(names(cluster.at(1)), ["large"]);

    // As an open file, a reader outlasts the removal.
    client.copy("/large", "/copy", WriteOptions::new()).await.expect("a copy");
    let (mut removed, mut copied) = (client.open("/copy").await.expect("a reader"), Vec::new());
    client.remove_file("/copy").await.expect("a removal");
    tokio::time::sleep(Duration::from_secs(3)).await;
    removed.copy_to(&mut copied).await.expect("the rest");
    assert!(copied == data);

    let mut changed = client.open("/large").await.expect("a reader");
    assert_eq!((changed.version(), changed.size()), (written.version(), data.len() as u64));
    fs::File::options().append(true).open(&mounted).and_then(|mut file| file.write_all(b"x")).expect("an append");
    assert_eq!(kind(changed.copy_to(&mut tokio::io::sink()).await), ErrorKind::Changed);

    // A view ends where its file ends, however much is asked for.
    let nodes =
        keelfs_proxy::ClusterClient::new(vec![cluster.address(1).parse().expect("an address")], Default::default());
    let (proxy, deadline) = (nodes.expect("a client").proxy("test"), Instant::now() + PATIENCE);
    let view = proxy.view(deadline).await.expect("a view").expect("one is free");
    let ino = keelfs_fs::Ino(on_mount.ino());
    let tail = view.read(ino, 2 * MIB as u64, 16 * MIB as u32, deadline).await.expect("the rest");
    assert!(tail == [&data[2 * MIB..], b"x"].concat());
    assert_eq!(view.read(ino, 20 * MIB as u64, 10, deadline).await, Ok(Default::default()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_write_has_the_results_of_a_small_one_while_its_directory_changes() {
    let cluster = Cluster::start(1, [1]);
    let (client, data, top) = (connect(&cluster, 1).await, pattern(3 * MIB), cluster.at(1));
    client.create_dir("/old").await.expect("a directory");
    let flags = rustix::fs::XattrFlags::empty();
    rustix::fs::setxattr(top.join("old"), "user.keelfs.default-ttl", b"1h own", flags).expect("a default");
    for (path, data) in [("/old/small", &data[..1]), ("/old/large", &data[..])] {
        let (plain, ending) = (WriteOptions::new(), WriteOptions::new().ttl(Duration::ZERO));
        for (options, expires) in [(plain, true), (plain, true), (ending, false), (plain, false)] {
            client.write_from(path, data, options).await.expect("a write");
            let ttl = client.ttl(path).await.expect("its expiry");
            assert_eq!(ttl.map(|left| left.as_secs().div_ceil(3600)), expires.then_some(1), "{path}");
        }
    }

    // The pipe takes the last of the data only when the upload has begun.
    let write_while = async |path: &str, meanwhile: &dyn Fn()| {
        let (mut sender, receiver) = tokio::io::duplex(1024);
        let data = &data;
        let send = async move {
            sender.write_all(&data[1..]).await.expect("the data");
            meanwhile();
        };
        tokio::join!(client.write_from(path, receiver, WriteOptions::new()), send).0
    };
    let rename = || fs::rename(top.join("old"), top.join("new")).expect("a rename");
    write_while("/old/large", &rename).await.expect("a write");
    assert!(fs::read(top.join("new/large")).expect("the file") == data[1..]);
    assert_eq!(names(&top.join("new")), ["large", "small"]);
    let remove_hidden = || fs::remove_file(top.join("new").join(&names(&top.join("new"))[0])).expect("a removal");
    assert_eq!(kind(write_while("/new/large", &remove_hidden).await), ErrorKind::NotFound);
}

/// One command shares only a part of the large content, but more than the size of the small one.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_is_whole_while_its_source_gets_contents_of_other_sizes() {
    let cluster = Cluster::start(1, [1]);
    let client = connect(&cluster, 1).await;
    let large = fs::File::create(cluster.at(1).join("large")).expect("a file");
    for extent in 0..=keelfs_base::limits::COPY_EXTENTS_MAX {
        large.write_all_at(b"x", (extent * MIB) as u64).expect("a write");
    }
    client.write("/small", pattern(MIB)).await.expect("a write");
    let sizes = [MIB as u64, large.metadata().expect("its size").len()];
    let copy = async |from, to: &str| client.copy(from, to, WriteOptions::new()).await;
    copy("/small", "/source").await.expect("a copy");

    let is_over = AtomicBool::new(false);
    let alternate = async {
        for from in ["/large", "/small"].repeat(20) {
            assert!(sizes.contains(&copy(from, "/source").await.expect("a copy").size()));
        }
        is_over.store(true, SeqCst);
    };
    let keep_copying = async |number| {
        while !is_over.load(SeqCst) {
            match copy("/source", &format!("/copy-{number}")).await {
                Ok(file) => assert!(sizes.contains(&file.size()), "a copy has {} bytes", file.size()),
                Err(error) => assert_eq!(error.kind(), ErrorKind::Changed),
            }
        }
    };
    tokio::join!(alternate, futures_util::future::join_all((0..6).map(keep_copying)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_can_be_copied_while_it_keeps_changing() {
    let cluster = Cluster::start(1, [1]);
    let client = connect(&cluster, 1).await;
    client.write("/busy", pattern(MIB)).await.expect("a write");
    let file = fs::File::options().write(true).open(cluster.at(1).join("busy")).expect("the file");
    let is_over = std::sync::Arc::new(AtomicBool::new(false));
    let writers = [0, 1, 2, 3].map(|offset| {
        let (file, is_over) = (file.try_clone().expect("a handle"), is_over.clone());
        std::thread::spawn(move || {
            while !is_over.load(SeqCst) {
                file.write_all_at(b"x", offset).expect("a write");
            }
        })
    });
    let mut copies = Vec::new();
    for _ in 0..20 {
        copies.push(client.copy("/busy", "/copy", WriteOptions::new()).await);
    }
    is_over.store(true, SeqCst);
    for writer in writers {
        writer.join().expect("a writer");
    }
    for copy in copies {
        assert_eq!(copy.expect("a copy").size(), MIB as u64);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_file_is_not_taken_for_a_failed_cluster() {
    let cluster = Cluster::start(1, [1]);
    let options = ConnectOptions::new().nodes(&cluster.address(1)).timeout(Duration::from_secs(6));
    let (client, patient) = (options.connect().await.expect("a client"), connect(&cluster, 1).await);
    patient.write("/busy", vec![0; 4 * MIB]).await.expect("a file");
    let file = fs::File::options().write(true).open(cluster.at(1).join("busy")).expect("the file");
    let (is_over, replaced) = (AtomicBool::new(false), cluster.at(1).join("replaced"));
    fs::write(&replaced, "whole").expect("a file");
    let change = || {
        while !is_over.load(SeqCst) {
            file.write_all_at(b"x", 0).expect("a write");
        }
    };
    let replace = || {
        while !is_over.load(SeqCst) {
            let new = replaced.with_extension("new");
            fs::write(&new, "whole").and_then(|()| fs::rename(&new, &replaced)).expect("a replacement");
        }
    };
    let read = async {
        let (busy, mut whole) = (client.open("/busy").await.map(drop), Vec::new());
        for _ in 0..200 {
            whole.push(patient.read("/replaced").await.map(|file| file.bytes));
        }
        (busy, whole)
    };
    let (busy, whole) = std::thread::scope(|scope| {
        let _threads = [scope.spawn(change), scope.spawn(change), scope.spawn(change), scope.spawn(replace)];
        let read = tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(read));
        is_over.store(true, SeqCst);
        read
    });
    assert!(matches!(busy.clone().map_err(|error| error.kind()), Ok(()) | Err(ErrorKind::Changed)), "{busy:?}");
    whole.into_iter().for_each(|read| assert_eq!(read, Ok(b"whole".to_vec())));
}

#[tokio::test(flavor = "multi_thread")]
async fn scoped_certificates_quotas_links_and_expiry_hold() {
    let cluster = Cluster::start_with(1, [1], &["--tls"]);
    let (keys, app) = (cluster.directory().join("keys"), cluster.at(1).join("app"));
    fs::create_dir(&app).expect("a directory");
    let limited = async |name: &str, more: &[&str]| {
        let [authority, new] = ["authority", name].map(|name| keys.join(name).display().to_string());
        cluster.keelfs(&[&["keys", "client", &authority, &new, "--path", "/app"], more].concat()).expect_success();
        ConnectOptions::new().nodes(&cluster.address(1)).keys(new).timeout(PATIENCE).connect().await.expect("a client")
    };
    let (writer, reader) = (limited("writer", &[]).await, limited("reader", &["--read-only"]).await);
    assert_eq!(kind(Client::connect(&cluster.address(1)).await), ErrorKind::PermissionDenied);

    writer.write("/large", pattern(5 * MIB)).await.expect("a write");
    assert!(reader.read("/large").await.expect("a read").bytes == pattern(5 * MIB));
    assert_eq!(kind(reader.remove_file("/large").await), ErrorKind::PermissionDenied);
    let (address, key) = (cluster.address(1), keys.join("reader").display().to_string());
    let removed = cluster.keelfs(&["rm", "/none", "--node", &address, "--tls", &key]);
    assert_eq!(removed.status.and_then(|status| status.code()), Some(4));
    for target in ["first", "large"] {
        writer.symlink(target, "/link").await.expect("a link");
    }
    assert_eq!(reader.read_link("/link").await, Ok("large".into()));
    assert_eq!(kind(reader.read("/link").await), ErrorKind::WrongKind);

    let hour = Duration::from_secs(3600);
    writer.write_from("/token", &b"secret"[..], WriteOptions::new().ttl(hour)).await.expect("a write");
    assert!(reader.ttl("/token").await.expect("its expiry").is_some_and(|left| left > hour / 2 && left <= hour));
    writer.set_ttl("/token", None).await.expect("no expiry");
    assert_eq!(reader.ttl("/token").await, Ok(None));
    assert_eq!(kind(writer.set_ttl("/token", Some(Duration::MAX)).await), ErrorKind::InvalidInput);
    writer.set_ttl("/token", Some(Duration::from_millis(1))).await.expect("an expiry");
    wait_for("the expiry", || (!app.join("token").exists()).then_some(()));

    if rustix::process::geteuid().is_root() {
        rustix::fs::setxattr(&app, "user.keelfs.quota", b"8M", rustix::fs::XattrFlags::empty()).expect("a quota");
        assert_eq!(kind(writer.copy("/large", "/copy", WriteOptions::new()).await), ErrorKind::QuotaExceeded);
        cluster
            .keelfs(&["snapshot", "create", "s", "--dir", &cluster.directory().display().to_string()])
            .expect_success();
        let snapshot = writer.snapshot("s").await.expect("the snapshot");
        assert_eq!(kind(snapshot.restore("/", RestoreOptions::new().to("/copy")).await), ErrorKind::QuotaExceeded);
    }
    assert_eq!(names(&app), ["large", "link"]);
}

/// Programs spawn these futures.
#[allow(dead_code, reason = "it only has to compile")]
fn all_futures_are_send(client: Client, options: WriteOptions) -> impl Send {
    let (a, b) = ("/a", Path::new("/b"));
    async move {
        let _ = (Client::from_env().await, client.read(a).await, client.write(a, b"x").await);
        let _ = (client.write_from(a, Broken, options).await, client.copy(a, b, options).await);
        let _ = (client.metadata(a).await, client.read_dir(a).await, client.create_dir_all(a).await);
        let _ = (client.rename(a, b).await, client.symlink(a, b).await, client.read_link(a).await);
        let _ = (client.remove_dir(a).await, client.remove_all(a).await, client.create_dir(a).await);
        let _ = (client.ttl(a).await, client.set_ttl(a, None).await, client.close().await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mismatch_never_names_the_expected_version() {
    let cluster = Cluster::start(1, []);
    let client = connect(&cluster, 1).await;
    let create = async || {
        for _ in 0..150 {
            match client.compare_and_swap("/brief", 0, "x").await {
                Ok(_) => client.remove_file("/brief").await.expect("a removal"),
                Err(error) => assert!(matches!(error.kind(), ErrorKind::VersionMismatch { current: 1.. }), "{error}"),
            }
        }
    };
    futures_util::future::join_all((0..6).map(|_| create())).await;
}
