//! Nothing expires early, expired files do not reappear, and what is due expires before the run ends. Files that were
//! due while no node ran expire soon after the start.
//!
//! Source: the promise of `fs::expiry`. The clients that own the files notice the first two violations and record them;
//! the others are checked here.

use super::Check;
use crate::clients::name;
use crate::history::History;
use crate::network::TICK_MS;
use crate::os;
use keelfs_fs::{Answer, Ino, Query};
use keelfs_net::NodeId;
use keelfs_raft::Replica;

pub fn holds(history: &History) -> Check {
    match history.with(|records| records.violations.first().cloned()) {
        Some(violation) => Err(violation),
        None => Ok(()),
    }
}

/// Time for an election, a request for the clocks of the members, and a tick.
const LATE_MS: u64 = 12_000;

/// Whether files that no client uses any more expire in time on this node.
pub fn is_in_time(history: &History, node: NodeId, replica: &Replica, all_up_since_ms: u64) -> Check {
    let (state, now) = (replica.state(), os::now_ms());
    history.with(|records| {
        for file in records.short_lived.iter().filter(|file| state.applied() >= file.made) {
            let query = Query::Lookup { parent: Ino::ROOT, name: name(&file.name) };
            match state.answer(&query) {
                Err(_) if now + TICK_MS < file.earliest_ms => {
                    return Err(format!("{} expired before {} ms on node {node}", file.name, file.earliest_ms));
                }
                Ok(_) if file.latest_ms.max(all_up_since_ms) + LATE_MS < now => {
                    return Err(format!(
                        "{} should have expired by {} ms and still exists on node {node}",
                        file.name, file.latest_ms
                    ));
                }
                _ => {}
            }
        }
        Ok(())
    })
}

/// A file that should have expired and still exists.
pub fn late(history: &History, replicas: &[(NodeId, Replica)]) -> Option<String> {
    let mut due = history.with(|records| records.expiring.clone());
    due.retain(|_, earliest| *earliest <= os::now_ms());
    let temporary = history.with(|records| records.temporary.clone());
    replicas.iter().find_map(|(node, replica)| {
        if let Some(Ino(number)) =
            temporary.iter().find(|ino| replica.state().answer(&Query::Path { ino: **ino }).is_ok())
        {
            return Some(format!("the temporary file with inode {number} still exists on node {node}"));
        }
        let query = Query::ReadDirectory { ino: Ino::ROOT, after: 0, limit: u32::MAX };
        let Ok(Answer::Directory { entries, .. }) = replica.state().answer(&query) else { return None };
        let late = entries.iter().find(|entry| due.contains_key(&entry.name.to_string()))?;
        Some(format!("{} is due and still exists on node {node}", late.name))
    })
}
