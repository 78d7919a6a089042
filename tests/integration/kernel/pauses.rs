//! A reader stands still between finding the last page and checking the size, while its run time grows. That happens
//! when the host pauses a virtual processor. Holds [V10].

use super::tracepoint::Tracepoint;
use crate::common::process::run;
use crate::common::{Cluster, PATIENCE, lacks, skip};
use std::process::Command;

#[test]
fn a_paused_reader_gets_no_false_zeros() {
    if lacks("python3") {
        return;
    }
    let tracepoint = match Tracepoint::enable() {
        Ok(tracepoint) => tracepoint,
        Err(why) => return skip(&why),
    };
    let cluster = Cluster::start(1, [1]);
    let other = cluster.mount("other", 1, "rw");
    let mut command = Command::new("python3");
    command.args(["-c", include_str!("paused_reader.py")]);
    command.args([libc::SYS_perf_event_open.to_string(), tracepoint.id.to_string()]);
    command.args([cluster.at(1).join("log"), other.join("log")]);
    run(&mut command, None, PATIENCE).expect_success();
}
