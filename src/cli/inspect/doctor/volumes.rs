//! Finds the containers, services and other processes that still use a mount whose process has ended.

use super::finding::{Check, Finding};
use crate::fuse::proc;
use crate::machine::host::workloads::{self, Workload};
use crate::machine::mount::dead_mounts::Search;
use std::collections::BTreeSet;

/// A finding names so many, and counts the others.
const NAMES_MAX: usize = 20;

pub fn check() -> Option<Finding> {
    let mut search = Search::for_all();
    let hit = proc::processes().filter(|pid| search.is_hit(*pid));
    let names: BTreeSet<String> = hit.filter_map(name_of).collect();
    if names.is_empty() {
        return None;
    }
    let mut list = names.iter().take(NAMES_MAX).cloned().collect::<Vec<_>>().join(", ");
    if names.len() > NAMES_MAX {
        list += &format!(", and {} more", names.len() - NAMES_MAX);
    }
    Some(Check::Mounts.bad(
        format!("a mount whose process has ended is still used by {list}"),
        "restart each of them: until then, it gets \"Transport endpoint is not connected\" there",
    ))
}

/// `None`: the process has ended.
fn name_of(pid: u32) -> Option<String> {
    match Workload::of_process(pid) {
        Some(workload) => Some(workload.to_string()),
        None => Some(format!("process {pid} ({})", workloads::program_of(pid)?)),
    }
}
