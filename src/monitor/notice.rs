//! Machines tell each other of their shutdown by *notices*: sessions with a known label.
//!
//! For example, a machine that reboots opens a session with the purpose `shutdown of node 2`. While that session exists,
//! the other machines do not count on node 2 for the majority. A notice is an ordinary session, so all releases can store
//! it, and the notice of a machine that fails expires.

use crate::net::NodeId;

// Other releases read and write these texts too.
const OF_MOUNTS: &str = "shutdown of mounts";
const OF_NODE: &str = "shutdown of node ";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A machine shuts down, and its services and mounts still need the cluster. `Some`: the node of that machine.
    Mounts(Option<NodeId>),
    /// This node is about to stop.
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

    /// A label is `HOST, process PID, PURPOSE`. For a scoped certificate, the node adds a last field.
    pub fn parse(label: &str) -> Option<Notice> {
        let fields: Vec<&str> = label.split(", ").collect();
        let node = |field: &str, prefix| field.strip_prefix(prefix)?.parse().ok();
        match fields[..] {
            [_, _, OF_MOUNTS, last] => Some(Notice::Mounts(node(last, "node "))),
            [_, _, OF_MOUNTS, ..] => Some(Notice::Mounts(None)),
            [_, _, purpose] => node(purpose, OF_NODE).map(Notice::Node),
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
