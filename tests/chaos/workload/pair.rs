//! Two files that `keelfs txn` changes together, and a `keelfs watch` of them on each machine. No reader may get two
//! different contents, and each watcher must get the events of every transaction: once, and in order.

use super::error_of;
use crate::client::Worker;
use crate::common::random::Choose;
use crate::final_tree::FinalTree;
use crate::history::{Answer, Call, History};
use serde_json::Value;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Command;

const EVENTS: [&str; 4] = ["write /pair/a", "close /pair/a", "write /pair/b", "close /pair/b"];

pub fn prepare(root: &Path) -> io::Result<()> {
    // Without a descriptor, so that no close is reported later.
    let make = |name| {
        rustix::fs::mknodat(rustix::fs::CWD, root.join(name), rustix::fs::FileType::RegularFile, 0o644.into(), 0)
    };
    Ok(["pair/a", "pair/b"].into_iter().try_for_each(make)?)
}

pub fn run(worker: &mut Worker) {
    let [value, a, b, events] =
        ["value", "a", "b", "events"].map(|name| worker.local(&format!("{name}{}", worker.client)));
    let mut watch = worker.keelfs("watch");
    let mut watcher =
        watch.args(["/pair", "--json"]).stdout(File::create(&events).expect("a file")).spawn().expect("a process");
    while worker.running() {
        let mut txn = worker.keelfs("txn");
        if worker.rng.percent(50) {
            fs::write(&value, worker.unique().to_string()).expect("a local file");
            txn.args(["a", "b"].map(|name| format!("--write=/pair/{name}={}", value.display())));
            worker.call(Call::Do { what: "commit".into() }, || {
                Ok(Answer::Names(vec![printed(&mut txn)?["index"].to_string()]))
            });
        } else {
            txn.args([("a", &a), ("b", &b)].map(|(name, to)| format!("--read=/pair/{name}={}", to.display())));
            worker.call(Call::Do { what: "read".into() }, || {
                let versions = printed(&mut txn)?;
                if fs::read(&a)? != fs::read(&b)? {
                    worker.violation(format!("half a transaction was read: {versions}"));
                }
                Ok(Answer::Done)
            });
        }
        worker.pause(100, 400);
    }
    // History may be gone after all nodes have restarted.
    if let Some(status) = watcher.try_wait().expect("its status").filter(|status| status.code() != Some(7)) {
        worker.violation(format!("a watcher has ended with {status}"));
    }
    let _ = (watcher.kill(), watcher.wait());
    worker.call(Call::Do { what: "watch".into() }, || watched(worker, &fs::read_to_string(&events)?));
}

fn printed(command: &mut Command) -> io::Result<Value> {
    let output = command.arg("--json").output()?;
    if output.status.success() { Ok(serde_json::from_slice(&output.stdout)?) } else { Err(error_of(&output)) }
}

/// The indexes of the transactions in a watcher's output.
fn watched(worker: &Worker, output: &str) -> io::Result<Answer> {
    let events = output.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    let entries = events.chunk_by(|one, other| one["index"] == other["index"]);
    let words =
        |event: &Value| [&event["event"], &event["path"]].map(|word| word.as_str().unwrap_or_default()).join(" ");
    if let Some(entry) = entries.clone().find(|entry| !entry.iter().map(words).eq(EVENTS)) {
        worker.violation(format!("a transaction has the events {entry:?}"));
    }
    Ok(Answer::Names(entries.map(|entry| entry[0]["index"].to_string()).collect()))
}

pub fn check(history: &History, _: &FinalTree) -> Vec<String> {
    let lists = |call: &str| -> Vec<Vec<u64>> {
        let ops = history.of("pair").filter(|op| op.call == Call::Do { what: call.into() });
        let names = ops.filter_map(|op| if let Some(Answer::Names(names)) = op.answer() { Some(names) } else { None });
        names.map(|names| names.iter().filter_map(|index| index.parse().ok()).collect()).collect()
    };
    let watchers = lists("watch");
    let known: std::collections::BTreeSet<u64> =
        [lists("commit").concat(), watchers.concat()].concat().into_iter().collect();
    let mut wrong = Vec::new();
    for seen in &watchers {
        let (Some(first), Some(last)) = (seen.iter().min(), seen.iter().max()) else { continue };
        if !known.range(first..=last).eq(seen) {
            wrong.push(format!("a watcher got the transactions {seen:?} of {known:?}"));
        }
    }
    if watchers.concat().is_empty() {
        wrong.push("pair: no watcher got an event: void".into());
    }
    wrong
}
