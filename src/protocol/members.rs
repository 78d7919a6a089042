//! The members of a cluster, and changes of the membership. The log also stores [`Member`] in this encoding.

use keelfs_net::{NodeAddress, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// A member of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// `HOST:PORT`, where the other members connect to it.
    pub address: String,
    /// For people; may be empty.
    pub name: String,
    /// For a learner.
    pub becomes: TargetRole,
}

impl Member {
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
    /// It stays a learner until it is promoted.
    Learner,
}

/// Which contents of files a node stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeKind {
    /// All of them.
    Data,
    /// Those that too few data nodes have.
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
    /// Make a learner that has caught up a voter.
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
    /// As `AddNamed`, with a kind. Without one, a node gets the kind of the node that it replaces, or is a data node.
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
    /// The voters are changing: two sets of them count.
    pub changing: bool,
    pub nodes: BTreeMap<NodeId, RosterEntry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RosterEntry {
    pub member: Member,
    pub voter: bool,
    /// The number of its last start that the cluster knows.
    pub incarnation: Option<u64>,
    /// The cluster knows that its log is durable up to this entry.
    pub holds: u64,
    /// Entries of the leader's log that the node is not known to have. Only the leader knows this.
    pub lag: Option<u64>,
    /// It has responded recently. Only the leader knows this.
    pub answers: Option<bool>,
}

/// How many failures the cluster can survive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailureTolerance {
    pub voters: usize,
    /// So many of the voters that respond may fail before the majority is lost.
    pub may_fail: usize,
    /// Voters that do not respond.
    pub silent: Vec<NodeId>,
}

impl Roster {
    /// `None`: this roster is not the leader's. Only the leader knows which nodes respond.
    pub fn failure_tolerance(&self) -> Option<FailureTolerance> {
        let voters = self.nodes.iter().filter(|(_, entry)| entry.voter);
        let answers: Vec<_> = voters.map(|(node, entry)| Some((*node, entry.answers?))).collect::<Option<_>>()?;
        let silent: Vec<_> = answers.iter().filter(|(_, answers)| !answers).map(|(node, _)| *node).collect();
        let voters = answers.len();
        let may_fail = (voters - silent.len()).saturating_sub(voters / 2 + 1);
        Some(FailureTolerance { voters, may_fail, silent })
    }
}
