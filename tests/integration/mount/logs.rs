//! Where a mount in the background writes its log, and what it warns of. Each case runs in its own mount namespace, in
//! which the test provides the journal and syslog. Only root can make such a namespace.

use super::commands::Cluster;
use crate::common::{PATIENCE, lacks};
use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixDatagram, UnixListener};
use std::path::{Path, PathBuf};
use std::process::Command;

const MOUNT: &str = include_str!("logs/warning.sh");
const WITHOUT_PTRACE: &str = include_str!("logs/without-ptrace.sh");

struct Machine {
    cluster: Cluster,
    directory: PathBuf,
}

impl Machine {
    fn new() -> Option<Machine> {
        if !rustix::process::geteuid().is_root() {
            crate::common::skip("only root can make a mount namespace");
            return None;
        }
        let mut cluster = Cluster::new();
        cluster.start();
        let directory = cluster.directory.path().to_owned();
        for name in ["run/systemd/journal", "log", "dev", "m", "other"] {
            fs::create_dir_all(directory.join(name)).expect("a directory");
        }
        let devices = ["/dev/fuse", "/dev/null", "/dev/urandom"];
        let copied = Command::new("cp").arg("-a").args(devices).arg(directory.join("dev")).status();
        assert!(copied.expect("cp").success());
        Some(Machine { cluster, directory })
    }

    fn mount(&self) -> String {
        self.run(MOUNT)
    }

    fn run(&self, commands: &str) -> String {
        let mut script = Command::new("unshare");
        script
            .args(["-m", "sh", "-eux", "-c", commands])
            .env("DIR", &self.directory)
            .env("KEELFS", env!("CARGO_BIN_EXE_keelfs"));
        script.env("NODE", self.cluster.address.to_string()).env_remove("JOURNAL_STREAM");
        let output = script.output().expect("unshare");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

#[test]
fn a_mount_logs_to_the_journal() {
    let Some(machine) = Machine::new() else { return };
    let journal = UnixListener::bind(machine.directory.join("run/systemd/journal/stdout")).expect("a journal");
    let reader = std::thread::spawn(move || {
        let (stream, _) = journal.accept().expect("a stream");
        stream.set_read_timeout(Some(PATIENCE)).expect("a deadline");
        BufReader::new(stream).lines().map(|line| line.expect("a line")).collect::<Vec<_>>()
    });
    assert!(machine.mount().contains("its log is the journal"));
    let lines = reader.join().expect("the journal");
    assert_eq!(lines[..3], ["keelfs", "", "6"], "the header, as systemd-cat sends it");
    assert!(lines[7..].iter().any(|line| line.starts_with("<4>") && line.contains("'strictatime'")), "{lines:?}");
    assert_eq!(fs::read_dir(machine.directory.join("log")).expect("the logs").count(), 0);
}

#[test]
fn without_a_journal_a_mount_logs_to_syslog() {
    let Some(machine) = Machine::new() else { return };
    let syslog = UnixDatagram::bind(machine.directory.join("dev/log")).expect("a syslog");
    syslog.set_read_timeout(Some(PATIENCE)).expect("a deadline");
    assert!(machine.mount().contains("its log is syslog"));
    let mut bytes = [0; 4096];
    let length = syslog.recv(&mut bytes).expect("a message");
    let message = String::from_utf8_lossy(&bytes[..length]);
    // 28 is a warning of the facility "daemon".
    assert!(
        message.starts_with("<28>") && message.contains(" keelfs[") && message.contains("'strictatime'"),
        "{message}"
    );
}

#[test]
fn without_journal_and_syslog_each_mount_point_has_one_log_file() {
    let Some(machine) = Machine::new() else { return };
    (0..2).for_each(|_| drop(machine.mount()));
    let files = fs::read_dir(machine.directory.join("log/keelfs")).expect("the logs");
    let files: Vec<PathBuf> = files.map(|entry| entry.expect("an entry").path()).collect();
    let [file] = &files[..] else { panic!("{files:?}") };
    assert_eq!(fs::metadata(file).expect("the log").permissions().mode() & 0o777, 0o600);
    let text = fs::read_to_string(file).expect("the log");
    assert_eq!(text.matches("'strictatime'").count(), 2, "{text}");
    assert!(Path::new(file).file_name().is_some_and(|name| name.to_string_lossy().ends_with("-m.log")), "{files:?}");
}

/// Holds [V13].
#[test]
fn a_mount_that_cannot_see_descriptors_says_so_and_still_lowers_a_size() {
    if lacks("perl") {
        return;
    }
    let Some(machine) = Machine::new() else { return };
    let output = machine.run(WITHOUT_PTRACE);
    assert!(output.contains("end: 7."), "{output}");
    let log = fs::read_to_string(machine.directory.join("log/m")).expect("the log");
    assert!(log.contains("SYS_PTRACE"), "{log}");
}
