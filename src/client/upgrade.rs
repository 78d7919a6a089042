//! Explains an `Unsupported` error. A cluster gets a new feature only when it has raised its format. So the error names
//! the nodes to upgrade, or says that the format is held.

use super::calls::Client;
use super::error::{Error, ErrorKind};
use futures_util::future::join_all;
use keelfs_fs::syntax::FORMAT_HOLD_ATTRIBUTE;
use keelfs_fs::{FORMAT, Ino};
use keelfs_proxy::ask;
use std::time::{Duration, Instant};

const ANSWER_TIME: Duration = Duration::from_secs(3);

impl Client {
    pub(super) async fn name_old_nodes(&self, error: Error) -> Error {
        if error.kind() != ErrorKind::Unsupported {
            return error;
        }
        let nodes = self.proxy.nodes();
        let deadline = Instant::now() + ANSWER_TIME;
        let Ok(roster) = nodes.roster(deadline).await else { return error.and("all nodes must run this release") };
        let addresses = nodes.addresses(&roster, deadline).await;

        let asked = roster.nodes.into_iter().map(async |(node, entry)| {
            let format = match addresses.get(&node) {
                Some(address) => nodes.format_of(node, *address, deadline).await,
                None => None,
            };
            // A node that does not answer may be old too.
            let may_be_old = format.is_none_or(|format| format < FORMAT);
            may_be_old.then(|| format!("node {node} ({})", entry.member.address))
        });
        let old: Vec<String> = join_all(asked).await.into_iter().flatten().collect();

        if !old.is_empty() {
            return error.and(&format!("all nodes must run this release: upgrade or start {}", old.join(", ")));
        }

        let is_format_held = self.ask(ask::xattr(Ino::ROOT, FORMAT_HOLD_ATTRIBUTE.into())).await.is_ok();
        if is_format_held {
            error.and("the cluster's format is held: see `keelfs status`")
        } else {
            error.and("the cluster is completing its upgrade: try again in a few seconds")
        }
    }
}
