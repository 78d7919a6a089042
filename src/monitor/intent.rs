//! Machines tell each other that they are about to stop their nodes. They do so by *intents*: sessions in the cluster
//! that have a known label.
//!
//! Several machines may shut down at once, and each must know whether the others still need its node for the majority.
//! For example, while a session with the label `keel2, process 7, shutdown of node 2` exists, the other machines do not
//! count on node 2. A label has the form `HOST, process PID, PURPOSE`.
//!
//! An intent is an ordinary session, so all releases can store it, and the intent of a machine that fails expires.

use keelfs_net::NodeId;

// Other releases read and write these texts too.
const OF_MOUNTS: &str = "shutdown of mounts";
const OF_NODE: &str = "shutdown of node ";
const OF_TURN: &str = "turn of node ";
const OF_WAITING: &str = "wait for the turn of node ";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// The first phase of a shutdown: the machine's services and mounts are stopping, and still need the cluster. The
    /// value is the machine's node, if it has one.
    Mounts(Option<NodeId>),
    /// The second phase: this node is about to stop.
    Node(NodeId),
    /// The machine of this node has the turn, or is checking whether it has (see `machine::turn`).
    Turn(NodeId),
    /// The machine of this node waits for its turn. This only informs people, and holds back no machine.
    Waiting(NodeId),
}

impl Intent {
    /// Others see the intent while a session with this purpose is open.
    pub fn purpose(self) -> String {
        match self {
            Intent::Mounts(None) => OF_MOUNTS.into(),
            Intent::Mounts(Some(node)) => format!("{OF_MOUNTS}, node {node}"),
            Intent::Node(node) => format!("{OF_NODE}{node}"),
            Intent::Turn(node) => format!("{OF_TURN}{node}"),
            Intent::Waiting(node) => format!("{OF_WAITING}{node}"),
        }
    }

    /// The intent in the label of a session, if it is one.
    ///
    /// If a client has a scoped certificate, the cluster appends the field `key SERIAL` to the client's label. Such a
    /// label gives at most `Mounts(None)`, so a scoped client can neither make a node count as stopping, nor take the
    /// turn.
    pub fn parse(label: &str) -> Option<Intent> {
        let fields: Vec<&str> = label.split(", ").collect();
        let id_after = |prefix, field: &str| field.strip_prefix(prefix)?.parse().ok();
        match fields[..] {
            // `last` is `node ID` or `key SERIAL`.
            [_host, _process, OF_MOUNTS, last] => Some(Intent::Mounts(id_after("node ", last))),
            // No further field, or `node ID, key SERIAL` of a scoped client.
            [_host, _process, OF_MOUNTS, ..] => Some(Intent::Mounts(None)),
            [_host, _process, purpose] => id_after(OF_NODE, purpose)
                .map(Intent::Node)
                .or(id_after(OF_TURN, purpose).map(Intent::Turn))
                .or(id_after(OF_WAITING, purpose).map(Intent::Waiting)),
            _ => None,
        }
    }

    /// The node whose machine shuts down.
    pub fn node(self) -> Option<NodeId> {
        match self {
            Intent::Mounts(node) => node,
            Intent::Node(node) => Some(node),
            Intent::Turn(_) | Intent::Waiting(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_purpose_of_a_session_makes_it_an_intent() {
        let intent = |purpose: &str| Intent::parse(&format!("keel1, process 7, {purpose}"));
        assert_eq!(intent("shutdown of node 12"), Some(Intent::Node(12)));
        assert_eq!(intent("shutdown of mounts"), Some(Intent::Mounts(None)));
        assert_eq!(intent(&Intent::Mounts(Some(3)).purpose()), Some(Intent::Mounts(Some(3))));
        assert_eq!(intent("shutdown of mounts, node 3, key 00000000000000ff"), Some(Intent::Mounts(None)));
        assert_eq!(intent("shutdown of node 12, key 00000000000000ff"), None);
        assert_eq!(intent("turn of node 12"), Some(Intent::Turn(12)));
        assert_eq!(intent("turn of node 12, key 00000000000000ff"), None);
        assert_eq!(intent("wait for the turn of node 12"), Some(Intent::Waiting(12)));
        assert_eq!(intent("mount /srv/shutdown of mounts"), None);
    }
}
