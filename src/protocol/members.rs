//! The members of a cluster, and changes of the membership.

use keelfs_net::{NodeAddress, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// A member is stored in the log too, so its encoding must never change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// `HOST:PORT`, where the other members connect to this member.
    pub address: String,
    /// A name for people; may be empty.
    pub name: String,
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
    /// A voter that replaces the node with this id. That node is removed in the same step.
    Instead(NodeId),
    /// The node stays a learner until it is promoted.
    Learner,
}

/// Which contents of files a node stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeKind {
    Data,
    Witness,
}

/// Earlier releases must still decode each variant, so a variant never gets further fields. That is why three variants
/// add a node, and two remove one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Add a node, as a learner.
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
    /// As `Add`, but `place` may have a host name.
    AddNamed {
        place: NodeAddress,
        name: String,
        becomes: TargetRole,
    },
    Move {
        node: NodeId,
        place: NodeAddress,
    },
    /// As `AddNamed`, but the operator chooses the kind of the node. With `Add` and `AddNamed`, the new node is a data
    /// node, unless it replaces a witness: then it is a witness too.
    AddAs {
        place: NodeAddress,
        name: String,
        becomes: TargetRole,
        kind: NodeKind,
    },
    /// Remove the voter `node` and the voters `others` in one step.
    RemoveWith {
        node: NodeId,
        others: BTreeSet<NodeId>,
    },
    /// Transfer leadership to this voter. The membership stays as it is, so the result is [`MemberChanged::Nothing`].
    Lead {
        node: NodeId,
    },
}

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
    /// The cluster is in Raft's joint consensus.
    pub changing: bool,
    pub nodes: BTreeMap<NodeId, RosterEntry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RosterEntry {
    pub member: Member,
    pub voter: bool,
    /// How often the member has started, as far as the cluster knows. `None`: no start is recorded.
    pub incarnation: Option<u64>,
    /// The replicated state records that the member's log is durable up to this index. 0: nothing is recorded.
    pub holds: u64,
    /// How many entries of the leader's log the member is not known to have. `None` in a roster that is not the
    /// leader's.
    pub lag: Option<u64>,
    /// Whether the member has responded to the leader recently. `None` in a roster that is not the leader's.
    pub answers: Option<bool>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailureTolerance {
    pub voters: usize,
    /// How many of the responding voters may fail without a loss of the majority.
    pub may_fail: usize,
    pub silent: Vec<NodeId>,
}

impl Roster {
    /// `None` if this roster is not the leader's, because only the leader knows which nodes respond.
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
