//! `keelfs lock` with a short ttl. Each command appends its token to a local file for as long as it runs, and ignores
//! SIGTERM. If a token there is ever below the one before it, two commands have overlapped.

use super::error_of;
use crate::client::Worker;
use crate::common::random::Choose;
use crate::history::{Answer, Call};

const COMMAND: &str = r#"trap '' TERM; for i in $(seq $1); do echo $KEELFS_LOCK_TOKEN >>"$0"; sleep 0.1; done"#;

pub fn run(worker: &mut Worker) {
    let tokens = worker.local("tokens");
    while worker.running() {
        let tenths = if worker.rng.percent(20) { "40" } else { "3" };
        let mut command = worker.keelfs("lock");
        command.args(["/holder/lock", "--ttl=2s", "--wait=1s", "--", "sh", "-c", COMMAND]).arg(&tokens).arg(tenths);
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
    let written = std::fs::read_to_string(&tokens).unwrap_or_default();
    let written: Vec<u64> =
        written.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')?.parse().ok()).collect();
    if let Some(pair) = written.windows(2).find(|pair| pair[1] < pair[0]) {
        worker.violation(format!("the holder of token {} still ran after that of {} had begun", pair[1], pair[0]));
    }
}
