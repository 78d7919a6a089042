//! Leader completeness: an entry that was committed in a term is in the logs of the leaders of all later terms.
//!
//! Source: Ongaro and Ousterhout, figure 3. An entry may be committed in a later term than its own, because a leader
//! also commits entries of earlier leaders. That term is at most the one of a node that has applied the entry.
//!
//! The check notices a commit when a node applies the entry, which may be after a leader was first seen. So a new
//! leader is checked against the entries known then, and entries that become known later against the leaders of that
//! time.

use super::Check;
use keelfs_log::{EntryId, Log};
use keelfs_net::NodeId;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct LeaderCompleteness {
    /// Each with the lowest known term by which it was committed.
    committed: BTreeMap<u64, (EntryId, u64)>,
    /// Nodes that believe that they lead, with their terms.
    leading: BTreeMap<NodeId, u64>,
}

impl LeaderCompleteness {
    /// A node in this term has applied the entry. Returns `true` if this was not known.
    pub fn committed(&mut self, id: EntryId, term: u64) -> bool {
        let known = self.committed.get(&id.index).is_some_and(|(_, by)| *by <= term);
        if !known {
            self.committed.insert(id.index, (id, term));
        }
        !known
    }

    pub fn role(&mut self, node: NodeId, leads_in: Option<u64>) {
        match leads_in {
            Some(term) => drop(self.leading.insert(node, term)),
            None => drop(self.leading.remove(&node)),
        }
    }

    /// Nodes that lead in a later term than this one, with their terms.
    pub fn later_than(&self, term: u64) -> impl Iterator<Item = (NodeId, u64)> {
        self.leading.iter().map(|(node, term)| (*node, *term)).filter(move |(_, later)| *later > term)
    }

    pub fn leads(&self, node: NodeId, term: u64, log: &Log) -> Check {
        let from = log.state().last_purged.map_or(0, |id| id.index + 1);
        let mut due = self.committed.range(from..).filter(|(_, (_, by))| *by < term);
        due.try_for_each(|(index, (id, _))| holds(node, term, *id, log.entry_id(*index)))
    }
}

/// `found` is the entry at the same index in that leader's log.
pub fn holds(node: NodeId, term: u64, committed: EntryId, found: Option<EntryId>) -> Check {
    if found == Some(committed) {
        Ok(())
    } else {
        Err(format!(
            "leader completeness: node {node} leads in term {term} with {found:?} where {committed:?} is committed"
        ))
    }
}
