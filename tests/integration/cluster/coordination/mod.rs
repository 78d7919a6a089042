//! `keelfs lock`, `keelfs watch`, `keelfs txn`, the mount option `notify`, and the recipes.

mod holders;
mod lock;
mod notify;
mod recipes;
mod txn;
mod watch;

use crate::common::process::{Finished, run, wait};
use crate::common::{Cluster, PATIENCE, keelfs, wait_for};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// A subcommand on this cluster, in the directory of the test. The words are separated by spaces.
fn command(cluster: &Cluster, line: &str) -> Command {
    let (mut command, mut words) = (keelfs(), line.split(' '));
    command.current_dir(cluster.outside("")).args(words.next());
    if !line.contains("--node") {
        command.arg("--dir").arg(cluster.directory());
    }
    command.args(words);
    command
}

fn finished(cluster: &Cluster, line: &str) -> Finished {
    run(&mut command(cluster, line), None, PATIENCE)
}

#[track_caller]
fn expect_exit(finished: &Finished, code: i32, message: &str) {
    let is_right = finished.status.and_then(|status| status.code()) == Some(code) && finished.stderr.contains(message);
    assert!(is_right, "{}: {:?}: {}", finished.what, finished.status, finished.stderr);
}

/// Creates a key for `/team`, and returns the words that use it.
fn scoped_certificate(cluster: &Cluster, name: &str, more: &[&str]) -> String {
    let words = ["keys", "client", "cluster/keys/authority", name, "--path", "/team"];
    run(keelfs().current_dir(cluster.outside("")).args(words).args(more), None, PATIENCE).expect_success();
    format!("--node {} --tls {name}", cluster.address(1))
}

fn text(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// A process that is killed when the test ends.
struct Running {
    child: Child,
    output: PathBuf,
}

impl Running {
    fn start(cluster: &Cluster, name: &str, command: &mut Command) -> Running {
        let output = cluster.outside(name);
        let child = command.stdin(Stdio::null()).stdout(File::create(&output).expect("a file")).spawn();
        Running { child: child.expect("a process"), output }
    }

    /// Its complete lines, once one of them contains this text.
    fn lines_until(&self, last: &str) -> Vec<String> {
        let output =
            wait_for(last, || Some(text(&self.output)).filter(|all| all.contains(last) && all.ends_with('\n')));
        output.lines().map(String::from).collect()
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("a signal");
    }

    fn exit_code(&mut self) -> Option<i32> {
        wait(&mut self.child, PATIENCE).expect("its end").code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = (self.child.kill(), self.child.wait());
    }
}
