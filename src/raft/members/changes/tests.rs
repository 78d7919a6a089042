use super::view::LAG_ENTRIES_MAX;
use super::*;
use crate::base::types::{Types, log_id};
use crate::members::voters::Voters;
use keelfs_log::EntryId;
use keelfs_net::NodeAddress;
use keelfs_protocol::{Roster, RosterEntry, TargetRole, TryError};
use openraft::errors::{
    ChangeMembershipError, ClientWriteError, ForwardToLeader, InProgress, PreconditionFailed, RaftError,
    UncommittedLeaderLog,
};
use std::collections::BTreeSet;

fn set(nodes: &[NodeId]) -> BTreeSet<NodeId> {
    nodes.iter().copied().collect()
}

/// Node 1 leads. All responding nodes have started and caught up.
fn view(voters: &[NodeId], learners: &[(NodeId, TargetRole)], responding: &[NodeId]) -> MembershipView {
    let at = |node: NodeId, becomes| (node, Member { becomes, ..Member::at(format!("10.0.0.{node}:7700")) });
    let voting = voters.iter().map(|node| at(*node, TargetRole::Voter));
    MembershipView {
        own: 1,
        voters: Voters::from([set(voters)]),
        nodes: voting.chain(learners.iter().map(|(node, becomes)| at(*node, *becomes))).collect(),
        entry: None,
        committed: true,
        responding: set(responding),
        ready: set(responding),
        lacking_bytes: Default::default(),
        lags: responding.iter().map(|node| (*node, 0)).collect(),
        started: set(responding),
        witnesses: set(&[]),
        covering: set(&[]),
    }
}

impl MembershipView {
    fn with_witnesses(self, witnesses: &[NodeId], covering: &[NodeId]) -> MembershipView {
        MembershipView { witnesses: set(witnesses), covering: set(covering), ..self }
    }

    fn uncommitted(self) -> MembershipView {
        MembershipView { committed: false, ..self }
    }
}

fn refused(result: Result<(), MemberError>, with: &str) {
    let why = result.unwrap_err().to_string();
    assert!(why.contains(with), "{why}");
}

#[test]
fn no_removal_leaves_the_cluster_without_a_majority_that_responds() {
    let five = view(&[1, 2, 3, 4, 5], &[], &[1, 2, 3]);
    assert_eq!(five.may_remove(&set(&[4])), Ok(()), "three of the remaining four respond");
    refused(five.may_remove(&set(&[3])), "only 2 answer");
    refused(five.may_remove(&set(&[3])), "start node 4, 5");
    refused(five.may_remove(&set(&[9])), "the members are 1, 2, 3, 4, 5");
    refused(view(&[1], &[], &[1]).may_remove(&set(&[1])), "without a voter");
    assert_eq!(view(&[1], &[(2, TargetRole::Learner)], &[1]).may_remove(&set(&[2])), Ok(()), "a learner never counts");
}

#[test]
fn no_change_makes_the_majority_depend_on_a_node_that_is_full_or_behind() {
    let three = |ready| MembershipView { ready: set(ready), ..view(&[1, 2, 3], &[], &[1, 2, 3]) };
    refused(three(&[1, 2]).may_remove(&set(&[2])), "only 1 can store changes: first let node 3 catch up");
    assert_eq!(three(&[1, 2]).may_remove(&set(&[3])), Ok(()));
    assert_eq!(three(&[]).may_remove(&set(&[3])), Ok(()), "it gets no worse");
    let stuck = MembershipView { ready: set(&[1]), lags: [(1, 0), (3, 9)].into(), ..view(&[1, 2, 3], &[], &[1, 3]) };
    refused(stuck.may_remove(&set(&[2])), "first let node 3 catch up");
    let replacing = view(&[1, 2, 3], &[(7, TargetRole::Instead(2))], &[1, 2, 3, 7]);
    assert_eq!(MembershipView { ready: set(&[1, 2]), ..replacing }.due(), None, "the new node is full too");
}

#[test]
fn the_data_nodes_stay_a_majority_of_the_voters() {
    let three = view(&[1, 2, 3], &[], &[1, 2, 3]).with_witnesses(&[3], &[1, 2]);
    refused(three.may_remove(&set(&[2])), "without a majority (1 of 2 voters)");
    assert_eq!(three.may_remove(&set(&[2, 3])), Ok(()));
    assert_eq!(three.may_remove(&set(&[3])), Ok(()));
    refused(three.may_add_witness(TargetRole::Voter), "2 of 4 voters");
    refused(three.may_add_witness(TargetRole::Instead(2)), "1 of 3 voters");
    assert_eq!(three.may_add_witness(TargetRole::Instead(3)), Ok(()));
    assert_eq!(view(&[1], &[(2, TargetRole::Voter)], &[1]).may_add_witness(TargetRole::Voter), Ok(()));

    let early = view(&[1], &[(2, TargetRole::Voter), (3, TargetRole::Voter)], &[1, 3]).with_witnesses(&[3], &[1]);
    assert_eq!(early.due(), None, "the witness waits for node 2");
    refused(early.may_promote(3), "1 of 2 voters");
}

#[test]
fn a_silent_data_node_counts_only_if_it_covers_the_horizon() {
    let five = |covering| view(&[1, 2, 3, 4, 5], &[], &[1, 2, 3, 5]).with_witnesses(&[5], covering);
    refused(five(&[1, 2, 3]).may_remove(&set(&[3])), "too few copies of older data: first start node 4");
    assert_eq!(five(&[1, 3, 4]).may_remove(&set(&[3])), Ok(()));
}

#[test]
fn a_learner_is_promoted_only_if_it_responds_and_has_caught_up() {
    let mut with = view(&[1, 2, 3], &[(6, TargetRole::Learner)], &[1, 2, 3, 6]);
    assert_eq!(with.may_promote(6), Ok(()));
    with.lags.insert(6, LAG_ENTRIES_MAX + 1);
    refused(with.may_promote(6), "lacks 257 entries");
    with.lags.remove(&6);
    refused(with.may_promote(6), "lacks everything");
    let silent = view(&[1, 2, 3], &[(6, TargetRole::Learner)], &[1, 2, 3]);
    refused(silent.may_promote(6), "does not answer");
    with.lags.insert(6, 0);
    with.started.remove(&6);
    refused(with.may_promote(6), "does not answer");
    refused(view(&[1, 2], &[(6, TargetRole::Learner)], &[1, 6]).may_promote(4), "not a member");
}

#[test]
fn an_address_belongs_to_one_node_unless_the_new_one_replaces_it() {
    let three = view(&[1, 2, 3], &[], &[1, 2]);
    let (taken, free) = ("10.0.0.3:7700".parse().unwrap(), "10.0.0.6:7700".parse().unwrap());
    assert_eq!(three.may_add(&free, TargetRole::Voter), Ok(()));
    refused(three.may_add(&taken, TargetRole::Voter), "node 3's address");
    assert_eq!(three.may_add(&taken, TargetRole::Instead(3)), Ok(()));
    refused(three.may_add(&free, TargetRole::Instead(9)), "not a member");
    let replacing = view(&[1, 2, 3], &[(6, TargetRole::Instead(3))], &[1, 2]);
    refused(replacing.may_add(&"10.0.0.7:7700".parse().unwrap(), TargetRole::Instead(3)), "member remove 6");
}

#[test]
fn one_change_at_a_time_and_an_interrupted_one_is_finished() {
    let mut joint = view(&[1, 2, 3], &[(6, TargetRole::Voter)], &[1, 2, 3, 6]);
    joint.voters = Voters::from([set(&[1, 2, 3]), set(&[1, 2, 3, 6])]);
    joint.committed = false;
    assert_eq!(joint.due(), None, "its first step is not committed yet");
    refused(
        view(&[1], &[], &[1]).uncommitted().may_add(&NodeAddress::At(([10, 0, 0, 9], 1).into()), TargetRole::Voter),
        "in progress",
    );
    joint.committed = true;
    assert_eq!(joint.due(), Some(MembershipStep::Finish));
    for refusal in [
        joint.may_remove(&set(&[2])),
        joint.may_promote(6),
        joint.may_add(&NodeAddress::At(([10, 0, 0, 9], 1).into()), TargetRole::Voter),
    ] {
        refused(refusal, "in progress");
    }
}

#[test]
fn the_leader_promotes_learners_and_a_replacement_takes_one_step() {
    let ready = view(&[1, 2, 3], &[(6, TargetRole::Learner), (7, TargetRole::Voter)], &[1, 2, 3, 6, 7]);
    assert_eq!(ready.due(), Some(MembershipStep::Promote { node: 7, instead: None }));
    assert_eq!(view(&[1, 2, 3], &[(7, TargetRole::Voter)], &[1, 2, 3]).due(), None, "it does not respond yet");
    let replacing = view(&[1, 2, 3], &[(7, TargetRole::Instead(3))], &[1, 2, 7]);
    assert_eq!(replacing.due(), Some(MembershipStep::Promote { node: 7, instead: Some(3) }));
    // One of two voters is dead. With the new node in its place, both respond.
    let pair = view(&[1, 2], &[(7, TargetRole::Instead(2))], &[1, 7]);
    assert_eq!(pair.due(), Some(MembershipStep::Promote { node: 7, instead: Some(2) }));
    let gone = view(&[1, 2], &[(7, TargetRole::Instead(3))], &[1, 2, 7]);
    assert_eq!(gone.due(), Some(MembershipStep::Promote { node: 7, instead: None }));
}

#[test]
fn the_outcome_of_a_change_that_may_have_been_made_is_unknown() {
    let id = |index| Some(log_id(EntryId { term: 1, node: 1, index }));
    let (checked, joint) = (id(5), id(6));
    let forward = || ForwardToLeader::<Types>::new(2, Member::at("10.0.0.2:7700"));
    let mismatch = |expected| PreconditionFailed::LastMembershipLogIdMismatch { expected, actual: id(7) };
    let in_progress = || ChangeMembershipError::InProgress(InProgress { committed: checked, membership_log_id: id(7) });
    let why = |error: ClientWriteError<Types>, now| to_member_error(RaftError::APIError(error), checked, now);
    let elsewhere = MemberError::Failed(TryError::NotLeader { leader: None });
    assert_eq!(why(forward().into(), checked), elsewhere, "nothing was changed");
    assert_eq!(why(mismatch(checked).into(), id(7)), MemberError::InProgress, "another change was made");
    let too_early = UncommittedLeaderLog { committed: checked, leader_log_id: id(7).unwrap() };
    assert_eq!(why(ChangeMembershipError::from(too_early).into(), checked), MemberError::InProgress, "a new leader");
    for (error, now) in [
        (ClientWriteError::LogEntryDiscarded(forward()), checked),
        (forward().into(), joint),
        (mismatch(joint).into(), id(7)),
        (in_progress().into(), id(7)),
    ] {
        assert_eq!(why(error, now), MemberError::Failed(TryError::Unknown));
    }
}

#[test]
fn a_roster_shows_how_many_more_nodes_may_fail() {
    let entry = |voter, answers| RosterEntry {
        member: Member::at("10.0.0.1:7700"),
        voter,
        incarnation: None,
        holds: 0,
        lag: None,
        answers,
    };
    let tolerance = |answers: &[Option<bool>]| {
        let voters = (1..).zip(answers).map(|(node, answers)| (node, entry(true, *answers)));
        let nodes = voters.chain([(99, entry(false, Some(false)))]).collect();
        Roster { leader: Some(1), changing: false, nodes }.failure_tolerance().map(|t| (t.may_fail, t.silent))
    };
    let (up, down) = (Some(true), Some(false));
    assert_eq!(tolerance(&[up; 5]), Some((2, vec![])));
    assert_eq!(tolerance(&[up; 4]), Some((1, vec![])));
    assert_eq!(tolerance(&[up, up, down]), Some((0, vec![3])));
    assert_eq!(tolerance(&[up, down, down]), Some((0, vec![2, 3])));
    assert_eq!(tolerance(&[None; 3]), None);
}

#[test]
fn the_name_of_a_member_fits_on_a_line() {
    assert_eq!(member_name("rack 2, Größe L"), Ok("rack 2, Größe L".into()));
    for bad in ["a\nb", "\u{1b}[2J", &"x".repeat(256)] {
        assert!(member_name(bad).is_err(), "{bad:?}");
    }
}

#[test]
fn a_move_changes_only_the_address_and_can_be_repeated() {
    let at = |text: &str| text.parse::<NodeAddress>().unwrap();
    let three = view(&[1, 2, 3], &[(6, TargetRole::Learner)], &[1, 2]);
    assert_eq!(three.may_move(3, &at("keel3")), Ok(Some(Member::at("keel3:7700"))), "it need not run");
    let learner = three.may_move(6, &at("keel6")).unwrap().unwrap();
    assert_eq!(learner.becomes, TargetRole::Learner);
    assert_eq!(three.may_move(3, &at("10.0.0.3")), Ok(None));
    refused(three.may_move(3, &at("10.0.0.2")).map(drop), "node 2's address");
    refused(view(&[1, 2, 3], &[], &[1]).may_move(3, &at("keel3")).map(drop), "only 1 answer");
    refused(three.uncommitted().may_move(3, &at("keel3")).map(drop), "in progress");
}
