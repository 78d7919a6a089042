//! Machines tell each other of their shutdown by *notices*: sessions with a known label.
//!
//! Several machines may shut down at once, and each must know whether the others still need its node for the majority.
//! So a machine that is about to stop node 2 opens a session with the label `keel2, process 7, shutdown of node 2`. The
//! last part of a label is the session's *purpose*. While that session exists, the other machines do not count on node
//! 2.
//!
//! A notice is an ordinary session, so all releases can store it, and the notice of a machine that fails expires.

use crate::net::NodeId;

// Other releases read and write these texts too.
const OF_MOUNTS: &str = "shutdown of mounts";
const OF_NODE: &str = "shutdown of node ";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The first phase of a shutdown: the machine's services and mounts are stopping, and still need the cluster. The
    /// value is the machine's node, if it has one.
    Mounts(Option<NodeId>),
    /// The second phase: this node is about to stop.
    Node(NodeId),
}

impl Notice {
    /// Others see the notice while a session with this purpose is open.
    pub fn purpose(self) -> String {
        match self {
            Notice::Mounts(None) => OF_MOUNTS.into(),
            Notice::Mounts(Some(node)) => format!("{OF_MOUNTS}, node {node}"),
            Notice::Node(node) => format!("{OF_NODE}{node}"),
        }
    }

    /// The notice in the label of a session, if it is one. A label is `HOST, process PID, PURPOSE`.
    ///
    /// If the client has a scoped certificate, the label gets a further field, `key SERIAL`. No node is read from such
    /// a label, so that client can only announce the shutdown of its mounts.
    pub fn parse(label: &str) -> Option<Notice> {
        let fields: Vec<&str> = label.split(", ").collect();
        let id_after = |prefix, field: &str| field.strip_prefix(prefix)?.parse().ok();
        match fields[..] {
            // The last field is `node ID`, or else `key SERIAL`, which gives `Mounts(None)`.
            [_host, _process, OF_MOUNTS, last] => Some(Notice::Mounts(id_after("node ", last))),
            // No field follows, or both do: `node ID, key SERIAL`.
            [_host, _process, OF_MOUNTS, ..] => Some(Notice::Mounts(None)),
            [_host, _process, purpose] => id_after(OF_NODE, purpose).map(Notice::Node),
            _ => None,
        }
    }

    /// The node that will stop.
    pub fn node(self) -> Option<NodeId> {
        match self {
            Notice::Mounts(node) => node,
            Notice::Node(node) => Some(node),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_purpose_of_a_session_makes_it_a_notice() {
        let notice = |purpose: &str| Notice::parse(&format!("keel1, process 7, {purpose}"));
        assert_eq!(notice("shutdown of node 12"), Some(Notice::Node(12)));
        assert_eq!(notice("shutdown of mounts"), Some(Notice::Mounts(None)));
        assert_eq!(notice(&Notice::Mounts(Some(3)).purpose()), Some(Notice::Mounts(Some(3))));
        assert_eq!(notice("shutdown of mounts, node 3, key 00000000000000ff"), Some(Notice::Mounts(None)));
        assert_eq!(notice("shutdown of node 12, key 00000000000000ff"), None);
        assert_eq!(notice("mount /srv/shutdown of mounts"), None);
    }
}
