//! Explains an `Unsupported` error. A cluster gets a new feature only when all its nodes run a release that has it, so
//! the error should name the nodes to upgrade.

use super::calls::Client;
use super::error::{Error, ErrorKind};
use crate::fs::FORMAT;
use futures_util::future::join_all;
use std::time::{Duration, Instant};

/// How long the nodes may take to say which formats their releases support.
const ANSWER_TIME: Duration = Duration::from_secs(3);

impl Client {
    /// If the error says that the cluster lacks a feature, add which nodes to upgrade.
    pub(super) async fn name_old_nodes(&self, error: Error) -> Error {
        if error.kind() != ErrorKind::Unsupported {
            return error;
        }
        let nodes = self.proxy.nodes();
        let deadline = Instant::now() + ANSWER_TIME;
        // The roster is the list of all members.
        let Ok(roster) = nodes.roster(deadline).await else { return error.and("all nodes must run this release") };
        let addresses = nodes.addresses(&roster, deadline).await;

        let asked = roster.nodes.into_iter().map(async |(node, entry)| {
            let format = match addresses.get(&node) {
                Some(address) => nodes.format_of(node, *address, deadline).await,
                None => None,
            };
            // `FORMAT` is the newest format that this release supports. A node that does not answer may be old too.
            let may_be_old = format.is_none_or(|format| format < FORMAT);
            may_be_old.then(|| format!("node {node} ({})", entry.member.address))
        });
        let old: Vec<String> = join_all(asked).await.into_iter().flatten().collect();

        // If all nodes run a new release, the feature is missing only because the cluster has yet to raise its format.
        if old.is_empty() {
            error.and("the cluster is completing its upgrade: try again in a few seconds")
        } else {
            error.and(&format!("all nodes must run this release: upgrade or start {}", old.join(", ")))
        }
    }
}
