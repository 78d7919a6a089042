//! Keys that are revoked while their holders are connected, and keys that are limited to a part of the tree.

use crate::cluster::shell::script;
use crate::common::process::Finished;
use crate::common::{Cluster, keelfs, wait_for};
use keelfs_net::{Identity, Keys, Link, Message, NetError, Purpose, Start};
use std::fs::{self, File};
use std::io::{Read, Seek, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// Create the keys of a client of this cluster, in the directory of the test.
fn client_keys(cluster: &Cluster, name: &str, more: &[&str]) -> String {
    let (authority, to) = (text(&cluster.directory().join("keys/authority")), text(&cluster.outside(name)));
    cluster.keelfs(&[&["keys", "client", &authority, &to], more].concat()).expect_success();
    to
}

/// Run a command with these keys.
fn with(cluster: &Cluster, keys: &str, words: &[&str]) -> Finished {
    cluster.keelfs(&[words, &["--tls", keys, "--node", &cluster.address(1)]].concat())
}

fn expect_refused(finished: &Finished, why: &str) {
    assert!(!finished.succeeded() && finished.stderr.contains(why), "{}: {}", finished.what, finished.stderr);
}

/// A mount of the whole cluster with keys of its own.
struct Mount<'a> {
    cluster: &'a Cluster,
    at: std::path::PathBuf,
    process: Child,
}

impl<'a> Mount<'a> {
    fn start(cluster: &'a Cluster, name: &str, keys: &str) -> Mount<'a> {
        let at = cluster.outside(name);
        fs::create_dir(&at).expect("a mount point");
        let nodes = [1, 2, 3].map(|node| cluster.address(node)).join(",");
        let mut command = keelfs();
        command
            .args(["mount", &nodes, &text(&at), "--tls", keys, "-o", "soft,timeout=5s,nosharecache"])
            .stdin(Stdio::null());
        let process = command.spawn().expect("a process");
        let mount = Mount { cluster, at, process };
        wait_for("the mount", || crate::common::is_mounted(&mount.at).then_some(()));
        mount
    }
}

impl Drop for Mount<'_> {
    fn drop(&mut self) {
        self.cluster.keelfs(&["umount", "--lazy", &text(&self.at)]);
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Holds [K1].
#[test]
fn a_revoked_key_loses_its_connections_and_all_others_keep_theirs() {
    let cluster = Cluster::start_with(3, [1], &["--tls"]);
    fs::write(cluster.at(1).join("file"), "one").expect("a write");
    let stolen = client_keys(&cluster, "stolen", &[]);
    let mount = Mount::start(&cluster, "thief", &stolen);
    assert_eq!(fs::read_to_string(mount.at.join("file")).expect("a read"), "one");
    let keys = cluster.directory().join("keys");
    let revoked = cluster.keelfs(&["keys", "revoke", &text(&keys.join("authority")), &stolen]).expect_success();
    assert!(revoked.stdout.contains("1 revoked certificate"), "{}", revoked.stdout);
    for node in 1..=3 {
        fs::copy(keys.join("authority/revoked.pem"), keys.join(format!("node-{node}/revoked.pem"))).expect("a copy");
        cluster.signal(node, "HUP");
    }
    for node in 1..=3 {
        let refused = || {
            let address = cluster.address(node);
            let tried = cluster.keelfs(&["stat", "/file", "--tls", &stolen, "--node", &address]);
            (!tried.succeeded() && tried.stderr.contains("key was revoked")).then_some(())
        };
        wait_for("the node to refuse the key", refused);
    }
    assert!(fs::read(mount.at.join("file")).is_err(), "the mount still works");
    fs::write(cluster.at(1).join("file"), "two").expect("the others still write");
    let client = text(&keys.join("client"));
    assert_eq!(with(&cluster, &client, &["read", "/file"]).expect_success().stdout, "two");
    expect_refused(&with(&cluster, &stolen, &["read", "/file"]), "the caller's key was revoked");
    drop(mount);

    // A restarted node knows the list, and does not start with a damaged one.
    cluster.kill(&[2]);
    cluster.restart(&[2]);
    let list = keys.join("node-2/revoked.pem");
    let whole = fs::read(&list).expect("the list");
    cluster.kill(&[2]);
    fs::write(&list, &whole[..whole.len() / 2]).expect("half a list");
    let failed = cluster.command(["restart".into(), "2".into()]);
    expect_refused(&failed, "revoked.pem is damaged or incomplete");
    fs::write(&list, whole).expect("the list");
    cluster.restart(&[2]);
    cluster.expect_agreement();
}

/// One of each request, in hexadecimal; responses follow.
const REQUESTS: &str = include_str!("../../../fixtures/client-messages.txt");
/// The response `not permitted`.
const DENIED: &str = "12000c";
/// What a client with a scoped certificate gets for each of [`REQUESTS`]: how the response begins, or an empty text if the
/// node refuses the message. Add a decision for each new request.
const ANSWERS: [(&str, &str); 23] = [
    ("Propose", DENIED),
    ("Submit, in the session of another client", "0100"),
    ("ReadIndex", DENIED),
    ("RunQuery", "05"),
    ("ReadFile, of a file outside", "060101"),
    ("FetchBody", DENIED),
    ("GetCapacity", "08"),
    ("GetWritable", DENIED),
    ("GetOrphans, of another session", "0a00"),
    ("AwaitChange, which nobody sends", "03"),
    ("GetStatus", "0b"),
    ("GetHash", DENIED),
    ("GetMembers", DENIED),
    ("GetRoster", "0e"),
    ("ChangeMembers", "0f01"),
    ("CheckState", DENIED),
    ("StartScrub", DENIED),
    ("TestAddress", DENIED),
    ("ConfirmIndex", DENIED),
    ("RenewLease", ""),
    ("LeasedQuery", ""),
    ("LeasedRead", ""),
    ("RunQuery, confirmed", "05"),
];

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Vec<u8> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).expect("a byte")).collect()
}

/// Send one of each request with these keys.
fn expect_decisions(cluster: &Cluster, keys: &str) {
    let own = Identity {
        cluster: Default::default(),
        node: None,
        start: Start::default(),
        keys: Some(Keys::load(Path::new(keys)).expect("keys")),
    };
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let link = runtime
        .block_on(async { Link::new(own, cluster.address(1).parse().expect("an address"), None, Purpose::Client) });
    for ((request, expected), line) in ANSWERS.iter().zip(REQUESTS.lines()) {
        let message = Message { kind: 64, header: unhex(line).into(), body: Default::default() };
        let deadline = Instant::now() + Duration::from_secs(30);
        match runtime.block_on(async { link.call(message, deadline).await }) {
            Ok(response) => {
                let response = hex(&response.header);
                assert!(!expected.is_empty() && response.starts_with(expected), "{request}: {response}");
                let mount = hex(cluster.at(1).as_os_str().as_encoded_bytes());
                assert!(!response.contains(&mount), "{request} shows where the tree is mounted");
            }
            Err(NetError::Refused { .. }) => assert_eq!(*expected, "", "{request}"),
            Err(other) => panic!("{request}: {other}"),
        }
    }
}

fn errno<T: std::fmt::Debug>(result: std::io::Result<T>) -> i32 {
    result.expect_err("this must fail").raw_os_error().expect("an error number")
}

/// Holds [K2].
#[test]
fn a_scoped_certificate_shows_one_directory_as_the_whole_tree() {
    let cluster = Cluster::start_with(3, [1], &["--tls"]);
    let tree = cluster.at(1);
    // The requests below name the first inode.
    fs::write(tree.join("secret"), "secret").expect("a file");
    fs::create_dir_all(tree.join("team a/sub")).expect("a directory");
    fs::write(tree.join("team a/shared"), "shared").expect("a file");
    fs::hard_link(tree.join("team a/shared"), tree.join("elsewhere")).expect("a link");
    let keys = client_keys(&cluster, "team", &["--path", "/team a"]);
    expect_decisions(&cluster, &keys);

    // Commands
    let run = |words: &[&str]| with(&cluster, &keys, words);
    assert_eq!(run(&["read", "/shared"]).expect_success().stdout, "shared");
    expect_refused(&run(&["read", "/secret"]), "no such file");
    expect_refused(&run(&["ls", "/team a"]), "no such file");
    run(&["mkdir", "/made"]).expect_success();
    assert!(tree.join("team a/made").is_dir());
    expect_refused(&run(&["member", "remove", "3"]), "does not allow it");

    // A mount
    let mount = Mount::start(&cluster, "limited", &keys);
    let at = |name: &str| mount.at.join(name);
    let mut names: Vec<_> =
        fs::read_dir(&mount.at).expect("a list").map(|entry| entry.expect("an entry").file_name()).collect();
    names.sort();
    assert_eq!(names, ["made", "shared", "sub"]);
    assert_eq!(fs::metadata(at("shared")).expect("attributes").nlink(), 1, "the other name is outside");
    fs::write(at("sub/new"), "new").expect("a write");
    fs::rename(at("sub/new"), at("new")).expect("a rename");
    assert_eq!(fs::read_to_string(tree.join("team a/new")).expect("a read"), "new");
    fs::write(tree.join("team a/new"), "newer").expect("a write");
    assert_eq!(fs::read_to_string(at("new")).expect("a read"), "newer");

    // Deleted files stay usable while they are open, those that were moved out do not.
    let mut scratch = File::options().read(true).write(true).create_new(true).open(at("scratch")).expect("a file");
    scratch.write_all(b"one").expect("a write");
    fs::remove_file(at("scratch")).expect("a removal");
    scratch.write_all(b" two").expect("a write");
    scratch.rewind().expect("a seek");
    let mut content = String::new();
    scratch.read_to_string(&mut content).expect("a read");
    assert_eq!(content, "one two");
    let mut moved = File::open(at("new")).expect("a file");
    fs::rename(tree.join("team a/new"), tree.join("new")).expect("a rename");
    fs::write(tree.join("new"), "secret").expect("a write");
    assert_eq!(errno(moved.read(&mut [0; 9])), libc::ESTALE);

    // The path decides, not the directory.
    fs::rename(tree.join("team a"), tree.join("renamed")).expect("a rename");
    assert!(fs::read_dir(&mount.at).is_err());
    fs::create_dir(tree.join("team a")).expect("a directory");
    fs::write(at("first"), "first").expect("a write");
    assert!(tree.join("team a/first").exists());
    cluster.expect_agreement();
}

/// Holds [K2].
#[test]
fn a_read_only_key_reads_everything_and_changes_nothing() {
    let cluster = Cluster::start_with(3, [1], &["--tls"]);
    fs::write(cluster.at(1).join("file"), "one").expect("a write");
    let keys = client_keys(&cluster, "reader", &["--read-only"]);
    let run = |words: &[&str]| with(&cluster, &keys, words);
    assert_eq!(run(&["read", "/file"]).expect_success().stdout, "one");
    run(&["status"]).expect_success();
    run(&["check"]).expect_success();
    for change in [&["rm", "/file"][..], &["mkdir", "/new"], &["ttl", "/file", "1h"], &["mv", "/file", "/other"]] {
        expect_refused(&run(change), "may only read");
    }
    let mount = Mount::start(&cluster, "reading", &keys);
    let file = mount.at.join("file");
    assert_eq!(fs::read_to_string(&file).expect("a read"), "one");
    assert_eq!(errno(fs::write(&file, "two")), libc::EROFS);
    assert_eq!(errno(fs::remove_file(&file)), libc::EROFS);
    fs::write(cluster.at(1).join("file"), "two").expect("a write");
    assert_eq!(fs::read_to_string(&file).expect("a read"), "two");
}

#[test]
fn every_command_works_with_a_scoped_certificate() {
    script(&Cluster::start_with(3, [1], &["--tls"]), include_str!("keys/limited.sh"));
}

/// Holds [K1].
#[test]
fn connections_end_with_their_authority_and_with_their_key() {
    script(&Cluster::start_with(1, [], &["--tls"]), include_str!("keys/connections.sh"));
}

#[test]
fn nodes_that_accept_different_keys_are_reported() {
    script(&Cluster::start_with(3, [], &["--tls"]), include_str!("keys/differing.sh"));
}

#[test]
fn new_keys_use_the_curve_p256() {
    script(&Cluster::start(1, []), include_str!("keys/curve.sh"));
}

#[test]
fn all_keys_of_a_file_are_revoked_or_none() {
    script(&Cluster::start(1, []), include_str!("keys/revoke-several.sh"));
}

#[test]
fn a_revocation_does_not_wait_for_ever_for_the_authority() {
    script(&Cluster::start(1, []), include_str!("keys/locked-authority.sh"));
}
