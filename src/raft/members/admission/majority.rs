//! Whether enough members have admitted this process, so that it may vote.
//!
//! To insist on one particular membership could keep a sound node out forever. So a majority of any of these three is
//! enough:
//!
//! * The last membership in the node's own log. This is the usual case.
//! * The last membership that the node knows to be committed. The last one in its log may belong to a change that was
//!   never committed, and may need a voter that never responds.
//! * The newest membership that the node has heard of. The members may have changed while the node was down, so that
//!   those in its log no longer exist.

use super::AdmissionControl;
use crate::base::types::LogId;
use crate::members::voters::Voters;
use crate::peers::Peers;
use keelfs_net::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long the only known voter waits for members that it does not know of, which connect to it regularly. This allows
/// for one lost SYN packet, which TCP sends again after 1 s.
pub(super) const LISTEN_TIME: Duration = Duration::from_millis(1200);

impl AdmissionControl {
    /// `waited` is how long this process has been asking for admission.
    pub(super) fn may_vote(&self, peers: &Peers, own: NodeId, waited: Duration) -> bool {
        let metrics = self.metrics.now();
        let has_no_membership = Voters::of(&metrics.membership_config).is_empty();
        let memberships = [metrics.membership_config, metrics.committed_membership_config, self.newest_membership()];
        let mut known: Vec<KnownVoters> = memberships
            .into_iter()
            .map(|membership| KnownVoters { entry: *membership.log_id(), voters: Voters::of(&membership) })
            .filter(|known| !known.voters.is_empty())
            .collect();
        if has_no_membership {
            let configured = peers.configured.keys().copied().collect();
            known.push(KnownVoters { entry: None, voters: Voters::from([configured]) });
        }
        is_admitted(&known, own, &self.admitted_by.lock(), waited)
    }
}

pub(super) struct KnownVoters {
    pub(super) entry: Option<LogId>,
    pub(super) voters: Voters,
}

/// A membership in which this node is the only voter counts only after [`LISTEN_TIME`], and only if no newer membership
/// is known. Otherwise a node that was once alone would admit itself, unchecked by the members that have joined since.
pub(super) fn is_admitted(
    known: &[KnownVoters],
    own: NodeId,
    admitted_by: &BTreeSet<NodeId>,
    waited: Duration,
) -> bool {
    let is_newest = |entry: Option<LogId>| known.iter().all(|other| other.entry <= entry);
    known.iter().any(|KnownVoters { entry, voters }| {
        let is_only_voter = voters.have_majority(|node| node == own);
        let may_admit_itself = || waited >= LISTEN_TIME && is_newest(*entry);
        if is_only_voter && !may_admit_itself() {
            return false;
        }
        voters.have_majority(|node| admitted_by.contains(&node))
    })
}
