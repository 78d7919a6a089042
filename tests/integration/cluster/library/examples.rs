//! The programs of `examples`, with the arguments that docs/library.md shows.

#[path = "../../../../examples/counter.rs"]
mod counter;
#[path = "../../../../examples/watch.rs"]
mod watch;

use crate::cluster::manual::page;
use crate::common::process::run;
use crate::common::{Cluster, PATIENCE, wait_for};
use std::fs::{self, File};
use std::process::Command;

#[test]
#[ignore = "a process that another test starts, not a test"]
fn run_counter() {
    counter::main().expect("the example");
}

#[test]
#[ignore = "a process that another test starts, not a test"]
fn run_watch() {
    watch::main().expect("the example");
}

/// The harness takes the example's argument for a filter that matches no test.
fn example(cluster: &Cluster, name: &str, argument: &str) -> Command {
    assert!(page("docs/library.md").contains(&format!("`cargo run --example {name} -- {argument}`")));
    let test = format!("cluster::library::examples::run_{name}");
    let mut program = Command::new(std::env::current_exe().expect("this program"));
    program.args([argument, "--exact", &test, "--ignored", "--nocapture"]);
    program.env("KEELFS_NODES", cluster.address(1)).env_remove("KEELFS_TLS");
    program
}

#[test]
fn concurrent_counters_lose_no_increment() {
    let cluster = Cluster::start(1, [1]);
    std::thread::scope(|scope| {
        for _ in 0..5 {
            let mut counter = example(&cluster, "counter", "/visits");
            scope.spawn(move || run(&mut counter, None, PATIENCE).expect_success());
        }
    });
    assert_eq!(fs::read(cluster.at(1).join("visits")).expect("the file"), b"5\n");
}

#[test]
fn the_watcher_prints_old_files_and_changes() {
    let cluster = Cluster::start(1, [1]);
    let old = cluster.at(1).join("inbox/old");
    fs::create_dir_all(&old).expect("a directory");
    let output = cluster.outside("output");
    let mut command = example(&cluster, "watch", "/inbox");
    let mut watcher = command.stdout(File::create(&output).expect("a file")).spawn().expect("a process");
    let expect_line = |line| wait_for(line, || fs::read_to_string(&output).ok().filter(|text| text.contains(line)));
    let checked = std::panic::catch_unwind(|| {
        expect_line("/inbox/old exists\n");
        fs::remove_dir(&old).expect("a removal");
        expect_line("/inbox/old was removed\n");
    });
    watcher.kill().expect("a signal");
    watcher.wait().expect("its end");
    checked.expect("both lines");
}
