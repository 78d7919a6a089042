//! Acknowledged changes are never lost: the committed log holds the entry of every acknowledged change, with the bytes
//! that the client sent.
//!
//! Source: Ongaro's thesis, section 3.6 (committed entries are durable) and the promise of `proxy`.

use super::Check;
use super::state_machine_safety::StateMachineSafety;
use crate::history::{Acknowledged, History};

pub fn hold(history: &History, committed: &StateMachineSafety) -> Check {
    let all = history.with(|records| records.acknowledged.clone());
    for Acknowledged { client, index, body_sum } in all {
        match committed.at(index) {
            Some(record) if record.body_sum == body_sum => {}
            found => {
                return Err(format!(
                    "acknowledged: client {client} got the acknowledgement that entry {index} holds its change, but the log holds {found:?}"
                ));
            }
        }
    }
    Ok(())
}
