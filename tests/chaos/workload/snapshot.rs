//! A file is written, kept in a snapshot, and deleted. Every mount must find it in `.snapshots` from then on.

use super::error_of;
use crate::client::Worker;
use crate::final_tree::FinalTree;
use crate::history::{Answer, Call, History, Outcome};
use std::collections::VecDeque;
use std::fs;
use std::io;

/// A snapshot is deleted after so many rounds, because it also keeps what fills the disks.
const ROUNDS: usize = 3;

pub fn run(worker: &mut Worker) {
    let content = |name: &str| name.repeat(2000);
    let mut kept = VecDeque::<(String, bool)>::new();
    while worker.running() {
        let (name, any) = (worker.unique().to_string(), worker.any().join("snapshot/.snapshots"));
        let file = worker.own().join("snapshot").join(&name);
        let is_taken = done(worker, "write", || fs::write(&file, content(&name)))
            && done(worker, "create", || manage(worker, "snapshot create", &name));
        let _ = fs::remove_file(file);
        kept.push_back((name, is_taken));
        for (name, _) in kept.iter().filter(|(_, is_taken)| *is_taken) {
            done(worker, "read", || {
                if fs::read_to_string(any.join(name).join(name))? != content(name) {
                    worker.violation(format!("the file in the snapshot {name} has changed"));
                }
                Ok(())
            });
        }
        if kept.len() > ROUNDS
            && let Some((old, _)) = kept.pop_front()
            && manage(worker, "snapshot delete", &old).is_ok()
            && any.join(&old).exists()
        {
            worker.violation(format!("the snapshot {old} exists after its deletion"));
        }
        worker.pause(300, 900);
    }
}

fn done(worker: &Worker, what: &str, act: impl FnOnce() -> io::Result<()>) -> bool {
    matches!(worker.call(Call::Do { what: what.into() }, || act().map(|()| Answer::Done)), Outcome::Ok(_))
}

fn manage(worker: &Worker, subcommand: &str, name: &str) -> io::Result<()> {
    let output = worker.keelfs(subcommand).arg(name).output()?;
    if output.status.success() { Ok(()) } else { Err(error_of(&output)) }
}

pub fn check(history: &History, _: &FinalTree) -> Vec<String> {
    let has_read =
        history.of("snapshot").any(|op| op.call == Call::Do { what: "read".into() } && op.answer().is_some());
    Vec::from_iter((!has_read).then(|| "snapshot: nothing was read: void".into()))
}
