use super::*;
use keelfs::client::{ConnectOptions, ErrorKind, EventKind, WatchOptions};

/// A watcher that has begun. The path must exist.
fn watch(cluster: &Cluster, name: &str, words: &str) -> Running {
    let watcher = Running::start(cluster, name, &mut command(cluster, &format!("watch --initial {words}")));
    watcher.lines_until("create");
    watcher
}

fn without_index(lines: &[String]) -> Vec<String> {
    lines.iter().map(|line| line.split_once('\t').expect("fields").1.replace('\t', " ")).collect()
}

/// Holds [W1], [W2].
#[test]
fn each_change_is_a_line_and_a_scoped_certificate_sees_only_its_directory() {
    let cluster = Cluster::start_with(3, [1], &["--tls"]);
    let at = |path: &str| cluster.at(1).join(path);
    ["team", "other", "other/d"].iter().for_each(|name| fs::create_dir(at(name)).expect("a directory"));
    let key = scoped_certificate(&cluster, "key", &["--read-only"]);
    let (all, limited) = (watch(&cluster, "all", "/team"), watch(&cluster, "limited", &format!("/ {key}")));
    fs::write(at("team/a"), "one").expect("a write");
    all.lines_until("close");
    fs::create_dir(at("other/secret")).expect("a directory");
    fs::rename(at("team/a"), at("team/new\n\\line")).expect("a rename");
    fs::rename(at("team/new\n\\line"), at("other/a")).expect("a rename");
    fs::rename(at("other/d"), at("team/d")).expect("a rename");
    crate::common::xattr::set(&at("team/d"), "ttl", "100ms").expect("an expiry");
    let expected = [
        "create /team",
        "create /team/a",
        "write /team/a",
        "close /team/a",
        r"rename /team/new\n\\line /team/a",
        r"remove /team/new\n\\line",
        "create /team/d",
        "rescan /team/d",
        "attributes /team/d",
        "remove /team/d",
    ];
    let lines = all.lines_until("remove\t/team/d");
    assert_eq!(without_index(&lines), expected);
    let inside = expected.map(|line| line.replace("/team/", "/").replace("/team", "/"));
    assert_eq!(without_index(&limited.lines_until("remove\t/d")), inside);

    let index = |line: usize| lines[line].split('\t').next().expect("an index").parse::<u64>().expect("a number");
    let resumed = Running::start(
        &cluster,
        "resumed",
        &mut command(&cluster, &format!("watch /team --json --since {}", index(3))),
    );
    let first: serde_json::Value = serde_json::from_str(&resumed.lines_until("remove")[0]).expect("JSON");
    let rename = serde_json::json!({
        "index": index(4), "event": "rename", "path": "/team/new\n\\line", "from": "/team/a", "version": index(2)
    });
    assert_eq!(first, rename);
    expect_exit(&finished(&cluster, "watch / --since 999999"), 2, "the log ends at entry");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_event_is_lost_or_repeated_when_nodes_fail_and_history_that_is_gone_is_an_error() {
    let cluster = Cluster::start(3, []);
    let connect = async |node| ConnectOptions::new().nodes(&cluster.address(node)).timeout(PATIENCE).connect().await;
    let (writer, reader) = (connect(1).await.expect("a client"), connect(2).await.expect("a client"));
    let mut watcher = reader.watch("/file", WatchOptions::new()).await.expect("a watcher");
    let (mut written, mut seen) = (Vec::new(), Vec::new());
    for node in [2, 3, 1] {
        for round in 0..20 {
            written.push(writer.write("/file", "x").await.expect("a write"));
            if round == 10 {
                cluster.kill(&[node]);
            }
        }
        while seen.last() != written.last() {
            let events = watcher.next().await.expect("events");
            seen.extend(events.iter().filter(|event| event.kind == EventKind::Write).map(|event| event.version));
        }
        cluster.restart(&[node]);
    }
    assert_eq!(seen, written);

    // Long paths fill the history soon. The watcher of the command line is stopped meanwhile.
    let deep = format!("/{}", "x".repeat(250)).repeat(16);
    writer.create_dir_all(&deep).await.expect("directories");
    let exec =
        Running::start(&cluster, "exec", command(&cluster, "watch /file --exec").arg(include_str!("watch/kinds.sh")));
    exec.lines_until("end");
    exec.signal(Signal::STOP);
    // Its request in progress ends with this event.
    writer.write("/file", "x").await.expect("a write");
    for _ in 0..45 {
        let writes = (0..50).map(|name| writer.write(format!("{deep}/{name}"), ""));
        futures_util::future::try_join_all(writes).await.expect("writes");
    }
    cluster.expect_agreement();
    assert!(matches!(watcher.next().await.expect_err("a gap").kind(), ErrorKind::HistoryGone { .. }));
    expect_exit(&finished(&cluster, "watch /file --since 1"), 7, "only the events after entry");
    exec.signal(Signal::CONT);
    exec.lines_until("end\nrescan\nend");
}

#[test]
fn an_initial_listing_has_a_limit() {
    use rustix::fs::{Mode, OFlags, mkdirat, openat};
    let cluster = Cluster::start(1, [1]);
    // The paths of nested directories take the square of their number.
    let (name, mut directory) = ("x".repeat(255), File::open(cluster.at(1)).expect("the root").into());
    for _ in 0..3000 {
        let parent: std::os::fd::OwnedFd = directory;
        mkdirat(&parent, &name, Mode::RWXU).expect("a directory");
        directory = openat(&parent, &name, OFlags::CLOEXEC, Mode::empty()).expect("that directory");
    }
    expect_exit(&finished(&cluster, "watch / --initial"), 2, "watch the directories in it one by one");
}

#[test]
fn a_command_runs_after_changes_but_never_twice_at_a_time() {
    let cluster = Cluster::start(1, [1]);
    let script = include_str!("watch/slow.sh");
    let mut watcher = Running::start(&cluster, "runs", command(&cluster, "watch / --exec").arg(script));
    watcher.lines_until("rescan");
    let names = ["a", "b", "$(touch injected)"];
    names.iter().for_each(|name| fs::create_dir(cluster.at(1).join(name)).expect("a directory"));
    fs::write(cluster.outside("go"), "").expect("a file");
    let lines = watcher.lines_until("injected)\nend");
    let lines: Vec<_> = lines.iter().map(|line| line.rsplit('\t').next().expect("a field")).collect();
    assert_eq!(lines, ["/", "end", "/a", "/b", "/$(touch injected)", "end"]);
    assert!(!cluster.outside("injected").exists());

    fs::remove_file(cluster.outside("go")).expect("an unlink");
    fs::create_dir(cluster.at(1).join("last")).expect("a directory");
    watcher.lines_until("/last");
    watcher.signal(Signal::TERM);
    fs::write(cluster.outside("go"), "").expect("a file");
    assert_eq!((watcher.exit_code(), cluster.outside("running").exists()), (Some(0), false));
}

/// Holds [W1].
#[tokio::test(flavor = "multi_thread")]
async fn the_events_of_a_failed_command_become_one_rescan() {
    let cluster = Cluster::start(1, []);
    let client = ConnectOptions::new().nodes(&cluster.address(1)).timeout(PATIENCE).connect().await.expect("a client");
    let script = include_str!("watch/failing.sh");
    let watcher = Running::start(&cluster, "runs", command(&cluster, "watch / --exec").arg(script));
    watcher.lines_until("rescan");
    let run_for = async |path: &str, fails: bool| {
        let broken = cluster.outside("broken");
        if fails { fs::write(broken, "") } else { fs::remove_file(broken).or(Ok(())) }.expect("a switch");
        client.create_dir(path).await.expect("a directory");
        let mut lines = watcher.lines_until(path);
        lines.retain(|line| !line.starts_with("failed"));
        without_index(&lines)
    };

    run_for("/a", true).await;
    run_for("/b", true).await;
    run_for("/c", false).await;
    assert_eq!(run_for("/d", false).await, ["rescan /", "rescan /", "create /c", "create /d"]);
}
