//! `keelfs lock` with a short ttl. Each command ignores SIGTERM, and appends its token to a local file and to one on its
//! mount for as long as it runs. If a token is ever below the one before it, two commands have overlapped, or a write
//! has come late.

use super::error_of;
use crate::client::Worker;
use crate::common::random::Choose;
use crate::final_tree::FinalTree;
use crate::history::{Answer, Call, History};

const SHARED: &str = "holder/tokens";
const COMMAND: &str = include_str!("holder.sh");

pub fn run(worker: &mut Worker) {
    let (tokens, shared) = (worker.local("tokens"), worker.own().join(SHARED));
    while worker.running() {
        let tenths = if worker.rng.percent(20) { "40" } else { "3" };
        let mut command = worker.keelfs("lock");
        command
            .args(["/holder/lock", "--ttl=2s", "--wait=1s", "--", "sh", "-c", COMMAND, "sh", tenths])
            .arg(&tokens)
            .arg(&shared);
        worker.call(Call::Do { what: "hold".into() }, || {
            let output = command.output()?;
            match output.status.code() {
                Some(0) => Ok(Answer::Done),
                Some(6) => Ok(Answer::Refused),
                // On a busy machine, so short a ttl may run out without any fault.
                None | Some(5)
                    if output.stderr.is_empty() || String::from_utf8_lossy(&output.stderr).contains("renewed") =>
                {
                    Ok(Answer::Refused)
                }
                _ => Err(error_of(&output)),
            }
        });
        worker.pause(50, 250);
    }
    // It is missing until the first command has run.
    let written = std::fs::read_to_string(&tokens).unwrap_or_default();
    if let Some([later, earlier]) = first_descent(&written) {
        worker.violation(format!("the holder of token {earlier} still ran after that of {later} had begun"));
    }
}

pub fn check(_: &History, final_tree: &FinalTree) -> Vec<String> {
    let Some(written) = final_tree.text(SHARED) else { return vec![format!("{SHARED} is missing at the end")] };
    let late = |[later, earlier]: [u64; 2]| format!("{SHARED}: token {earlier} was written after {later}");
    first_descent(&written).map(late).into_iter().collect()
}

fn first_descent(lines: &str) -> Option<[u64; 2]> {
    let tokens: Vec<u64> =
        lines.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')?.parse().ok()).collect();
    tokens.windows(2).find(|pair| pair[1] < pair[0]).map(|pair| [pair[0], pair[1]])
}
