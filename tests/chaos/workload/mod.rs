//! The workloads: what clients do, and how the history and the final tree are checked.

mod append;
mod create;
mod expiry;
mod holder;
mod large;
mod lock;
mod names;
mod pair;
mod register;
mod snapshot;
mod token;
mod tree;
mod warm;

use crate::client::Worker;
use crate::final_tree::FinalTree;
use crate::history::{History, Op, Outcome};
use rustix::io::Errno;
use std::io;
use std::path::Path;
use std::process::Output;

pub use expiry::{by_clock as expiries_by_clock, latest as latest_expiry};
pub use large::pattern;
pub use lock::generation;
pub use register::spelled;
pub use tree::look;

pub struct Workload {
    pub name: &'static str,
    /// Prepares the files of the workload through a mount. They are in a directory with its name.
    pub prepare: fn(&Path) -> io::Result<()>,
    pub run: fn(&mut Worker),
    /// Returns the violations.
    pub check: fn(&History, &FinalTree) -> Vec<String>,
}

/// Files are used for an epoch of some seconds, then not for a while. Few calls on each file keep the checks short.
pub const EPOCHS: u64 = 8;

pub const ALL: &[Workload] = &[
    Workload { name: "register", prepare: register::prepare, run: register::run, check: register::check },
    Workload { name: "warm", prepare: only_directory, run: warm::run, check: no_more_checks },
    Workload { name: "append", prepare: append::prepare, run: append::run, check: append::check },
    Workload { name: "create", prepare: create::prepare, run: create::run, check: create::check },
    Workload { name: "token", prepare: token::prepare, run: token::run, check: token::check },
    Workload { name: "lock", prepare: lock::prepare, run: lock::run, check: lock::check },
    Workload { name: "expiry", prepare: only_directory, run: expiry::run, check: expiry::check },
    Workload { name: "names", prepare: only_directory, run: names::run, check: no_more_checks },
    Workload { name: "tree", prepare: only_directory, run: tree::run, check: tree::check },
    Workload { name: "large", prepare: only_directory, run: large::run, check: large::check },
    Workload { name: "holder", prepare: only_directory, run: holder::run, check: holder::check },
    Workload { name: "pair", prepare: pair::prepare, run: pair::run, check: pair::check },
    Workload { name: "snapshot", prepare: only_directory, run: snapshot::run, check: snapshot::check },
];

fn only_directory(_: &Path) -> io::Result<()> {
    Ok(())
}

/// The clients themselves check everything.
fn no_more_checks(_: &History, _: &FinalTree) -> Vec<String> {
    Vec::new()
}

/// The error that a mount would return, for a subcommand that has failed.
fn error_of(output: &Output) -> io::Error {
    let message = String::from_utf8_lossy(&output.stderr);
    match output.status.code() {
        Some(5) => Errno::TIMEDOUT.into(),
        _ if message.contains("no space left") || message.contains("the disks are full") => Errno::NOSPC.into(),
        _ => io::Error::other(format!("{}: {message}", output.status)),
    }
}

/// An error that is neither a timeout nor in `also`.
pub fn unexpected(op: &Op, also: &[&str]) -> Option<String> {
    let name = match &op.outcome {
        Outcome::Ok(_) => return None,
        Outcome::Failed(name) | Outcome::Unknown(name) => name,
    };
    let foreseen = ["ETIMEDOUT", "EROFS", "no end"].contains(&name.as_str()) || also.contains(&name.as_str());
    (!foreseen).then(|| format!("{}: client {}: {:?} failed with {name}", op.workload, op.client, op.call))
}

/// Operations in the order in which they took effect: returns a pair where the later one had ended before the earlier
/// one began.
pub fn out_of_order<'a>(in_order: impl IntoIterator<Item = &'a Op>) -> Option<(&'a Op, &'a Op)> {
    let mut latest: Option<&Op> = None;
    for op in in_order {
        if let Some(before) = latest.filter(|before| op.ended() < before.begin) {
            return Some((before, op));
        }
        if latest.is_none_or(|before| op.begin > before.begin) {
            latest = Some(op);
        }
    }
    None
}
