//! Warm caches: a client changes a file of its own, and after each change reads it through all five mounts. These reads
//! must show the change, and they fill the caches for the next one.

use crate::client::Worker;
use crate::history::{Answer, Call, Outcome};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

const NAMES: [&str; 2] = ["a", "b"];

struct Step {
    change: fn(&Path) -> io::Result<()>,
    /// What [`look`] returns afterwards.
    shows: &'static str,
}

const STEPS: [Step; 8] = [
    Step { change: |own| fs::create_dir(own), shows: "0 names" },
    // So that a mount with write-behind borrows the file.
    Step {
        change: |own| (0..6).try_for_each(|n| fs::write(own.join("a"), n.to_string())),
        shows: "1 names, a: mode 6, 1 links, 1 bytes, 5",
    },
    Step { change: |own| fs::write(own.join("a"), "old"), shows: "1 names, a: mode 6, 1 links, 3 bytes, old" },
    Step { change: |own| fs::write(own.join("a"), "newer"), shows: "1 names, a: mode 6, 1 links, 5 bytes, newer" },
    Step {
        change: |own| fs::set_permissions(own.join("a"), Permissions::from_mode(0o700)),
        shows: "1 names, a: mode 7, 1 links, 5 bytes, newer",
    },
    Step {
        change: |own| fs::rename(own.join("a"), own.join("b")),
        shows: "1 names, b: mode 7, 1 links, 5 bytes, newer",
    },
    Step {
        change: |own| fs::hard_link(own.join("b"), own.join("a")),
        shows: "2 names, a: mode 7, 2 links, 5 bytes, newer, b: mode 7, 2 links, 5 bytes, newer",
    },
    Step { change: |own| fs::remove_file(own.join("b")), shows: "1 names, a: mode 7, 1 links, 5 bytes, newer" },
];

pub fn run(worker: &mut Worker) {
    while worker.running() {
        let directory = format!("warm/{}", worker.unique());
        for Step { change, shows } in STEPS {
            let call = Call::Do { what: format!("change {directory} to {shows}") };
            let outcome = worker.call(call, || change(&worker.own().join(&directory)).map(|()| Answer::Done));
            // After an unknown outcome this directory is not used any more.
            if !matches!(outcome, Outcome::Ok(_)) || !worker.running() {
                break;
            }
            worker.mounts().iter().for_each(|mount| expect(worker, &mount.join(&directory), shows));
            worker.pause(10, 80);
        }
        worker.pause(200, 800);
    }
}

fn expect(worker: &Worker, directory: &Path, expected: &str) {
    worker.call(Call::Do { what: format!("look at {}", directory.display()) }, || {
        let seen = look(directory)?;
        if seen != expected {
            worker.violation(format!("stale read: {} shows {seen:?} instead of {expected:?}", directory.display()));
        }
        Ok(Answer::Done)
    });
}

/// The listing comes last, because it would refresh the kernel's attributes.
fn look(directory: &Path) -> io::Result<String> {
    let mut files = String::new();
    for name in NAMES {
        let file = match fs::metadata(directory.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            found => found?,
        };
        let (mode, content) = (file.mode() >> 6 & 7, fs::read_to_string(directory.join(name))?);
        files += &format!(", {name}: mode {mode}, {} links, {} bytes, {content}", file.nlink(), file.size());
    }
    Ok(format!("{} names{files}", fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?.len()))
}
