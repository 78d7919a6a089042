//! Log matching: if two logs have an entry with the same index and term, these entries and all before them are equal.
//!
//! Source: Ongaro and Ousterhout, figure 3. The check is inductive: entries with the same id must have the same bytes
//! and the same preceding id.

use super::{Check, Record};
use keelfs_log::EntryId;
use keelfs_net::NodeId;
use std::collections::HashMap;

#[derive(Default)]
pub struct LogMatching {
    seen: HashMap<EntryId, Seen>,
}

struct Seen {
    record: Record,
    /// `None` if it was purged there.
    before: Option<EntryId>,
    node: NodeId,
}

impl LogMatching {
    pub fn holds(&mut self, node: NodeId, record: Record, before: Option<EntryId>) -> Check {
        let seen = self.seen.entry(record.id).or_insert(Seen { record, before, node });
        let other = seen.node;
        if seen.record != record {
            return Err(format!("log matching: nodes {other} and {node} have different contents of {:?}", record.id));
        }
        match (seen.before, before) {
            (Some(one), Some(two)) if one != two => Err(format!(
                "log matching: before {:?} node {other} has {one:?} and node {node} has {two:?}",
                record.id
            )),
            _ => {
                seen.before = seen.before.or(before);
                Ok(())
            }
        }
    }
}
