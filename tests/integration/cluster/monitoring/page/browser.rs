//! A real browser without a window, driven through the DevTools protocol: JSON messages that end in a NUL, on two
//! pipes.

use crate::common::{PATIENCE, lacks};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Dropping it ends the browser.
pub struct Browser {
    child: Child,
    requests: ChildStdin,
    responses: BufReader<ChildStdout>,
    /// The tab.
    session: Option<String>,
    last: u64,
    _profile: TempDir,
}

impl Browser {
    /// `None`: there is no Chromium on this machine.
    pub fn start() -> Option<Browser> {
        if lacks("chromium") {
            return None;
        }
        let profile = tempfile::Builder::new().prefix("keelfs-test-").tempdir().expect("a temporary directory");
        let mut command = Command::new("sh");
        // The browser reads from descriptor 3, and writes to 4.
        command.args(["-c", "exec chromium \"$@\" 3<&0 4>&1 </dev/null >/dev/null 2>&1", "chromium"]);
        command.args(["--headless", "--remote-debugging-pipe", "--disable-gpu", "--disable-quic", "--no-first-run"]);
        command.args(["--disable-background-networking", "--disable-component-update", "--disable-sync"]);
        if rustix::process::geteuid().is_root() {
            command.arg("--no-sandbox");
        }
        command.arg(format!("--user-data-dir={}", profile.path().display())).process_group(0);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("a browser");
        let requests = child.stdin.take().expect("a pipe");
        let responses = BufReader::new(child.stdout.take().expect("a pipe"));
        let mut browser = Browser { child, requests, responses, session: None, last: 0, _profile: profile };
        let tab = browser.call("Target.createTarget", json!({ "url": "about:blank" }));
        let attached = browser.call("Target.attachToTarget", json!({ "targetId": tab["targetId"], "flatten": true }));
        browser.session = attached["sessionId"].as_str().map(str::to_owned);
        Some(browser)
    }

    fn call(&mut self, method: &str, params: Value) -> Value {
        self.last += 1;
        let mut request = json!({ "id": self.last, "method": method, "params": params });
        if let Some(session) = &self.session {
            request["sessionId"] = session.as_str().into();
        }
        write!(self.requests, "{request}\0").expect("the browser runs");
        loop {
            let mut message = Vec::new();
            self.responses.read_until(0, &mut message).expect("the browser runs");
            let message: Value = serde_json::from_slice(message.strip_suffix(b"\0").expect("a message")).expect("JSON");
            if message["id"] == self.last {
                assert!(message["error"].is_null(), "{method}: {message}");
                return message["result"].clone();
            }
        }
    }

    pub fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": url }));
    }

    /// The value of an expression of JavaScript.
    pub fn run(&mut self, expression: &str) -> Value {
        let run = json!({ "expression": expression, "returnByValue": true });
        self.call("Runtime.evaluate", run)["result"]["value"].clone()
    }

    pub fn wait_until(&mut self, condition: &str) {
        let begun = Instant::now();
        while self.run(condition) != true {
            if begun.elapsed() > PATIENCE {
                panic!("not reached: {condition}\n{}", self.run("document.body.innerText"));
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        crate::common::process::kill_group(&mut self.child);
    }
}
