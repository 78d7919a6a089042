//! While `keelfs setup` waits for a new node, this shows how much of the cluster's data the node has copied.

use super::machine::Machine;
use crate::console::Progress;
use keelfs_monitor::health::gather;
use keelfs_net::NodeId;
use std::io::{IsTerminal, Write, stderr};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(1);
/// Without a terminal, as with `ssh HOST keelfs setup`, a new line is printed at this interval.
const LINE_INTERVAL: Duration = Duration::from_secs(10);
const ANSWER_TIME: Duration = Duration::from_secs(5);

pub async fn show(machine: &Machine, node: Option<NodeId>) -> ! {
    let Some(node) = node else { std::future::pending().await };
    let mut terminal_line = Progress::new();
    let mut next_line_at = Instant::now();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(line) = of_node(machine, node).await else {
            terminal_line.show("waiting until the node has all data …");
            continue;
        };
        terminal_line.show(&line);
        if !stderr().is_terminal() && Instant::now() >= next_line_at {
            let _ = writeln!(stderr(), "{line}");
            next_line_at = Instant::now() + LINE_INTERVAL;
        }
    }
}

/// `None`: the node lacks little or no data, or the cluster cannot tell yet how much it lacks.
pub async fn of_node(machine: &Machine, node: NodeId) -> Option<String> {
    let remote = machine.remote(ANSWER_TIME).ok()?;
    let reports = gather(remote.client(), remote.members().await.ok()?).await;
    reports.iter().find(|report| report.id == node)?.progress()
}
