use super::clients::Touched;
use super::touches::Missing;
use super::*;
use crate::base::types::{Entry, LeaderId, LogId, Proposal, Stamped, entry_id};
use bytes::Bytes;
use keelfs_base::limits::OBJECTS_MAX;
use keelfs_fs::{
    ClusterTime, Command, ExpiryChange, Ino, LogIndex, Name, NewNode, Object, Request, Sequence, SessionId, Stamp,
    State, Timestamp,
};
use keelfs_log::Body;
use keelfs_protocol::Invalidation;
use openraft::EntryPayload;
use openraft::entry::RaftEntry;

const LEASE_TIME: Duration = Duration::from_secs(3600);

fn id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: term }, index)
}

fn leases() -> Leases {
    Leases::new(Trust::new(LEASE_TIME, None, Default::default()), Arc::new(Published::new(State::new())), None)
}

/// A client gets its lease while the log still ends with uncommitted entries of an earlier leader.
#[test]
fn a_client_hears_of_entries_that_replace_truncated_ones() {
    let (leases, now) = (leases(), Instant::now());
    leases.receive(&[6, 7, 8].map(|index| Entry::new_blank(id(4, index))));
    let first = leases.table.lock().clients.extend(9, 8, now + LEASE_TIME, now);
    leases.truncate(Some(EntryId { term: 4, node: 4, index: 6 }));
    leases.receive(&[7, 8].map(|index| Entry::new_blank(id(5, index))));
    let mut table = leases.table.lock();
    table.clients.add(vec![Touched::anything(8)], now);
    table.clients.confirm_dropped(9, first.through, now);
    assert_eq!(table.heard(now), 7);
    assert_eq!(table.clients.extend(9, 8, now + LEASE_TIME, now), Invalidation { through: 8, objects: None });
}

/// A client of this node has a lease of an earlier term, and has dropped only what entries up to 7 touch.
#[test]
fn an_announcement_never_names_an_entry_of_another_term() {
    let leases = leases();
    leases.receive(&[Entry::new_blank(id(4, 6)), Entry::new_blank(id(4, 7)), Entry::new_blank(id(4, 8))]);
    let now = Instant::now();
    leases.table.lock().clients.extend(9, 7, now + LEASE_TIME, now);
    leases.table.lock().clients.add(vec![Touched::anything(8)], now);
    leases.receive(&[Entry::new_blank(id(5, 9)), Entry::new_blank(id(5, 10))]);
    assert_eq!(leases.announce(10), 7);
    assert_eq!(leases.announced_id(Some(id(5, 10))), None);
    leases.table.lock().clients.extend(9, 10, now + LEASE_TIME, now);
    leases.table.lock().clients.confirm_dropped(9, 9, now);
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
    trust.renew_voter_lease(leader);
    trust.renew_voter_lease(earlier);
    trust.record_hand_over(earlier);
    assert!(waits(&trust), "late messages of an earlier leader change nothing");
    trust.record_hand_over(leader);
    assert!(!waits(&trust));
}

const CLIENT: u64 = 9;
const SESSION: SessionId = SessionId(1);

/// A node whose client has a lease, and a leader that has applied every entry that it sends.
struct Follower {
    leases: Leases,
    leader: State,
    term: u64,
}

impl Follower {
    fn new() -> Follower {
        let mut node = Follower { leases: leases(), leader: State::new(), term: 1 };
        node.receive(SessionId(0), Command::OpenSession { label: "test".into() });
        node.apply();
        node
    }

    fn last(&self) -> u64 {
        self.leader.applied().0
    }

    fn receive(&mut self, session: SessionId, command: Command) {
        let (index, cluster, wall) = (self.last() + 1, ClusterTime(0), Timestamp::default());
        let sequence = Sequence(index);
        let request = Request { session, sequence, first_outstanding: sequence, ..Request::sessionless(command) };
        self.leader.apply(Stamp { index: LogIndex(index), cluster, wall }, &request, 0).unwrap();
        let stamped = Arc::new(Stamped { cluster, wall, request });
        let proposal = Proposal { command: Bytes::new(), stamped, body: Body::Absent(0) };
        self.leases.receive(&[Entry::new(id(self.term, index), EntryPayload::Normal(proposal))]);
    }

    /// Apply all entries. The client begins again, with nothing to drop.
    fn apply(&mut self) {
        self.leases.published.publish(&self.leader, &[]);
        self.leases.forget_applied();
        let (mut table, now) = (self.leases.table.lock(), Instant::now());
        table.clients.remove(CLIENT);
        table.clients.extend(CLIENT, self.last(), now + LEASE_TIME, now);
    }

    /// One round trip to the client.
    fn invalidation(&self) -> Invalidation {
        self.leases.preview();
        let now = Instant::now();
        self.leases.table.lock().clients.extend(CLIENT, self.last(), now + LEASE_TIME, now)
    }

    /// Files that are due to expire. The first one is inode 2.
    fn make_files(&mut self, count: u64) {
        for ino in (2..2 + count).map(Ino) {
            let (parent, name, node) = (Ino::ROOT, name(ino.0), NewNode::File);
            self.receive(SESSION, Command::Make { parent, name, node, mode: 0, umask: 0 });
            self.receive(SESSION, Command::SetExpiry { ino, expiry: ExpiryChange::After { ns: 0 } });
        }
    }

    fn expire(&mut self, ino: u64) {
        self.receive(SessionId(0), Command::Expire { ino: Ino(ino), deadline: ClusterTime(0) });
    }

    fn link(&mut self, ino: u64, at: u64) {
        self.receive(SESSION, Command::Link { ino: Ino(ino), parent: Ino::ROOT, name: name(at) });
    }

    /// The last entry that an answer with this dependency lacks.
    fn missing(&self, object: Object) -> Option<u64> {
        match self.leases.table.lock().touches.missing(self.leases.published.applied().0, &[object]) {
            Missing::Nothing => None,
            Missing::UpTo(last) => Some(last),
            Missing::StateTooOld => panic!("the published state is too old"),
        }
    }
}

fn name(number: u64) -> Name {
    Name::new(number.to_string().as_bytes()).unwrap()
}

fn named(number: u64) -> Object {
    Object::Name(Ino::ROOT, name(number))
}

#[test]
fn a_thousand_expiries_are_heard_in_one_round_trip() {
    let mut node = Follower::new();
    node.make_files(1000);
    node.apply();
    (2..1002).for_each(|ino| node.expire(ino));
    let Invalidation { through, objects } = node.invalidation();
    assert_eq!(through, node.last());
    assert!(objects.is_some_and(|objects| (2..1002).all(|ino| objects.contains(&named(ino)))));
    let mut table = node.leases.table.lock();
    assert!(table.heard(Instant::now()) < through, "not before the client has dropped them");
    table.clients.confirm_dropped(CLIENT, through, Instant::now());
    assert_eq!(table.heard(Instant::now()), through);
}

#[test]
fn an_entry_touches_what_the_entries_before_it_have_made() {
    let mut node = Follower::new();
    node.make_files(2);
    node.link(2, 70);
    node.receive(SESSION, Command::SetEphemeral { ino: Ino(3), ephemeral: true });
    node.receive(SessionId(0), Command::OpenSession { label: "other".into() });
    let other = SessionId(node.last());
    node.expire(2);
    let expiry = node.last();
    node.receive(SESSION, Command::CloseSession);
    node.receive(other, Command::CloseSession);
    assert_eq!(node.invalidation().through, node.last());
    assert_eq!(node.missing(named(70)), Some(expiry));
    assert_eq!(node.missing(named(3)), Some(expiry + 1));
    assert_eq!(node.missing(Object::Inode(Ino(3))), Some(expiry + 2), "the last keeper deletes the orphan");
    assert_eq!(node.missing(named(71)), None);
    assert_eq!(node.leases.published.applied(), LogIndex(1), "readers see nothing of it");
}

#[test]
fn a_state_after_truncated_entries_is_not_used() {
    for is_in_progress in [false, true] {
        let mut node = Follower::new();
        node.make_files(1);
        node.apply();
        let common = node.leader.clone();
        node.link(2, 70);
        node.expire(2);
        let mut preview = node.leases.table.lock().touches.next_preview(&node.leases.published.state()).unwrap();
        preview.apply();
        if !is_in_progress {
            node.leases.preview();
        }
        (node.leader, node.term) = (common, 2);
        node.leases.truncate(Some(entry_id(id(1, node.last()))));
        node.link(2, 71);
        node.expire(2);
        node.leases.table.lock().touches.store_preview(preview);
        node.leases.preview();
        assert_eq!((node.missing(named(70)), node.missing(named(71))), (None, Some(node.last())));
    }
}

#[test]
fn too_much_to_list_counts_as_everything() {
    let mut node = Follower::new();
    node.make_files(1);
    (100..).take(OBJECTS_MAX).for_each(|at| node.link(2, at));
    assert_eq!(node.invalidation(), Invalidation { through: node.last(), objects: None }, "many small entries");
    node.apply();
    node.expire(2);
    assert_eq!(node.invalidation(), Invalidation { through: node.last(), objects: None }, "one large entry");
    assert_eq!(node.missing(named(100)), Some(node.last()));
    node.apply();
    assert_eq!(node.missing(named(100)), None);
}

#[test]
fn a_client_is_not_told_about_its_own_commands_after_the_one_that_it_has_named() {
    let mut node = Follower::new();
    node.make_files(1);
    node.receive(SessionId(0), Command::OpenSession { label: "other".into() });
    let other = SessionId(node.last());
    node.apply();
    let heard = |node: &Follower| node.leases.table.lock().heard(Instant::now());
    let tell = |node: &Follower| {
        let through = node.invalidation().through;
        assert!(heard(node) < through);
        node.leases.table.lock().clients.confirm_dropped(CLIENT, through, Instant::now());
    };
    node.leases.name_session(CLIENT, SESSION, Sequence(node.last() + 2));
    node.link(2, 70);
    tell(&node);
    node.link(2, 71);
    assert_eq!(heard(&node), node.last());
    assert_eq!(node.missing(named(71)), Some(node.last()), "the node's own answers still wait for it");

    node.receive(other, Command::Link { ino: Ino(2), parent: Ino::ROOT, name: name(72) });
    let through = node.invalidation().through;
    node.link(2, 73);
    assert_eq!(heard(&node), through - 1, "not past the command of another client");
    node.leases.table.lock().clients.confirm_dropped(CLIENT, through, Instant::now());
    assert_eq!(heard(&node), node.last());

    node.receive(other, Command::Link { ino: Ino(2), parent: Ino::ROOT, name: name(74) });
    node.link(2, 75);
    let objects = node.invalidation().objects.unwrap();
    assert!(objects.contains(&named(74)) && !objects.contains(&named(75)), "nor together with another command");
    tell(&node);

    // The client cannot know what this touches.
    node.receive(SESSION, Command::SetEphemeral { ino: Ino(2), ephemeral: true });
    node.receive(SESSION, Command::CloseSession);
    tell(&node);
}
