//! The command line as scripts see it: its output, its errors and its exit codes. These tests run no cluster.

use std::io::Read;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Output};
use tokio::net::TcpSocket;

fn keelfs(dir: &Path, words: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_keelfs"));
    command.args(words).current_dir(dir).env_remove("KEELFS_NODES").env_remove("KEELFS_TLS").env_remove("KEELFS_LOG");
    command.output().expect("the binary runs")
}

fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).expect("plain text")
}

/// An address that refuses connections. It stays reserved while the socket exists.
fn unused_address() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a free port");
    let address = socket.local_addr().expect("its address").to_string();
    (socket, address)
}

/// Expect this exit code, no standard output, and all these parts on standard error.
#[track_caller]
fn refused(output: &Output, code: i32, parts: &[&str]) {
    let message = stderr(output);
    assert_eq!(output.status.code(), Some(code), "{message}");
    assert!(output.stdout.is_empty(), "{output:?}");
    for part in parts {
        assert!(message.contains(part), "{part:?} is not in {message:?}");
    }
}

#[test]
fn every_subcommand_shows_an_example() {
    let here = std::env::temp_dir();
    let subcommands = [
        "init", "serve", "mount", "umount", "status", "check", "bench", "read", "write", "cas", "rm", "ls", "mkdir",
        "mv", "stat", "ttl", "metrics",
    ];
    let of_cluster = ["start", "status", "kill", "restart", "stop", "destroy"];
    let of_keys = ["create", "node", "client"].map(|subcommand| vec!["keys", subcommand]);
    let all = subcommands
        .map(|subcommand| vec![subcommand])
        .into_iter()
        .chain(of_cluster.map(|subcommand| vec!["cluster", subcommand]))
        .chain(of_keys);
    for mut words in all {
        words.push("--help");
        let help = keelfs(&here, &words);
        let text = String::from_utf8(help.stdout).unwrap();
        assert!(help.status.success() && text.contains("Example"), "{words:?}: {text}");
        assert!(text.contains(&format!("keelfs {}", words[..words.len() - 1].join(" "))), "{words:?}: {text}");
        assert!(text.contains("--json"), "{words:?}: {text}");
    }
}

#[test]
fn help_is_a_subcommand_too() {
    let here = std::env::temp_dir();
    for (words, flag) in [
        (&["help"][..], &["--help"][..]),
        (&["help", "status"], &["status", "--help"]),
        (&["help", "cluster", "kill"], &["cluster", "kill", "--help"]),
    ] {
        let (help, same) = (keelfs(&here, words), keelfs(&here, flag));
        assert!(help.status.success(), "{words:?}: {}", stderr(&help));
        assert_eq!(help.stdout, same.stdout, "{words:?}");
    }
}

#[test]
fn invalid_arguments_are_usage_errors() {
    let dir = tempfile::tempdir().unwrap();
    let refuse = |words: &[&str], parts: &[&str]| refused(&keelfs(dir.path(), words), 2, parts);
    refuse(&["frobnicate"], &["frobnicate"]);
    refuse(&["read", "greeting"], &["no mount of keelfs"]);
    refuse(&["read", "/greeting"], &["which cluster?", "--node", "--dir"]);
    refuse(&["ttl", "/greeting", "1e9y"], &["30s"]);
    refuse(&["status", "--timeout", "5 parsecs"], &["30s"]);
    refuse(&["serve", "--data", "x", "--scrub-rate", "4X"], &["4M"]);
    let founder = ["init", "--data", "x", "--cluster", "6f1c0fd0-6a3b-4c46-9f3c-0123456789ab", "--member", "2=keel2"];
    refuse(&founder, &["--node"]);
    refuse(&["cluster", "start", "--nodes", "9"], &["--nodes"]);
    refuse(&["cluster", "start", "--nodes", "3", "--mount", "4=./a"], &["there is no node 4"]);
    refuse(&["cluster", "kill", "leader", "--signal", "FOO"], &["KILL, TERM"]);
    let (_bound, address) = unused_address();
    refuse(&["status", "--node", &address, "--dir", "x"], &["--dir"]);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "a refused start leaves nothing behind");
}

#[test]
fn without_a_response_the_exit_code_is_5_and_the_addresses_are_shown() {
    let dir = tempfile::tempdir().unwrap();
    let (_bound, address) = unused_address();
    for subcommand in [&["status"][..], &["check"], &["read", "/x"]] {
        let words = [subcommand, &["--node", &address, "--timeout", "300ms"]].concat();
        refused(&keelfs(dir.path(), &words), 5, &["no node responds at", &address]);
    }
}

/// The missing data directory is reported only if the arguments are valid.
#[test]
fn durations_and_sizes_have_one_syntax() {
    let dir = tempfile::tempdir().unwrap();
    for duration in ["5", "5min", "1w", "1h30m", "1hour 30min", "300ms"] {
        let leave = keelfs(dir.path(), &["leave", "--data", "nowhere", "--timeout", duration]);
        refused(&leave, 1, &["nowhere"]);
    }
    for size in ["0", "4194304", "4M", "4MiB"] {
        refused(&keelfs(dir.path(), &["serve", "--data", "nowhere", "--scrub-rate", size]), 78, &["nowhere"]);
    }
}

#[test]
fn lines_for_the_journal_have_a_priority_and_no_time() {
    let dir = tempfile::tempdir().unwrap();
    let run = |journal: &str, socket: UnixStream| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_keelfs"));
        command.args(["leave", "--data", "nowhere"]).env("KEELFS_LOG", "keelfs=loud").env("JOURNAL_STREAM", journal);
        command.current_dir(dir.path()).stderr(OwnedFd::from(socket)).status().unwrap();
    };
    let lines = |is_journal: bool| {
        let (mut ours, journal) = UnixStream::pair().unwrap();
        let socket = rustix::fs::fstat(&journal).unwrap();
        run(&format!("{}:{}", socket.st_dev, if is_journal { socket.st_ino } else { 1 }), journal);
        let mut text = String::new();
        ours.read_to_string(&mut text).unwrap();
        text
    };
    let text = lines(true);
    assert!(text.starts_with("<4>keelfs::cli::process::trace: KEELFS_LOG is ignored"), "{text}");
    assert!(text.contains("\n<3>keelfs: "), "{text}");
    let text = lines(false);
    assert!(text.starts_with("20") && text.contains(" WARN ") && text.contains("\nkeelfs: "), "{text}");
}

#[test]
fn without_a_cluster_the_error_explains_how_to_start_one() {
    let dir = tempfile::tempdir().unwrap();
    for subcommand in [&["status"][..], &["stop"], &["kill", "1"], &["restart", "all"], &["destroy", "--yes"]] {
        let words = [&["cluster"], subcommand].concat();
        refused(&keelfs(dir.path(), &words), 1, &["no cluster in ./cluster", "keelfs cluster start"]);
    }
}

#[test]
fn errors_are_json_with_json() {
    let dir = tempfile::tempdir().unwrap();
    let output = keelfs(dir.path(), &["cluster", "status", "--json"]);
    let error: serde_json::Value = serde_json::from_slice(&output.stderr).unwrap();
    assert_eq!(error["exit"], 1);
    assert!(error["error"].as_str().unwrap().starts_with("no cluster in"), "{error}");
}

#[test]
fn a_data_directory_is_initialised_once() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = "6f1c0fd0-6a3b-4c46-9f3c-0123456789ab";
    let init = ["init", "--data", "n1", "--cluster", cluster, "--node", "1", "--member", "1=127.0.0.1:7701"];
    let done = keelfs(dir.path(), &init);
    assert!(done.status.success() && String::from_utf8_lossy(&done.stdout).contains("keelfs serve --data n1"));
    refused(&keelfs(dir.path(), &init), 1, &["it holds node 1", cluster]);
    refused(&keelfs(dir.path(), &["serve", "--data", "elsewhere"]), 78, &["keelfs init"]);
}

#[test]
fn a_start_with_a_taken_port_creates_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let base = (port - 1).to_string();
    let cs733 = (if port > 40_000 { port - 1000 } else { port + 1000 }).to_string();
    let words = ["cluster", "start", "--nodes", "1", "--no-mount", "--base-port", &base, "--cs733-base-port", &cs733];
    let holder = format!("pid {}", std::process::id());
    refused(&keelfs(dir.path(), &words), 1, &[&format!("127.0.0.1:{port} is taken"), &holder, "--base-port"]);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn files_and_mounts_of_others_are_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    refused(&keelfs(dir.path(), &["umount", "/proc"]), 1, &["left alone"]);
    refused(&keelfs(dir.path(), &["umount", "."]), 1, &["is not mounted"]);
    std::fs::write(dir.path().join("mine"), "precious").unwrap();
    refused(&keelfs(dir.path(), &["cluster", "start", "--dir", "."]), 1, &["contains other files"]);
    refused(&keelfs(dir.path(), &["cluster", "destroy", "--yes", "--dir", "."]), 1, &["no cluster in ."]);
    assert_eq!(std::fs::read_to_string(dir.path().join("mine")).unwrap(), "precious");
}

#[test]
fn keys_are_private_and_named_by_their_directory() {
    let dir = tempfile::tempdir().unwrap();
    let made = |words: &[&str]| {
        let done = keelfs(dir.path(), words);
        assert!(done.status.success(), "{}", stderr(&done));
        String::from_utf8(done.stdout).unwrap()
    };
    assert!(made(&["keys", "create", "authority"]).contains("keelfs keys node authority"));
    assert!(made(&["keys", "node", "authority", "n1"]).contains("ten years"));
    assert!(made(&["keys", "client", "authority", "laptop"]).contains("keelfs mount --tls laptop"));
    refused(&keelfs(dir.path(), &["keys", "create", "authority"]), 1, &["ca-key.pem already exists"]);
    refused(&keelfs(dir.path(), &["keys", "node", "laptop", "n2"]), 1, &["cannot read laptop/ca-key.pem"]);

    let cluster = "6f1c0fd0-6a3b-4c46-9f3c-0123456789ab";
    // The node's port is in use, so even with valid keys no node keeps running.
    let (_bound, address) = unused_address();
    let member = format!("1={address}");
    let init = ["init", "--data", "d1", "--cluster", cluster, "--node", "1", "--member", &member];
    assert!(keelfs(dir.path(), &init).status.success());
    let serve = |keys: &str| keelfs(dir.path(), &["serve", "--data", "d1", "--tls", keys]);
    refused(&serve("laptop"), 78, &["a client certificate", "keelfs keys node"]);
    refused(&serve("nowhere"), 78, &["cannot read nowhere/ca.pem"]);
    for key in ["n1/key.pem", "laptop/key.pem", "authority/ca-key.pem"] {
        std::fs::set_permissions(dir.path().join(key), std::fs::Permissions::from_mode(0o644)).unwrap();
    }
    refused(&serve("n1"), 78, &["n1/key.pem", "0644", "chmod 600 n1/key.pem"]);
    refused(&keelfs(dir.path(), &["keys", "node", "authority", "n2"]), 1, &["chmod 600 authority/ca-key.pem"]);
    std::fs::create_dir(dir.path().join("m")).unwrap();
    for words in [&["status", "--node", &address][..], &["mount", &address, "m"]] {
        if words[0] == "mount" {
            crate::common::needs_mounts();
        }
        refused(&keelfs(dir.path(), &[words, &["--tls", "laptop"]].concat()), 1, &["chmod 600", "laptop/key.pem"]);
    }
    let everywhere = address.replace("127.0.0.1", "0.0.0.0");
    let open = ["serve", "--data", "d1", "--listen", &everywhere];
    refused(&keelfs(dir.path(), &open), 78, &["--tls", "--insecure-no-tls"]);
    refused(&keelfs(dir.path(), &["serve", "--data", "d1"]), 1, &[&address, "d1 holds node 1", "ss -ltnp"]);
}

#[test]
fn any_directory_can_be_measured_and_is_empty_afterwards() {
    let dir = tempfile::tempdir().unwrap();
    let (one, two) = ("<b> & one", "two");
    for name in [one, two] {
        std::fs::create_dir(dir.path().join(name)).unwrap();
    }
    let words = ["bench", one, "--compare", two, "--time", "2ms", "--chart", "speed.svg"];
    let text = keelfs(dir.path(), &words);
    assert!(text.status.success(), "{}", stderr(&text));
    let text = String::from_utf8(text.stdout).unwrap();
    assert!(text.contains(one) && text.contains("lstat") && text.contains("to sync a write"), "{text}");
    assert!(text.contains("The floor of a durable change") && text.contains(&format!("In {one}, it takes")), "{text}");
    let chart = std::fs::read_to_string(dir.path().join("speed.svg")).unwrap();
    assert!(chart.contains("&lt;b&gt; &amp; one") && !chart.contains("<b>"), "{chart}");

    let json = keelfs(dir.path(), &[&words[..], &["--json"]].concat());
    let report: serde_json::Value = serde_json::from_slice(&json.stdout).unwrap();
    let figures = report["operations"].as_array().unwrap();
    let is_positive = |rate: &serde_json::Value| rate.as_f64().is_some_and(|rate| rate > 0.0);
    assert!(figures.iter().all(|figure| figure["per_second"].as_array().unwrap().iter().all(is_positive)), "{report}");
    for name in [one, two] {
        assert_eq!(std::fs::read_dir(dir.path().join(name)).unwrap().count(), 0);
    }
    refused(&keelfs(dir.path(), &["bench", "missing"]), 1, &["cannot create a directory in missing"]);
}

/// All users of a machine can see the arguments of a process.
#[test]
fn no_option_takes_a_secret() {
    let here = std::env::temp_dir();
    let of = |group: &'static str, subcommands: &[&'static str]| {
        subcommands.iter().map(|subcommand| vec![group, subcommand]).collect::<Vec<_>>()
    };
    let alone = [
        "init", "serve", "join", "leave", "mount", "umount", "status", "check", "bench", "log", "read", "write", "cas",
        "rm", "ls", "mkdir", "mv", "stat", "ttl", "recover", "sessions", "locks", "doctor", "top", "metrics", "cp",
        "backup", "restore", "verify", "quota",
    ];
    let mut all: Vec<Vec<&str>> = alone.iter().map(|subcommand| vec![*subcommand]).collect();
    all.extend(of("cluster", &["start", "status", "kill", "restart", "stop", "destroy"]));
    all.extend(of("member", &["list", "add", "remove", "promote", "replace", "move"]));
    all.extend(of("keys", &["create", "node", "client", "revoke"]));
    all.extend(of("nightly", &["on", "off", "run"]));
    for mut words in all {
        words.push("--help");
        let text = String::from_utf8(keelfs(&here, &words).stdout).unwrap();
        let options = text.lines().map(str::trim).filter(|line| line.starts_with('-'));
        for option in options {
            // Without the explanation.
            let text = option.split("  ").next().unwrap_or(option).to_lowercase();
            let secret = ["key", "secret", "pass", "token", "credential", "pem", "cert"]
                .iter()
                .find(|word| text.contains(**word));
            assert!(secret.is_none() || text.ends_with("<file>"), "{words:?}: {option}");
        }
    }
}
