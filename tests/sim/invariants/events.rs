//! A watcher's events are those of the log: in order, with every acknowledged change, and for each entry the same ones
//! that all other watchers got.
//!
//! Source: W1 in SEMANTICS.md.

use super::Check;
use crate::history::{History, Watch};
use keelfs_client::Event;
use std::collections::BTreeMap;

pub fn are_complete(history: &History) -> Check {
    history.with(|records| {
        let mut entries = BTreeMap::<u64, &[Event]>::new();
        for Watch { after, through, events } in &records.watches {
            let mut last = *after;
            for entry in events.chunk_by(|one, other| one.index == other.index) {
                let index = entry[0].index;
                if index <= last || index > *through || *entries.entry(index).or_insert(entry) != entry {
                    return Err(format!("events: after entry {last}, a watcher got {entry:?}"));
                }
                last = index;
            }
        }
        let changes = records.acknowledged.iter().map(|change| change.index).chain(entries.keys().copied());
        for (index, watch) in changes.flat_map(|index| records.watches.iter().map(move |watch| (index, watch))) {
            let Watch { after, through, events } = watch;
            if (after + 1..=*through).contains(&index)
                && events.binary_search_by_key(&index, |event| event.index).is_err()
            {
                return Err(format!(
                    "events: a watcher of the entries after {after} up to {through} has missed {index}"
                ));
            }
        }
        Ok(())
    })
}
