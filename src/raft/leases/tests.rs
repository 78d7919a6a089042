use super::*;
use crate::raft::types::LeaderId;
use openraft::entry::RaftEntry;

const LEASE_TIME: Duration = Duration::from_secs(3600);

fn id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: term }, index)
}

fn leases() -> Leases {
    Leases::new(Trust::new(LEASE_TIME, None, Default::default()), Arc::new(Published::new(Tree::new())), None)
}

/// A client gets its lease while the log still ends with uncommitted entries of an earlier leader.
#[test]
fn a_client_hears_of_entries_that_replace_truncated_ones() {
    let (leases, now) = (leases(), Instant::now());
    leases.receive(&[6, 7, 8].map(|index| Entry::new_blank(id(4, index))));
    let first = leases.state.lock().clients.extend(9, 8, now + LEASE_TIME, now);
    leases.truncate(Some(EntryId { term: 4, node: 4, index: 6 }));
    leases.receive(&[7, 8].map(|index| Entry::new_blank(id(5, index))));
    let mut state = leases.state.lock();
    state.clients.add(vec![(8, None)], now);
    state.clients.drop_through(9, first.through, now);
    assert_eq!(state.heard(now), 7);
    assert_eq!(state.clients.extend(9, 8, now + LEASE_TIME, now), Invalidation { through: 8, objects: None });
}

/// A client of this node has a lease of an earlier term, and has dropped only what entries up to 7 touch.
#[test]
fn an_announcement_never_names_an_entry_of_another_term() {
    let leases = leases();
    leases.receive(&[Entry::new_blank(id(4, 6)), Entry::new_blank(id(4, 7)), Entry::new_blank(id(4, 8))]);
    let now = Instant::now();
    leases.state.lock().clients.extend(9, 7, now + LEASE_TIME, now);
    leases.state.lock().clients.add(vec![(8, None)], now);
    leases.receive(&[Entry::new_blank(id(5, 9)), Entry::new_blank(id(5, 10))]);
    assert_eq!(leases.announce(10), 7);
    assert_eq!(leases.announced_id(Some(id(5, 10))), None);
    leases.state.lock().clients.extend(9, 10, now + LEASE_TIME, now);
    leases.state.lock().clients.drop_through(9, 9, now);
    assert_eq!(leases.announced_id(Some(id(5, 10))), Some(id(5, 10)));
}

/// The only voter asks nobody for a vote, so nothing else delays its election.
#[tokio::test]
async fn a_node_does_not_elect_itself_while_a_leader_may_be_trusted() {
    let waits = |trust: &Trust| futures_util::FutureExt::now_or_never(trust.wait_for_own_vote()).is_none();
    let (earlier, leader) = (id(4, 0).leader_id, id(5, 0).leader_id);
    assert!(waits(&Trust::new(LEASE_TIME, Some(LEASE_TIME), Default::default())), "it has restarted");

    let trust = Trust::new(LEASE_TIME, None, Default::default());
    assert!(!waits(&trust), "a new cluster");
    trust.hear(leader);
    trust.hear(earlier);
    trust.hand_over(earlier);
    assert!(waits(&trust), "late messages of an earlier leader change nothing");
    trust.hand_over(leader);
    assert!(!waits(&trust));
}
