//! The status page, from any node: the state of all nodes, and the files that everybody may read. Then in a real
//! browser, with names that contain markup, and while nodes fail. `keelfs top` shows the same in a terminal.

mod browser;

use crate::common::process::{Finished, run};
use crate::common::{Cluster, PATIENCE, free_ports, keelfs, lacks, wait_for};
use browser::Browser;
use serde_json::Value;
use std::ffi::OsStr;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

const MARKUP: &str = "<img src=x onerror=document.title='gone'> \"&amp;'";
/// A line break, and a byte that is not UTF-8.
const BYTES: &[u8] = b"two\nlines\xff";

/// A response of the node's HTTP server.
struct Response {
    status: u16,
    /// In lower case.
    head: String,
    body: Vec<u8>,
}

fn get(port: u16, path: &str) -> Response {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the address of the metrics");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").expect("a request");
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).expect("a response");
    let end = bytes.windows(4).position(|part| part == b"\r\n\r\n").expect("the end of the head");
    let head = String::from_utf8_lossy(&bytes[..end]).to_lowercase();
    let status = head.split(' ').nth(1).expect("a status").parse().expect("a number");
    Response { status, head, body: bytes.split_off(end + 4) }
}

fn json(port: u16, path: &str) -> Value {
    let response = get(port, path);
    serde_json::from_slice(&response.body).unwrap_or_else(|error| panic!("{path}: {}: {error}", response.status))
}

fn create(path: &Path, mode: u32) {
    fs::write(path, "content").expect("a file");
    fs::set_permissions(path, PermissionsExt::from_mode(mode)).expect("a mode");
}

fn create_files(root: &Path) {
    for (name, mode) in [("open", 0o755), ("closed", 0o700), ("passage", 0o711)] {
        let directory = root.join(name);
        fs::create_dir(&directory).expect("a directory");
        create(&directory.join("inside"), 0o644);
        fs::set_permissions(&directory, PermissionsExt::from_mode(mode)).expect("a mode");
    }
    create(&root.join("open").join(MARKUP), 0o644);
    create(&root.join("open").join(OsStr::from_bytes(BYTES)), 0o644);
    create(&root.join("private"), 0o640);
    create(&root.join("named"), 0o600);
    create(&root.join("revoked"), 0o644);
    symlink("private", root.join("link")).expect("a link");
    for (entry, name) in [("u:4321:rw", "named"), ("o::-", "revoked")] {
        let mut command = Command::new("setfacl");
        run(command.args(["-m", entry]).arg(root.join(name)), None, PATIENCE).expect_success();
    }
}

fn shows_only_what_everybody_may_read(port: u16) {
    for (path, status) in [
        ("/list/", 200),
        ("/list/open/", 200),
        ("/list/closed/", 403),
        ("/list/passage/", 403),
        ("/list/missing/", 404),
        ("/list/open/inside", 400),
        ("/list/open/%2e%2e/", 404),
        ("/list/open%2Finside", 404),
        ("/download/open/inside", 200),
        ("/download/open/two%0Alines%FF", 200),
        ("/download/passage/inside", 200),
        ("/download/closed/inside", 403),
        ("/download/private", 403),
        ("/download/named", 403),
        ("/download/revoked", 403),
        ("/download/link", 400),
        ("/download/open", 400),
        ("/download/open/inside/more", 404),
    ] {
        let response = get(port, path);
        assert_eq!(response.status, status, "{path}: {}", String::from_utf8_lossy(&response.body));
    }
    let names = |listing: &Value, key: &str| -> Vec<String> {
        let entries = listing["entries"].as_array().expect("entries").iter();
        entries.map(|entry| entry[key].as_str().unwrap_or_default().to_owned()).collect()
    };
    let open = json(port, "/list/open/");
    assert_eq!(names(&open, "name"), [MARKUP, "inside", "two\\nlines\\xff"]);
    let downloaded = get(port, &format!("/download/open/{}", names(&open, "path")[0]));
    assert_eq!(downloaded.body, b"content");
    for header in [
        "content-type: application/octet-stream",
        "content-disposition: attachment; filename*=utf-8''%3cimg",
        "x-content-type-options: nosniff",
        "content-security-policy: default-src 'none'",
    ] {
        assert!(downloaded.head.contains(header), "no {header} in {}", downloaded.head);
    }
}

fn shows_locks_without_private_names(root: &Path, port: u16) -> [fs::File; 2] {
    let files =
        [root.join("open").join(MARKUP), root.join("passage/inside")].map(|path| fs::File::open(path).expect("a file"));
    files.iter().for_each(|file| file.lock().expect("a lock"));
    let clients = json(port, "/clients");
    let paths: Vec<_> =
        clients["locks"]["rows"].as_array().expect("locks").iter().map(|lock| lock["path"].as_str()).collect();
    assert_eq!(paths, [None, Some(&*format!("/open/{MARKUP}"))], "{clients}");
    assert!(
        clients["clients"]["rows"][0]["client"].as_str().is_some_and(|client| client.contains("mount")),
        "{clients}"
    );
    files
}

#[test]
fn the_status_page_shows_all_nodes_and_the_files_that_everybody_may_read() {
    if lacks("setfacl") {
        return;
    }
    let base = free_ports();
    let cluster = Cluster::start_with(3, [1], &["--metrics-base-port", &base.to_string()]);
    let port = base + 2;
    create_files(cluster.at(1));
    shows_only_what_everybody_may_read(port);

    let overview = json(port, "/overview");
    assert_eq!((overview["state"].as_str(), overview["may_fail"].as_u64()), (Some("healthy"), Some(1)), "{overview}");
    assert!(overview["nodes"].as_array().expect("nodes").iter().all(|node| node["error"].is_null()), "{overview}");
    let again = wait_for("rates", || Some(json(port, "/overview")).filter(|overview| !overview["rates"].is_null()));
    assert!(again["storage"]["files"].as_u64() > Some(10), "{again}");

    let _locks = shows_locks_without_private_names(cluster.at(1), port);
    top(&cluster);
    let Some(mut browser) = Browser::start() else { return };
    browser.open(&format!("http://127.0.0.1:{port}/"));
    browser.wait_until("document.querySelector('h2')?.textContent == 'Healthy'");
    browser.wait_until("document.querySelector('[aria-label=Locks]')?.textContent.includes('/open/<img src=x')");
    shows_the_fullest_disk(&mut browser);
    browser.run("location.hash = '#/files/open/'");
    // Text and no element, in a table of three rows.
    browser.wait_until("document.querySelectorAll('tbody tr').length == 3 && !document.querySelector('img')");
    let name = serde_json::to_string(MARKUP).expect("a string");
    browser.wait_until(&format!("document.querySelector('tbody a').textContent == {name}"));
    browser.wait_until("document.title == 'Healthy – keelfs'");
    browser.run("location.hash = '#/files/closed/'");
    browser.wait_until("document.querySelector('main').textContent.includes('every user may read')");

    browser.run("location.hash = ''");
    marks_a_dead_mount(&cluster, &mut browser, port);
    cluster.kill(&[3]);
    browser.wait_until("document.querySelector('.problems')?.textContent.includes('Node 3')");
    browser.wait_until("document.querySelector('.nodes').textContent.includes('Does not answersince ')");
    cluster.kill(&[2]);
    // The page remains, and says how old it is.
    browser.wait_until("document.querySelector('#lost').textContent.includes('What you see is from')");
    browser.wait_until("document.querySelector('h2').textContent == 'Needs attention'");
    cluster.restart(&[2, 3]);
    browser.wait_until("document.querySelector('#lost').textContent == ''");
    browser.wait_until("document.querySelector('h2').textContent == 'Healthy'");
}

/// The files take almost nothing of a disk that other programs have filled.
fn shows_the_fullest_disk(browser: &mut Browser) {
    let shown = browser.run(
        "Object.assign(overview.nodes[1], { disk_bytes: 100e9, free_bytes: 8e9 });
         for (const at of [0, 2]) Object.assign(overview.nodes[at], { disk_bytes: 100e9, free_bytes: 50e9 });
         storage(overview.storage).querySelector('.figure').textContent",
    );
    assert_eq!(shown, "92% of the fullest disk");
}

/// The mount holds locks, so it is marked after 30 s.
fn marks_a_dead_mount(cluster: &Cluster, browser: &mut Browser, port: u16) {
    let list = "document.querySelector('[aria-label=\"Mounts and other clients\"]')?.textContent";
    browser.wait_until(&format!("{list}.includes(' s ago') && !{list}.includes('Dead')"));
    let clients = json(port, "/clients");
    let label = clients["clients"]["rows"][0]["client"].as_str().expect("a label");
    let pid = label.split(", ").nth(1).and_then(|field| field.strip_prefix("process ")).expect("a process");
    run(Command::new("kill").args(["-KILL", pid]), None, PATIENCE).expect_success();
    browser.wait_until(&format!("{list}.includes('Dead or hanging')"));
    cluster.restart(&[1]);
}

fn top(cluster: &Cluster) {
    let directory = cluster.directory();
    let shell = |script: &str, input| -> Finished {
        let program = keelfs().get_program().to_owned();
        let mut command = Command::new("bash");
        command.args(["-c", script]).env("TERM", "xterm").env("KEELFS", program).env("DIR", &directory);
        run(&mut command, input, PATIENCE).expect_success()
    };
    let report = cluster.keelfs(&["top", "--dir", directory.to_str().expect("a path")]).expect_success().stdout;
    assert!(
        report.starts_with("healthy; 1 more node may fail")
            && report.contains("changes/s")
            && report.contains("BYTES/S"),
        "{report}"
    );
    assert!(!report.contains('\x1b'), "{report:?}");

    let lines = shell(include_str!("top-json.sh"), None).stdout;
    let lines: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).expect("an object")).collect();
    assert_eq!(lines.iter().filter(|line| line["state"] == "healthy").count(), 2, "{lines:?}");

    // In a terminal, both keys end it, and the terminal is as before.
    for key in ["q", "\x03"] {
        let screen = shell(include_str!("top-in-terminal.sh"), Some(key)).stdout;
        let (before, rest) = screen.split_once("\x1b[?1049h").expect("the beginning");
        let (shown, after) = rest.rsplit_once("\x1b[?1049l").expect("the end");
        assert!(shown.contains("1 more node may fail") && shown.contains("follower"), "{shown}");
        let after = after.trim_start().strip_prefix("ended 0").expect("its exit code");
        assert_eq!(before.trim(), after.trim());
    }
}
