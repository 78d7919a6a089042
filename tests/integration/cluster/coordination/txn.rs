use super::*;
use crate::common::xattr;
use keelfs::client::{ConnectOptions, Transaction};
use rustix::io::Errno;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;

/// A cluster with the directory `/team`, and a certificate that is scoped to it. The local files `large` and `small`
/// were written to `a` and `b=c` there, by one transaction.
struct Team {
    cluster: Cluster,
    certificate: String,
    /// The output of that transaction.
    printed: String,
}

impl Team {
    /// `None`: the test is skipped.
    fn start() -> Option<Team> {
        if !rustix::process::geteuid().is_root() {
            crate::common::skip("only root can set quotas");
            return None;
        }
        let cluster = Cluster::start_with(3, [1], &["--tls"]);
        let directory = cluster.at(1).join("team");
        fs::create_dir(&directory).expect("a directory");
        xattr::set(&directory, "quota", "6M").expect("a quota");
        let certificate = scoped_certificate(&cluster, "key", &[]);

        fs::write(cluster.outside("large"), large()).expect("a file");
        fs::write(cluster.outside("small"), "small").expect("a file");
        fs::set_permissions(cluster.outside("small"), PermissionsExt::from_mode(0o600)).expect("a mode");
        let first = format!(r"txn {certificate} --if /a=0 --write /a=large --write /b\=c=small");
        let printed = finished(&cluster, &first).expect_success().stdout;
        Some(Team { cluster, certificate, printed })
    }

    fn at(&self, name: &str) -> PathBuf {
        self.cluster.at(1).join("team").join(name)
    }

    fn txn(&self, words: &str) -> Finished {
        finished(&self.cluster, &format!("txn {} {words}", self.certificate))
    }

    fn read_only_txn(&self, words: &str) -> Finished {
        let certificate = scoped_certificate(&self.cluster, "reading", &["--read-only"]);
        finished(&self.cluster, &format!("txn {certificate} {words}"))
    }
}

/// More than one entry can carry.
fn large() -> String {
    "0123456".repeat(400_000)
}

/// Holds [A10].
#[test]
fn a_transaction_of_the_command_line_writes_all_files_and_prints_their_versions() {
    let Some(team) = Team::start() else { return };
    let versions = ["a", "b=c"].map(|name| xattr::version(&team.at(name)).expect("a version"));
    assert_eq!(team.printed, format!("{}\t/a\n{}\t/b=c\n", versions[0], versions[1]));
    assert_eq!(text(&team.at("a")), large());
    assert_eq!(team.at("b=c").metadata().expect("a stat").mode() & 0o777, 0o600);
}

/// Holds [A10].
#[test]
fn a_refused_transaction_says_why_and_changes_nothing() {
    let Some(team) = Team::start() else { return };
    let version = xattr::version(&team.at("a")).expect("a version");
    expect_exit(&team.txn("--if /a=1 --rm /a"), 3, &format!("/a has version {version}, not 1"));
    expect_exit(&team.txn("--if-token /a=1 --rm /a"), 3, "/a has no exclusive lock with token 1");
    expect_exit(&team.txn("--write /a=small --rm /missing"), 4, "cannot remove /missing");
    expect_exit(&team.txn("--write /c=large --write /d=large"), 1, "cannot write /d: a quota");
    expect_exit(&team.txn("--mv /a=/d --write /d/e=small"), 2, "/d/e is changed after /d is renamed");
    expect_exit(&team.txn("--rm ../outside"), 2, "no mount");
    expect_exit(&team.txn("--rm /../outside"), 2, "'..'");
    expect_exit(&team.txn("--read /a=x --read /a=x"), 2, "a local file of its own");
    expect_exit(&team.read_only_txn("--rm /a"), 1, "may only read");

    assert_eq!(fs::read_dir(team.at("")).expect("a listing").count(), 2);
    assert_eq!(text(&team.at("a")), large());
    team.cluster.expect_agreement();
}

#[test]
fn the_steps_of_a_transaction_keep_their_order_and_reach_hard_links_and_backups() {
    let Some(team) = Team::start() else { return };
    let cluster = &team.cluster;
    fs::hard_link(team.at("b=c"), team.at("link")).expect("a link");
    finished(cluster, "backup --to full.tar").expect_success();

    team.txn(r"--mv /a=/old --write /a=small --rm /old --write /b\=c=large").expect_success();
    team.read_only_txn("--read /a=one --read /link=two").expect_success();
    assert_eq!(text(&cluster.outside("one")), "small");
    assert_eq!(text(&cluster.outside("two")), large());

    finished(cluster, "backup --since full.tar --to more.tar").expect_success();
    finished(cluster, "restore full.tar /copy --then more.tar").expect_success();
    let restored = cluster.at(1).join("copy/team");
    assert_eq!(text(&restored.join("a")), "small");
    assert_eq!(text(&restored.join("link")), large());
    cluster.expect_agreement();
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_see_no_half_while_many_write() {
    let cluster = Cluster::start(3, []);
    let client = ConnectOptions::new().nodes(&cluster.address(2)).timeout(PATIENCE).connect().await.expect("a client");
    let paths = ["/a", "/b", "/c"];
    let write_and_read = async |writer: u8| {
        let mut last = [0; 3];
        for round in 0..25 {
            client
                .commit(&paths.iter().fold(Transaction::new(), |all, path| all.write(path, [writer, round])))
                .await
                .expect("a commit");
            let files = client.read_together(&paths).await.expect("the files");
            assert!(files.iter().all(|file| file.bytes == files[0].bytes), "{files:?}");
            for (file, last) in files.iter().zip(&mut last) {
                assert!(file.version > std::mem::replace(last, file.version));
            }
        }
    };
    futures_util::future::join_all((0..12).map(write_and_read)).await;
    cluster.expect_agreement();
}

#[test]
fn the_attribute_changes_entries_with_the_permissions_of_its_caller() {
    let cluster = Cluster::start(3, [1, 2]);
    let directory = cluster.at(1).join("d");
    fs::create_dir(&directory).expect("a directory");
    ["a", "b", "new-a", "new-b"].iter().for_each(|name| fs::write(directory.join(name), name).expect("a file"));
    let version = xattr::version(&directory.join("a")).expect("a version");
    let value =
        |version| format!(r#"[{{"if":"a","version":{version}}},{{"mv":"new-a","to":"a"}},{{"mv":"new-b","to":"b"}}]"#);
    for (value, errno) in [
        (&value(1)[..], Errno::BUSY),
        (r#"[{"rm":"a"},{"rm":"missing"}]"#, Errno::NOENT),
        (r#"[{"rm":"../d"}]"#, Errno::INVAL),
        (r#"[{"rm":"a","version":1}]"#, Errno::INVAL),
    ] {
        assert_eq!(xattr::set(&directory, "txn", value), Err(errno), "{value}");
    }
    xattr::set(&directory, "txn", &value(version)).expect("a transaction");
    for node in [1, 2] {
        assert_eq!(
            ["a", "b", "new-a"].map(|name| text(&cluster.at(node).join("d").join(name))),
            ["new-a", "new-b", ""]
        );
    }
    if !rustix::process::geteuid().is_root() {
        return crate::common::skip("only root can become another user");
    }
    fs::set_permissions(cluster.outside(""), PermissionsExt::from_mode(0o755)).expect("a mode");
    for (mode, name) in
        [0o755, 0o776, 0o1777, 0o777].into_iter().flat_map(|mode| [(mode, "keelfs.txn"), (mode, "user.keelfs.txn")])
    {
        fs::write(directory.join("a"), "").expect("a file");
        fs::set_permissions(&directory, PermissionsExt::from_mode(mode)).expect("a mode");
        let mut set = Command::new("setfattr");
        set.uid(1234).gid(1234).args(["-n", name, "-v", r#"[{"rm":"a"}]"#]).arg(&directory);
        let is_done = run(&mut set, None, PATIENCE).succeeded();
        assert_eq!((is_done, !directory.join("a").exists()), (mode == 0o777, mode == 0o777), "{name} {mode:o}");
    }
}
