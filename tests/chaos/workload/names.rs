//! Changes of names that no other client uses. If one were executed twice, mkdir would fail with EEXIST and unlink with
//! ENOENT. Any error except a timeout is a violation, which the harness checks for all workloads.

use crate::client::Worker;
use crate::history::{Answer, Call, Outcome};
use std::fs::{self, File};
use std::io;
use std::path::Path;

type Change = (&'static str, fn(&Path) -> io::Result<()>);

const CHANGES: [Change; 7] = [
    ("mkdir", |own| fs::create_dir(own)),
    ("create", |own| File::create_new(own.join("a")).map(drop)),
    ("link", |own| fs::hard_link(own.join("a"), own.join("b"))),
    ("rename", |own| fs::rename(own.join("a"), own.join("c"))),
    ("unlink", |own| fs::remove_file(own.join("b"))),
    ("unlink the last", |own| fs::remove_file(own.join("c"))),
    ("rmdir", |own| fs::remove_dir(own)),
];

pub fn run(worker: &mut Worker) {
    while worker.running() {
        let directory = format!("names/{}", worker.unique());
        let path = worker.own().join(&directory);
        for (what, change) in CHANGES {
            let call = Call::Do { what: format!("{what} in {directory}") };
            let outcome = worker.call(call, || change(&path).map(|()| Answer::Done));
            // After an unknown outcome this directory is not used any more.
            if !matches!(outcome, Outcome::Ok(_)) {
                break;
            }
            worker.pause(10, 80);
        }
        worker.pause(50, 200);
    }
}
