//! The operator: adds, replaces and removes members one after the other, as `keelfs member` does, from a machine that
//! has no data. If it gets no response, it looks at the roster.
//!
//! The operator only sends requests and waits. The simulation sets up the machine of a new node; a removed node notices
//! its removal by itself.

use crate::network;
use crate::node::{FIRST_NEWCOMER, NEWCOMERS_MAX};
use keelfs_net::NodeId;
use keelfs_proxy::ClusterClient;
use keelfs_raft::{MemberChange, MemberChanged, NodeKind, Roster, TargetRole};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How long one request may take.
const PATIENCE: Duration = Duration::from_secs(4);
/// A new node that has not been in the roster for this long will never be a member, because its entry was not
/// committed. It may also be that a node with an old roster responds; then a member is removed.
const LOST_AFTER: Duration = Duration::from_secs(25);

/// A change of the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    Add(NodeKind),
    /// A new node takes the place of this one, which may be dead.
    Replace(NodeId, NodeKind),
    Remove(NodeId),
}

/// A machine that the simulation is to set up.
#[derive(Clone, Debug)]
pub struct Newcomer {
    pub id: NodeId,
    pub host: network::Host,
    pub members: BTreeMap<NodeId, SocketAddr>,
}

/// What the operator and the simulation share.
#[derive(Clone, Default)]
pub struct Orders {
    inner: Arc<Mutex<OrdersState>>,
}

#[derive(Default)]
struct OrdersState {
    order: Option<Order>,
    done: u64,
    /// The machines of the first witnesses, until these vote.
    first_witnesses: Range<network::Host>,
    witnesses: BTreeSet<NodeId>,
    machines_given: u64,
    newcomers: VecDeque<Newcomer>,
    /// Nodes whose removal has been requested.
    leaving: BTreeSet<NodeId>,
    /// Those of them whose order is done.
    left: BTreeSet<NodeId>,
    /// New nodes that never became members. Their machines are switched off.
    given_up: BTreeSet<NodeId>,
    /// Nodes that refuse to start. A new one of these never becomes a voter.
    damaged: BTreeSet<NodeId>,
}

impl Orders {
    pub fn with_witnesses(first_witnesses: Range<network::Host>) -> Orders {
        Orders { inner: Arc::new(Mutex::new(OrdersState { first_witnesses, ..OrdersState::default() })) }
    }

    pub fn has_set_up(&self) -> bool {
        self.inner.lock().first_witnesses.is_empty()
    }

    pub fn is_witness(&self, node: NodeId) -> bool {
        self.inner.lock().witnesses.contains(&node)
    }

    pub fn has_damaged_node(&self) -> bool {
        !self.inner.lock().damaged.is_empty()
    }

    /// `false` if the operator is busy, or has only the spare machine left for a new node.
    pub fn order(&self, order: Order) -> bool {
        let mut state = self.inner.lock();
        let possible = matches!(order, Order::Remove(_)) || state.machines_given + 1 < NEWCOMERS_MAX;
        let accepted = state.order.is_none() && possible;
        if accepted {
            state.order = Some(order);
        }
        accepted
    }

    pub fn is_busy(&self) -> bool {
        self.inner.lock().order.is_some()
    }

    pub fn done(&self) -> u64 {
        self.inner.lock().done
    }

    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.inner.lock().leaving.contains(&node)
    }

    pub fn has_left(&self, node: NodeId) -> bool {
        self.inner.lock().left.contains(&node)
    }

    pub fn next_newcomer(&self) -> Option<Newcomer> {
        self.inner.lock().newcomers.pop_front()
    }

    pub fn is_given_up(&self, node: NodeId) -> bool {
        self.inner.lock().given_up.contains(&node)
    }

    pub fn note_damaged(&self, node: NodeId) {
        self.inner.lock().damaged.insert(node);
    }

    fn mark_leaving(&self, node: NodeId) {
        self.inner.lock().leaving.insert(node);
    }

    fn next_host(&self) -> Option<network::Host> {
        let mut state = self.inner.lock();
        let given = state.machines_given;
        state.machines_given += u64::from(given < NEWCOMERS_MAX);
        (given < NEWCOMERS_MAX).then_some(FIRST_NEWCOMER + given)
    }
}

/// Execute orders until the run ends.
pub async fn run(client: ClusterClient, orders: Orders) {
    let operator = Operator { client, orders };
    operator.add_first_witnesses().await;
    loop {
        let order = operator.orders.inner.lock().order;
        if let Some(order) = order {
            operator.carry_out(order).await;
            let mut state = operator.orders.inner.lock();
            state.order = None;
            state.left = state.leaving.clone();
            state.done += 1;
        }
        sleep(LOOK_EVERY).await;
    }
}

struct Operator {
    client: ClusterClient,
    orders: Orders,
}

impl Operator {
    async fn add_first_witnesses(&self) {
        let (hosts, mut added) = (self.orders.inner.lock().first_witnesses.clone(), Vec::new());
        if hosts.is_empty() {
            return;
        }
        for host in hosts {
            added.push(self.add_member(host, TargetRole::Voter, NodeKind::Witness).await);
        }
        for id in added {
            assert!(self.is_made_voter(id).await, "witness {id} does not become a voter");
        }
        // Until the change is complete, no founder may fail.
        while self.roster().await.is_none_or(|roster| roster.changing) {
            sleep(LOOK_EVERY).await;
        }
        sleep(LOOK_EVERY).await;
        self.orders.inner.lock().first_witnesses = Range::default();
    }

    async fn carry_out(&self, order: Order) {
        match order {
            Order::Add(kind) => self.add(TargetRole::Voter, kind).await,
            Order::Replace(old, kind) => {
                self.orders.mark_leaving(old);
                self.add(TargetRole::Instead(old), kind).await;
            }
            Order::Remove(node) => {
                self.orders.mark_leaving(node);
                self.remove(node).await;
            }
        }
    }

    /// Repeat until the leader confirms that the node is not a member.
    async fn remove(&self, node: NodeId) {
        loop {
            match self.ask(MemberChange::Remove { node }).await {
                Some(Ok(_)) => return,
                Some(Err(why)) if why.contains("is not a member") => return,
                // The node is needed in place of the damaged one.
                Some(Err(why)) if why.contains("too few copies") && self.orders.has_damaged_node() => {
                    self.orders.inner.lock().leaving.remove(&node);
                    return;
                }
                _ => sleep(LOOK_EVERY).await,
            }
        }
    }

    /// Add nodes until one has become a voter; each gets a machine of its own.
    async fn add(&self, becomes: TargetRole, mut kind: NodeKind) {
        while let Some(host) = self.orders.next_host() {
            let id = self.add_member(host, becomes, kind).await;
            if self.is_made_voter(id).await {
                return;
            }
            self.orders.mark_leaving(id);
            self.remove(id).await;
            self.orders.inner.lock().given_up.insert(id);
            kind = NodeKind::Data;
        }
    }

    /// Repeat until there is a member with this machine's address, then have the machine set up.
    async fn add_member(&self, host: network::Host, becomes: TargetRole, kind: NodeKind) -> NodeId {
        let address = network::address(host);
        let change = MemberChange::AddAs { place: address.into(), name: String::new(), becomes, kind };
        let (id, roster) = loop {
            let response = self.ask(change.clone()).await;
            if let Some(roster) = self.roster().await {
                let added = match response {
                    Some(Ok(MemberChanged::Added(node))) => Some(node),
                    _ => roster
                        .nodes
                        .iter()
                        .find(|(_, entry)| entry.member.address == address.to_string())
                        .map(|(id, _)| *id),
                };
                if let Some(id) = added {
                    break (id, roster);
                }
            }
            sleep(LOOK_EVERY).await;
        };
        if kind == NodeKind::Witness {
            self.orders.inner.lock().witnesses.insert(id);
        }
        let known = roster.nodes.iter().filter_map(|(node, entry)| Some((*node, entry.member.address.parse().ok()?)));
        let members = known.chain([(id, address)]).collect();
        self.orders.inner.lock().newcomers.push_back(Newcomer { id, host, members });
        id
    }

    async fn is_made_voter(&self, id: NodeId) -> bool {
        let mut seen = Instant::now();
        while seen.elapsed() < LOST_AFTER {
            sleep(LOOK_EVERY).await;
            match self.roster().await.map(|roster| roster.nodes.get(&id).map(|entry| entry.voter)) {
                Some(Some(true)) => return true,
                Some(Some(false)) if self.orders.inner.lock().damaged.contains(&id) => {}
                // Without the damaged node, too few data nodes may be left for this witness.
                Some(Some(false)) if self.orders.is_witness(id) && self.orders.has_damaged_node() => {}
                Some(Some(false)) | None => seen = Instant::now(),
                Some(None) => {}
            }
        }
        false
    }

    async fn ask(&self, change: MemberChange) -> Option<Result<MemberChanged, String>> {
        self.client.change_members(change, Instant::now() + PATIENCE).await.ok()
    }

    async fn roster(&self) -> Option<Roster> {
        self.client.roster(Instant::now() + PATIENCE).await.ok()
    }
}
