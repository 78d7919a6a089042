//! The metrics of the network around a node: links that are down, and far readers that delay changes.

use super::text::Writer;
use crate::{label, names};
use keelfs_raft::{FarReaders, Replica};
use std::fmt::Result;

pub fn write(writer: &mut Writer, replica: &Replica) -> Result {
    let down_times = replica.link_down_times().into_iter().map(|(node, time)| (node, time.as_secs()));
    let help = "For how long large messages of this node have not reached the member; 0: they do";
    writer.gauges(names::LINK_DOWN_SECONDS, help, label::MEMBER, down_times)?;

    let FarReaders { node_delay, client } = replica.far_readers();
    let help = "How much longer each change takes because this node is far, and in use";
    writer.gauge(names::FAR_NODE_DELAY_SECONDS, help, node_delay.unwrap_or_default().as_secs_f64())?;
    let help = "How much longer each change takes because a client of this node is far, and in use";
    writer.gauge(names::FAR_CLIENT_DELAY_SECONDS, help, client.map_or(0.0, |client| client.delay.as_secs_f64()))?;
    let session = client.and_then(|client| client.session);
    writer.gauge_if_known(names::FAR_CLIENT_SESSION, "The session of that client", session.map(|session| session.0))
}
