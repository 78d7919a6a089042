//! The members of a cluster, and changes of the membership. The log also stores [`Member`] in this encoding.

use keelfs_net::{NodeAddress, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// A member of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// `HOST:PORT`, where the other members connect to this member.
    pub address: String,
    /// A name for people; may be empty.
    pub name: String,
    /// If the member is a learner: the role that it gets once it has caught up.
    pub becomes: TargetRole,
}

impl Member {
    /// A member without a name that is to become a voter.
    pub fn at(address: impl ToString) -> Member {
        Member { address: address.to_string(), name: String::new(), becomes: TargetRole::Voter }
    }
}

/// What a learner becomes once it has caught up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TargetRole {
    #[default]
    Voter,
    /// A voter that replaces this node. The old node is removed in the same step.
    Instead(NodeId),
    /// The node stays a learner until it is promoted.
    Learner,
}

/// Which contents of files a node stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeKind {
    /// The node stores all contents.
    Data,
    /// The node stores only the contents that too few data nodes have.
    Witness,
}

/// A change that an operator may request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Add a node, as a learner. Its node id is returned.
    Add {
        address: SocketAddr,
        name: String,
        becomes: TargetRole,
    },
    /// Give a vote to a learner that has caught up.
    Promote {
        node: NodeId,
    },
    Remove {
        node: NodeId,
    },
    /// As `Add`, for a node with a host name.
    AddNamed {
        place: NodeAddress,
        name: String,
        becomes: TargetRole,
    },
    /// Change the address of a node.
    Move {
        node: NodeId,
        place: NodeAddress,
    },
    /// As `AddNamed`, with the kind of the node. After `Add` or `AddNamed`, a node gets the kind of the node that it
    /// replaces, or else is a data node.
    AddAs {
        place: NodeAddress,
        name: String,
        becomes: TargetRole,
        kind: NodeKind,
    },
    /// Remove several voters in one step.
    RemoveWith {
        node: NodeId,
        others: BTreeSet<NodeId>,
    },
}

/// A change that was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChanged {
    Added(NodeId),
    Promoted(NodeId),
    Removed(NodeId),
    /// The membership was already as requested.
    Nothing(NodeId),
    Moved(NodeId),
}

/// The membership as one node knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    pub leader: Option<NodeId>,
    /// The voters are changing, so the old and the new set of voters both count.
    pub changing: bool,
    pub nodes: BTreeMap<NodeId, RosterEntry>,
}

/// What a node knows of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RosterEntry {
    pub member: Member,
    pub voter: bool,
    /// The number of the member's last start that the cluster knows.
    pub incarnation: Option<u64>,
    /// The cluster knows that the member's log is durable up to this index.
    pub holds: u64,
    /// How many entries of the leader's log the member is not known to have. Only the leader knows this.
    pub lag: Option<u64>,
    /// Whether the member has responded recently. Only the leader knows this.
    pub answers: Option<bool>,
}

/// How many failures the cluster can survive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailureTolerance {
    pub voters: usize,
    /// How many of the responding voters may fail without a loss of the majority.
    pub may_fail: usize,
    /// Voters that do not respond.
    pub silent: Vec<NodeId>,
}

impl Roster {
    /// `None`: this roster is not the leader's. Only the leader knows which nodes respond.
    pub fn failure_tolerance(&self) -> Option<FailureTolerance> {
        let mut voters: usize = 0;
        let mut silent = Vec::new();
        for (node, entry) in self.nodes.iter().filter(|(_, entry)| entry.voter) {
            voters += 1;
            let has_responded = entry.answers?;
            if !has_responded {
                silent.push(*node);
            }
        }

        let majority = voters / 2 + 1;
        let may_fail = (voters - silent.len()).saturating_sub(majority);
        Some(FailureTolerance { voters, may_fail, silent })
    }
}
