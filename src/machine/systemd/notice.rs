//! Machines tell each other of their shutdown by *notices*: sessions with a known label. So all releases can store
//! them, and the notice of a machine that fails expires.

use crate::client::Client;
use crate::machine::remote::{Remote, all_sessions};
use crate::net::NodeId;
use crate::proxy::{Failure, Proxy};

// Other releases read and write these texts too.
const OF_MOUNTS: &str = "shutdown of mounts";
const OF_NODE: &str = "shutdown of node ";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A machine shuts down, and its services and mounts still need the cluster.
    Mounts,
    /// This node is about to stop.
    Node(NodeId),
}

impl Notice {
    /// Others see the notice while the session of the result is open.
    pub fn proxy(self, remote: &Remote) -> Proxy {
        match self {
            Notice::Mounts => remote.proxy(OF_MOUNTS),
            Notice::Node(node) => remote.proxy(&format!("{OF_NODE}{node}")),
        }
    }

    pub async fn all(tree: &Client) -> Result<Vec<Notice>, Failure> {
        let sessions = all_sessions(tree).await?;
        Ok(sessions.iter().filter_map(|session| Notice::parse(&session.label)).collect())
    }

    /// A label is `HOST, process PID, PURPOSE`. For a limited key, the node adds a fourth field.
    fn parse(label: &str) -> Option<Notice> {
        let fields: Vec<&str> = label.split(", ").collect();
        match fields[..] {
            [_, _, OF_MOUNTS, ..] => Some(Notice::Mounts),
            [_, _, purpose] => purpose.strip_prefix(OF_NODE)?.parse().ok().map(Notice::Node),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_purpose_of_a_session_makes_it_a_notice() {
        let notice = |purpose| Notice::parse(&format!("keel1, process 7, {purpose}"));
        assert_eq!(notice("shutdown of node 12"), Some(Notice::Node(12)));
        assert_eq!(notice("shutdown of mounts"), Some(Notice::Mounts));
        assert_eq!(notice("shutdown of mounts, key 00000000000000ff"), Some(Notice::Mounts));
        assert_eq!(notice("shutdown of node 12, key 00000000000000ff"), None);
        assert_eq!(notice("mount /srv/shutdown of mounts"), None);
    }
}
