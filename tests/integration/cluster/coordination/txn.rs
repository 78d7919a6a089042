use super::*;
use crate::common::xattr;
use keelfs::client::{ConnectOptions, Transaction};
use rustix::io::Errno;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;

/// Holds [A10].
#[test]
fn a_transaction_of_the_command_line_is_made_as_a_whole_or_not_at_all() {
    if !rustix::process::geteuid().is_root() {
        return crate::common::skip("only root can set quotas");
    }
    let cluster = Cluster::start_with(3, [1], &["--tls"]);
    let (at, large) = (|name: &str| cluster.at(1).join("team").join(name), "0123456".repeat(400_000));
    fs::create_dir(at("")).expect("a directory");
    xattr::set(&at(""), "quota", "6M").expect("a quota");
    let key = limited_key(&cluster, "key", &[]);
    let txn = |words: &str| finished(&cluster, &format!("txn {key} {words}"));
    for (name, content) in [("large", &large[..]), ("small", "small")] {
        fs::write(cluster.outside(name), content).expect("a file");
    }
    fs::set_permissions(cluster.outside("small"), PermissionsExt::from_mode(0o600)).expect("a mode");
    let printed = txn(r"--if a=0 --write a=large --write b\=c=small").expect_success().stdout;
    let versions = ["a", "b=c"].map(|name| xattr::version(&at(name)).expect("a version"));
    assert_eq!(printed, format!("{}\t/a\n{}\t/b=c\n", versions[0], versions[1]));
    assert_eq!((text(&at("a")), at("b=c").metadata().expect("a stat").mode() & 0o777), (large.clone(), 0o600));

    expect_exit(&txn("--if a=1 --rm a"), 3, &format!("/a has version {}, not 1", versions[0]));
    expect_exit(&txn("--if-token a=1 --rm a"), 3, "/a has no exclusive lock with token 1");
    expect_exit(&txn("--write a=small --rm missing"), 4, "cannot remove /missing");
    expect_exit(&txn("--write c=large --write d=large"), 1, "cannot write /d: a quota");
    expect_exit(&txn("--mv a=d --write d/e=small"), 2, "/d/e is changed after /d is renamed");
    expect_exit(&txn("--rm ../outside"), 2, "no mount");
    expect_exit(&txn("--rm /../outside"), 2, "'..'");
    expect_exit(&txn("--read a=x --read a=x"), 2, "a local file of its own");
    let reading = limited_key(&cluster, "reading", &["--read-only"]);
    expect_exit(&finished(&cluster, &format!("txn {reading} --rm a")), 1, "may only read");
    assert_eq!((fs::read_dir(at("")).expect("a listing").count(), text(&at("a"))), (2, large.clone()));

    // The order of different options counts. Other names of a file show its new content.
    fs::hard_link(at("b=c"), at("link")).expect("a link");
    finished(&cluster, "backup --to full.tar").expect_success();
    txn(r"--mv a=old --write a=small --rm old --write b\=c=large").expect_success();
    finished(&cluster, &format!("txn {reading} --read a=one --read link=two")).expect_success();
    assert_eq!([text(&cluster.outside("one")), text(&cluster.outside("two"))], ["small", &large]);
    finished(&cluster, "backup --since full.tar --to more.tar").expect_success();
    finished(&cluster, "restore full.tar /copy --then more.tar").expect_success();
    assert_eq!(["a", "link"].map(|name| text(&cluster.at(1).join("copy/team").join(name))), ["small", &large]);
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
