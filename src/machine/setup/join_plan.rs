//! Decides how this machine's new node becomes a member.
//!
//! The members may already list a node at this machine's address, as after a reinstallation. The new node must then
//! replace that node. The decision is made first, with all checks and without any change. The caller carries it out
//! when it has saved its settings.

use super::machine::Machine;
use crate::console::warn;
use crate::error::{Exit, ExitError, ExitResult};
use crate::node::changes::{change_members, find_member};
use crate::node::join::{NewRole, RESERVE_FIRST, check_address, init_reserved, new_node};
use crate::remote::Remote;
use keelfs_base::timing::MAJORITY_TIMEOUT_LONG;
use keelfs_net::{NodeAddress, NodeId};
use keelfs_raft::{MemberChange, NodeKind, TargetRole};

/// A reinstalled machine has lost its nightly backups' settings and its cron job. Nothing else would tell the owner.
const REMINDER: &str = "if the former machine made nightly backups, turn them on again with `keelfs nightly on` \
                        (docs/nightly.md). Also check that /etc/cron.d/keelfs has its line (docs/operating.md)";

pub enum JoinPlan {
    /// `keelfs member add`, or an interrupted setup, has added the node already. It only lacks its data directory.
    Reserved(NodeId),
    New {
        address: NodeAddress,
        /// The member that the new node replaces once it has all data.
        replaces: Option<NodeId>,
        /// A former node of this machine that has never become a voter. It is removed first.
        abandoned: Option<NodeId>,
        /// `None`: the kind of the replaced node, or else a data node.
        kind: Option<NodeKind>,
    },
}

impl JoinPlan {
    /// `replace`: the node that the user has named for replacement.
    pub async fn prepare(
        remote: &Remote,
        address: NodeAddress,
        replace: Option<&str>,
        is_witness: bool,
    ) -> ExitResult<JoinPlan> {
        let roster = remote.roster().await?;
        let witnesses = remote.witnesses(&roster).await?;
        let mut replaces = replace.map(|name| find_member(&roster, name)).transpose()?;
        let mut abandoned = None;

        for (&node, entry) in roster.nodes.iter().filter(|(_, entry)| entry.member.address == address.to_string()) {
            let has_never_started = entry.incarnation.is_none();
            let is_of_wanted_kind = witnesses.contains(&node) == is_witness;
            if has_never_started && is_of_wanted_kind {
                return Ok(JoinPlan::Reserved(node));
            }
            // The new node cannot take this member's id. Either the member may have voted or stored entries, which an
            // empty disk has forgotten. Or its id was reserved for the wrong kind of node.
            if entry.voter {
                replaces = replaces.or(Some(node));
            } else {
                abandoned = Some(node);
            }
        }

        // If the address belongs to another machine with the same host name, this check fails, and that machine's node
        // is not replaced by mistake.
        check_address(remote, &address, replaces, RESERVE_FIRST).await.map_err(|error| {
            let advice = "For setup, give --address, or add the name to /etc/hosts of each node";
            ExitError::new(error.exit, format!("{}. {advice}. Port {} must be open", error.message, address.port()))
        })?;
        // A node that the user has named for replacement may have another address, and may still run there.
        if let Some(old) = replaces {
            let reports = remote.reports(&roster).await;
            if reports.iter().any(|report| report.id == old && report.responds()) {
                return Err(ExitError::failed(format!(
                    "cannot replace node {old}: it runs. Join with another address and without --replace, and then let \
                     that node leave"
                )));
            }
        }
        let has_majority = remote.has_majority(MAJORITY_TIMEOUT_LONG).await;
        if !has_majority {
            let why =
                "a new node needs a majority of the members: start them. If they are lost, see `keelfs recover --help`";
            return Err(ExitError::new(Exit::Unavailable, why));
        }

        // Name the kind only where the default would be wrong.
        let replaced_witness = replaces.filter(|old| witnesses.contains(old));
        let kind = if is_witness {
            Some(NodeKind::Witness)
        } else if let Some(old) = replaced_witness {
            warn(&format!(
                "node {old} is a witness, but this machine was invited without --witness: it copies all data"
            ));
            Some(NodeKind::Data)
        } else {
            None
        };
        Ok(JoinPlan::New { address, replaces, abandoned, kind })
    }

    pub async fn carry_out(self, remote: &Remote, machine: &Machine) -> ExitResult {
        match self {
            JoinPlan::Reserved(node) => init_reserved(remote, &machine.data, node).await,
            JoinPlan::New { address, replaces, abandoned, kind } => {
                if let Some(node) = abandoned {
                    change_members(remote, MemberChange::Remove { node }, &format!("remove node {node}")).await?;
                }
                let role = NewRole { becomes: replaces.map_or(TargetRole::Voter, TargetRole::Instead), kind };
                let what = format!("join as {address}");
                let node = new_node(remote, &machine.data, machine.name_of_keys(), &address, role, &what).await?;
                if let Some(old) = replaces {
                    warn(&format!("this machine is node {node}, and replaces node {old} when it has all data"));
                    warn(REMINDER);
                }
                Ok(())
            }
        }
    }
}
