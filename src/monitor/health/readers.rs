//! Far readers that slow down the changes of other machines, because each change waits for all leaseholders. Each node
//! reports on its own lease, and on those of its clients.

use super::series::{number, value};
use crate::names;
use serde::Serialize;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ReadersReport {
    /// How much longer each change takes because this node is far, and in use. `None`: it delays few or no changes.
    pub node_delay_ms: Option<u64>,
    /// The same for the farthest client of this node.
    pub client_delay_ms: Option<u64>,
    /// The session of that client, if it has one.
    pub client_session: Option<u64>,
}

impl ReadersReport {
    pub(super) fn parse(metrics: &str) -> ReadersReport {
        let delay_ms = |name| value(metrics, name).map(|seconds| (seconds * 1e3).round() as u64).filter(|ms| *ms > 0);
        ReadersReport {
            node_delay_ms: delay_ms(names::FAR_NODE_DELAY_SECONDS),
            client_delay_ms: delay_ms(names::FAR_CLIENT_DELAY_SECONDS),
            client_session: number(metrics, names::FAR_CLIENT_SESSION),
        }
    }
}
