//! The metrics of a real cluster, and a real Prometheus that reads them with the files of contrib/ and the
//! configuration of the manual.

use crate::cluster::manual::{examples, page};
use crate::common::process::run;
use crate::common::{Cluster, PATIENCE, free_ports, keelfs, lacks, wait_for};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

const NODES: u64 = 3;
const PASSWORD: &str = "swordfish";
/// `any:swordfish`, in base64.
const AUTHORIZATION: &str = "Authorization: Basic YW55OnN3b3JkZmlzaA==\r\n";

/// A cluster whose nodes and mount serve metrics. Those of the mount need a password.
struct Monitored {
    cluster: Cluster,
    /// Node N serves its metrics on this port + N, the mount on this port + 10.
    base: u16,
    password: PathBuf,
    mount: PathBuf,
}

impl Monitored {
    fn start() -> Monitored {
        let base = free_ports();
        let cluster = Cluster::start_with(NODES, [], &["--metrics-base-port", &base.to_string()]);
        let (password, mount) = (cluster.outside("metrics-password"), cluster.outside("mnt"));
        fs::create_dir(&mount).expect("a directory");
        fs::write(&password, format!("{PASSWORD}\n")).expect("a file");
        fs::set_permissions(&password, PermissionsExt::from_mode(0o600)).expect("a private file");
        let monitored = Monitored { cluster, base, password, mount };
        let options = format!("metrics={},metrics_password={}", monitored.mount_at(), monitored.password.display());
        let mut command = keelfs();
        command.arg("mount").arg(monitored.cluster.address(1)).arg(&monitored.mount).args(["-o", &options]);
        command.arg("--background").arg("--log").arg(monitored.cluster.outside("mount.log"));
        run(&mut command, None, PATIENCE).expect_success();
        monitored
    }

    fn node_at(&self, node: u64) -> String {
        format!("127.0.0.1:{}", self.base + node as u16)
    }

    fn mount_at(&self) -> String {
        format!("127.0.0.1:{}", self.base + 10)
    }

    fn of_node(&self, node: u64) -> String {
        expect_ok(get(&self.node_at(node), "/metrics", ""))
    }

    /// The mount begins to serve them shortly after it is mounted.
    fn of_mount(&self) -> String {
        expect_ok(wait_for("the metrics of the mount", || try_get(&self.mount_at(), "/metrics", AUTHORIZATION)))
    }
}

struct Response {
    status: u16,
    body: String,
}

fn get(address: &str, path: &str, headers: &str) -> Response {
    try_get(address, path, headers).unwrap_or_else(|| panic!("http://{address}{path} does not answer"))
}

fn try_get(address: &str, path: &str, headers: &str) -> Option<Response> {
    let (mut stream, mut text) = (TcpStream::connect(address).ok()?, String::new());
    let host = if headers.contains("Host:") { "" } else { "Host: localhost\r\n" };
    write!(stream, "GET {path} HTTP/1.0\r\n{host}{headers}\r\n").ok()?;
    stream.read_to_string(&mut text).ok()?;
    let (head, body) = text.split_once("\r\n\r\n")?;
    Some(Response { status: head.split(' ').nth(1)?.parse().ok()?, body: body.to_owned() })
}

fn expect_ok(response: Response) -> String {
    assert_eq!(response.status, 200, "{}", response.body);
    response.body
}

fn names(metrics: &str) -> BTreeSet<&str> {
    metrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()).collect()
}

/// The value of a series, with its labels.
pub fn value(metrics: &str, series: &str) -> f64 {
    let line = metrics.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    line.and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("no value of {series} in:\n{metrics}"))
}

/// The names in the first column of the tables of a page that begin with one of these prefixes.
fn rows<'p>(page: &'p str, prefixes: &[&str]) -> BTreeSet<&'p str> {
    let cells = page.lines().filter_map(|line| line.strip_prefix("| `")?.split(['`', '{']).next());
    cells.filter(|cell| prefixes.iter().any(|prefix| cell.starts_with(prefix))).collect()
}

fn contrib(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("contrib").join(name)
}

#[test]
fn prometheus_watches_a_cluster_as_the_manual_says() {
    crate::common::needs_mounts();
    let monitored = Monitored::start();
    let manual = page("docs/monitoring.md");
    the_manual_lists_every_metric(&monitored, &page("docs/metrics.md"));
    counters_rise_with_operations(&monitored);
    strangers_are_refused(&monitored);
    if !lacks("promtool prometheus") {
        promtool_accepts_everything(&monitored, &manual);
        let prometheus = Prometheus::start(&monitored, &manual);
        prometheus.evaluates_the_dashboard(&monitored.mount.join("used"));
        prometheus.notices_a_dead_node(&monitored);
    }
    monitored.cluster.keelfs(&["umount", "--lazy", monitored.mount.to_str().expect("a path")]).expect_success();
}

fn the_manual_lists_every_metric(monitored: &Monitored, manual: &str) {
    let (node, mount) = (monitored.of_node(1), monitored.of_mount());
    let exported: BTreeSet<&str> = names(&node).union(&names(&mount)).copied().collect();
    assert_eq!(rows(manual, &["keelfs_", "process_"]), exported);
    let printed = monitored.cluster.keelfs(&["metrics", "--node", &monitored.cluster.address(2)]).expect_success();
    assert_eq!(names(&printed.stdout), names(&node));
    assert!(printed.stdout.contains("node=\"2\""), "{}", printed.stdout);
}

fn counters_rise_with_operations(monitored: &Monitored) {
    let created = || value(&monitored.of_mount(), "keelfs_fuse_request_duration_seconds_count{operation=\"create\"}");
    let submitted = || {
        let of = |node| value(&monitored.of_node(node), "keelfs_request_duration_seconds_count{type=\"submit\"}");
        (1..=NODES).map(of).sum::<f64>()
    };
    let before = (created(), submitted());
    (0..5).for_each(|file| fs::write(monitored.mount.join(file.to_string()), "x").expect("a write"));
    assert_eq!(created(), before.0 + 5.0);
    assert!(submitted() >= before.1 + 5.0);
    let node = wait_for("node 1 to apply all changes", || {
        Some(monitored.of_node(1)).filter(|node| value(node, "keelfs_file_bytes") == 5.0)
    });
    assert_eq!(value(&node, "keelfs_files"), 6.0);
    assert!(value(&node, "keelfs_log_sync_duration_seconds_count") > 0.0);
}

fn strangers_are_refused(monitored: &Monitored) {
    // A web page that has directed the name of its server to this machine.
    assert_eq!(get(&monitored.node_at(1), "/metrics", "Host: evil.example\r\n").status, 403);
    assert_eq!(get(&monitored.mount_at(), "/metrics", "").status, 401);
    let wrong = AUTHORIZATION.replace("aA==", "aQ==");
    assert_eq!(get(&monitored.mount_at(), "/metrics", &wrong).status, 401);
    assert_eq!(get(&monitored.node_at(1), "/missing", "").status, 404);
    let long = format!("X: {}\r\n", "x".repeat(64 << 10));
    assert!(try_get(&monitored.node_at(1), "/metrics", &long).is_none_or(|response| response.status == 431));
}

fn promtool_accepts_everything(monitored: &Monitored, manual: &str) {
    for metrics in [monitored.of_node(1), monitored.of_mount()] {
        run(Command::new("promtool").args(["check", "metrics"]), Some(&metrics), PATIENCE).expect_success();
    }
    run(Command::new("promtool").args(["check", "rules"]).arg(contrib("keelfs.rules.yml")), None, PATIENCE)
        .expect_success();
    run(Command::new("promtool").args(["test", "rules"]).arg(contrib("keelfs.tests.yml")), None, PATIENCE)
        .expect_success();
    let rules = fs::read_to_string(contrib("keelfs.rules.yml")).expect("the rules");
    let alerts: BTreeSet<&str> = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert_eq!(rows(manual, &["Keelfs"]), alerts);
    let tests = fs::read_to_string(contrib("keelfs.tests.yml")).expect("the tests of the rules");
    let untested: Vec<_> = alerts.iter().filter(|alert| tests.matches(**alert).count() < 2).collect();
    assert!(untested.is_empty(), "no test raises {untested:?}");
}

/// Ends when dropped.
struct Prometheus {
    process: Child,
    address: String,
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Prometheus {
    /// With the configuration of the manual, except places and times.
    fn start(monitored: &Monitored, manual: &str) -> Prometheus {
        let directory = monitored.cluster.outside("prometheus");
        fs::create_dir(&directory).expect("a directory");
        fs::copy(contrib("keelfs.rules.yml"), directory.join("keelfs.rules.yml")).expect("the rules");
        fs::copy(&monitored.password, directory.join("metrics-password")).expect("the password");
        let targets: Vec<String> =
            (1..=NODES).map(|node| monitored.node_at(node)).chain([monitored.mount_at()]).collect();
        let example = examples(manual, "yaml").remove(0).text;
        let (before, rest) = example.split_once("targets: [").expect("the targets");
        let after = rest.split_once(']').expect("their end").1;
        let config = format!(
            "global: {{scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 1s}}\n{before}targets: {targets:?}\n{after}"
        );
        let config = config.replace("/etc/prometheus", directory.to_str().expect("a path"));
        fs::write(directory.join("prometheus.yml"), config).expect("the configuration");
        let address = format!("127.0.0.1:{}", monitored.base + 11);
        let mut command = Command::new("prometheus");
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=warn"]);
        command.arg(format!("--web.listen-address={address}")).current_dir(&directory).stdin(Stdio::null());
        let prometheus = Prometheus { process: command.spawn().expect("prometheus"), address };
        wait_for("Prometheus to read all metrics", || {
            let up = prometheus.query("sum(up)")?;
            (up[0]["value"][1].as_str()?.parse() == Ok(NODES + 1)).then_some(())
        });
        prometheus
    }

    /// The result of an expression. `None`: no answer, or no value yet.
    fn query(&self, expression: &str) -> Option<Value> {
        let encoded: String = expression.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let answer = try_get(&self.address, &format!("/api/v1/query?query={encoded}"), "")?;
        let answer: Value = serde_json::from_str(&answer.body).ok()?;
        assert!(answer["error"].is_null(), "{expression}: {answer}");
        let result = answer["data"]["result"].clone();
        result.as_array().is_some_and(|values| !values.is_empty()).then_some(result)
    }

    /// Each expression of the dashboard has a value while a file is used.
    fn evaluates_the_dashboard(&self, file: &Path) {
        let dashboard = fs::read_to_string(contrib("keelfs.dashboard.json")).expect("the dashboard");
        let dashboard: Value = serde_json::from_str(&dashboard).expect("JSON");
        let targets =
            dashboard["panels"].as_array().expect("panels").iter().filter_map(|panel| panel["targets"].as_array());
        let expressions: Vec<&str> = targets.flatten().filter_map(|target| target["expr"].as_str()).collect();
        assert!(expressions.len() > 20, "{expressions:?}");
        for expression in expressions {
            let query = expression.replace("$job", "keelfs").replace("$__rate_interval", "1m");
            // A new cluster has no snapshot.
            let query = query.replace("keelfs_snapshot_timestamp_seconds{job=~\"keelfs\"} > 0", "vector(0)");
            wait_for(&query, || {
                fs::write(file, "x").expect("a write");
                self.query(&query)
            });
        }
    }

    fn notices_a_dead_node(&self, monitored: &Monitored) {
        let leader = monitored.cluster.wait_for_leader(None);
        let killed = (1..=NODES).find(|node| *node != leader).expect("a follower");
        monitored.cluster.kill(&[killed]);
        let pending = format!("ALERTS{{alertname=\"KeelfsMemberDown\", member=\"{killed}\"}}");
        wait_for("an alert about the dead node", || self.query(&pending));
        wait_for("an alert about the next failure", || self.query("ALERTS{alertname=\"KeelfsNoFailureTolerated\"}"));
    }
}

#[test]
fn a_restart_names_the_process_that_has_taken_a_port_for_metrics() {
    let base = free_ports();
    let cluster = Cluster::start_with(1, [], &["--metrics-base-port", &base.to_string()]);
    cluster.kill(&[1]);
    let address = format!("127.0.0.1:{}", base + 1);
    let _taken = wait_for("the free port", || std::net::TcpListener::bind(&address).ok());

    let restart = cluster.command(["restart", "1"].map(Into::into));
    let holder = format!("(pid {})", std::process::id());
    assert!(!restart.succeeded());
    assert!(restart.stderr.contains(&format!("{address} is taken")), "{}", restart.stderr);
    assert!(restart.stderr.contains(&holder), "{}", restart.stderr);
}
