//! The nemesis: injects faults by a plan that depends on the seed.
//!
//! Each run uses its own selection of kinds (swarm testing: Groce et al., 2012), which makes rare combinations more
//! likely. A fault that is impossible now (there is no leader to kill) is tried again later. Some faults are only
//! armed, such as a sync that will fail or a connection that is cut. They have happened when there is evidence of an
//! effect, and are armed again if there is none. A run is void if a planned kind never happened. Each fault undoes only
//! its own changes.

use crate::ballast;
use crate::network::{Host, Impairment, Network, TICK_MS};
use crate::node::{self, Machine, Node, NodeState};
use crate::operator::{Order, Orders};
use crate::os::{self, Rng};
use keelfs_log::disk::Disk;
use keelfs_log::simulated::{Fired, SimulatedDisk, Survival};
use keelfs_net::NodeId;
use keelfs_raft::NodeKind;
use std::collections::{BTreeMap, BTreeSet};

/// No faults happen in the first seconds, in which the cluster is founded.
pub const QUIET_MS: u64 = 4_000;
/// Records of the log begin at multiples of this.
const RECORD_ALIGNMENT: usize = 64;
const NEVER: u64 = u64::MAX;
/// How long an armed fault waits for its effect.
const ARMED_MS: u64 = 5_000;
/// How long a hasty leader has before the network is repaired: longer than any lease.
const HASTY_MS: u64 = 2_000;
/// How long the first node of a relay is down. The others purge their logs meanwhile.
const RELAY_MS: u64 = 4_000;
/// Longer than a session lives without a request.
const AWAY_MS: (u64, u64) = (35_000, 45_000);
/// Where a record holds the offset up to which its segment was durable.
const DURABLE_MARK: std::ops::Range<usize> = 40..44;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    KillOne,
    KillLeader,
    KillMajority,
    KillAll,
    PowerOne,
    PowerLeader,
    PowerMidWrite,
    /// A node loses power after it has voted. The leader is killed to cause an election.
    PowerVoter,
    PowerAll,
    Pause,
    PauseLeader,
    /// A node sleeps: it is paused, and its monotonic clock stands still.
    Sleep,
    /// A client machine is paused or sleeps, and keeps its session.
    PauseMount,
    /// A node or a client machine can only send, or only receive.
    OneWay,
    IsolateLeader,
    Minority,
    LeaderDeaf,
    LeaderMute,
    Ring,
    Lossy,
    SlowNetwork,
    SlowDisk,
    FsyncFails,
    /// The first half is written.
    WriteFails,
    DiskFull,
    Corruption,
    ClockJump,
    ClockStrobe,
    AddMember,
    ReplaceMember,
    RemoveMember,
    /// A node is added, replaced or removed, so that one to three voters remain. Only in small clusters.
    Resize,
    /// A node that has just become the only voter is cut off from the former ones, or restarts. Never planned: it
    /// follows `Resize`.
    HastySoleVoter,
    /// The leader is cut off and the others restart. One of them campaigns at once, while the leader may still be
    /// trusted.
    HastyElection,
    /// A follower is cut off, and the leader transfers its leadership to another one while the follower may still
    /// answer.
    HastyTransfer,
    /// A data node is down for a while, and another one is killed as it returns. Only with witnesses.
    Relay,
    /// The node with a small disk is down while its files are overwritten. Soon after its return, the node or the leader
    /// loses power. Only with [`ballast`].
    SmallDiskAway,
    /// A new data node reaches only the witnesses, and one of them leads. Never planned: it follows a new node.
    WitnessLeads,
    /// A client machine is paused or cut off for longer than its session lives. Only in long runs.
    ClientsAway,
    /// For as long, all nodes are cut off from each other, and all clients from the leader, who may lead again
    /// afterwards. Only in runs without other faults.
    Splintered,
    /// For as long, no node runs; the clocks of a minority are wrong afterwards. Only in runs without other faults.
    Blackout,
}

/// Which long fault a run has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LongFault {
    /// None that lasts as long as a session lives.
    None,
    ClientsAway,
    /// Every client keeps trying, so none may lose its session.
    Splintered,
    /// The same, and files that should expire meanwhile do so in time.
    Blackout,
}

const ALL: [Fault; 33] = [
    Fault::KillOne,
    Fault::KillLeader,
    Fault::KillMajority,
    Fault::KillAll,
    Fault::PowerOne,
    Fault::PowerLeader,
    Fault::PowerMidWrite,
    Fault::PowerVoter,
    Fault::PowerAll,
    Fault::Pause,
    Fault::PauseLeader,
    Fault::Sleep,
    Fault::PauseMount,
    Fault::OneWay,
    Fault::IsolateLeader,
    Fault::Minority,
    Fault::LeaderDeaf,
    Fault::LeaderMute,
    Fault::Ring,
    Fault::Lossy,
    Fault::SlowNetwork,
    Fault::SlowDisk,
    Fault::FsyncFails,
    Fault::WriteFails,
    Fault::DiskFull,
    Fault::Corruption,
    Fault::ClockJump,
    Fault::ClockStrobe,
    Fault::AddMember,
    Fault::ReplaceMember,
    Fault::RemoveMember,
    Fault::HastyElection,
    Fault::HastyTransfer,
];

/// What a cluster of one or two nodes must survive. It has no minority that may lose its data or have wrong clocks.
const OF_SMALL_CLUSTERS: [Fault; 16] = [
    Fault::KillOne,
    Fault::KillLeader,
    Fault::KillAll,
    Fault::PowerOne,
    Fault::PowerMidWrite,
    Fault::PowerAll,
    Fault::Pause,
    Fault::Sleep,
    Fault::PauseMount,
    Fault::OneWay,
    Fault::IsolateLeader,
    Fault::Lossy,
    Fault::SlowNetwork,
    Fault::SlowDisk,
    Fault::FsyncFails,
    Fault::WriteFails,
];
/// The time between two changes of a small cluster's members, from and to.
const RESIZE_EVERY_MS: (u64, u64) = (1_000, 5_000);

/// What has to be undone later.
enum Undo {
    /// The changes that this fault made to the network.
    Network(u64),
    SlowDisk(NodeId),
    FullDisk(NodeId),
    Strobe(NodeId, u64),
    /// The second node of a relay.
    Relay(NodeId),
    /// The node with a small disk is catching up.
    SmallDiskBack,
}

/// Evidence that an armed fault had an effect. The last number is the counter's value when the fault was armed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Evidence {
    /// The network has delayed or dropped something because of this fault.
    Impaired(u64),
    SlowSyncs(NodeId, u64),
    FailedSyncs(NodeId, u64),
    FailedWrites(NodeId, u64),
    Halts(NodeId, u64),
    /// A write was refused, or the node learned how little space is left, which may keep it from writing.
    Full(NodeId, u64),
    /// How many nodes have lost power after a vote.
    VotesCut(u64),
    /// How many orders the operator has executed.
    Ordered(u64),
}

impl Fault {
    /// How often it may happen in a run.
    fn times_max(self) -> usize {
        match self {
            // At most one node has damaged data; the cluster does not promise to survive more.
            Fault::Corruption => 1,
            // If every vote costs a node its power, no leader is elected and the run tests nothing else.
            Fault::PowerVoter => 4,
            // There must be at least four members, and machines for the new ones.
            Fault::AddMember | Fault::RemoveMember => 1,
            Fault::ReplaceMember => 2,
            Fault::Relay => 2,
            _ => usize::MAX,
        }
    }
}

/// A fault that waits for its effect.
struct Armed {
    fault: Fault,
    evidence: Evidence,
    until_ms: u64,
    /// How many processes of the node had ended when it was armed. It is armed again for each new process.
    ended: u64,
}

/// The result of an attempt to inject a fault.
enum Attempt {
    Done,
    Armed(Evidence, u64),
    /// The fault is impossible now.
    Impossible,
    /// The fault will not become possible.
    Skipped,
}

/// What faults can affect.
pub struct Targets<'a> {
    pub nodes: &'a mut [Node],
    /// Machines that run only clients.
    pub client_machines: &'a mut [Machine],
    pub network: &'a Network,
    pub orders: &'a Orders,
}

pub struct Nemesis {
    rng: Rng,
    plan: Vec<(u64, Fault)>,
    undo: Vec<(u64, Undo)>,
    armed: Vec<Armed>,
    pub happened: BTreeMap<Fault, u64>,
    hosts: Vec<Host>,
    /// In a small cluster: the nodes that knew another voter when they were last seen.
    accompanied: Option<BTreeSet<NodeId>>,
    /// With witnesses: how many nodes there were at the last step.
    seen_nodes: Option<usize>,
    faults: u64,
}

impl Nemesis {
    pub fn new(seed: u64, until_ms: u64, hosts: Vec<Host>, long_fault: LongFault) -> Nemesis {
        let (voters, has_witnesses) = (node::voter_count(seed), !node::witness_hosts(seed).is_empty());
        let (mut rng, is_small) = (Rng::new(seed, 2), voters < node::NODES && !has_witnesses);
        let mut plan = match long_fault {
            LongFault::Splintered | LongFault::Blackout => Vec::new(),
            _ if has_witnesses => Nemesis::plan_with_witnesses(&mut rng, voters, until_ms),
            _ if is_small => Nemesis::plan_small(&mut rng, until_ms),
            _ => Nemesis::plan(&mut rng, &ALL, until_ms),
        };
        let (from, to) = (2 * QUIET_MS, 4 * QUIET_MS);
        match long_fault {
            LongFault::None => {}
            LongFault::ClientsAway => plan.push((rng.between(from, to), Fault::ClientsAway)),
            // By then all clients with a session keep it alive.
            LongFault::Splintered => plan.push((rng.between(to - QUIET_MS, to), Fault::Splintered)),
            LongFault::Blackout => plan.push((rng.between(to - QUIET_MS, to), Fault::Blackout)),
        }
        plan.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
        let (undo, armed) = (Vec::new(), Vec::new());
        let accompanied = is_small.then(BTreeSet::new);
        let seen_nodes = has_witnesses.then_some(voters as usize);
        Nemesis { rng, plan, undo, armed, happened: BTreeMap::new(), hosts, accompanied, seen_nodes, faults: 0 }
    }

    /// Let the node with a small disk miss changes, once the ballast has filled its disk.
    pub fn plan_absence(&mut self) {
        self.plan.push((self.rng.between(2 * QUIET_MS, 3 * QUIET_MS), Fault::SmallDiskAway));
        self.plan.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
    }

    fn plan_with_witnesses(rng: &mut Rng, voters: u64, until_ms: u64) -> Vec<(u64, Fault)> {
        // Three nodes have no member to spare, form no ring, and would soon have a majority of wrong clocks.
        let of_five = [Fault::RemoveMember, Fault::Ring, Fault::ClockJump, Fault::ClockStrobe];
        let mut possible = ALL.to_vec();
        possible.retain(|fault| voters == node::NODES || !of_five.contains(fault));
        // The faults that concern witnesses most get more chances.
        possible.extend([Fault::Relay, Fault::ReplaceMember, Fault::DiskFull].repeat(3));
        Nemesis::plan(rng, &possible, until_ms)
    }

    fn plan_small(rng: &mut Rng, until_ms: u64) -> Vec<(u64, Fault)> {
        let (mut plan, mut at) = (Nemesis::plan(rng, &OF_SMALL_CLUSTERS, until_ms), QUIET_MS);
        // Most faults stop such a cluster, and the run would test little else.
        plan.retain(|_| rng.chance(50));
        while at < until_ms {
            plan.push((at, Fault::Resize));
            at += rng.between(RESIZE_EVERY_MS.0, RESIZE_EVERY_MS.1);
        }
        plan
    }

    fn plan(rng: &mut Rng, possible: &[Fault], until_ms: u64) -> Vec<(u64, Fault)> {
        let odds = *rng.pick(&[15, 30, 60]);
        let chosen = |fault: &Fault| rng.chance(if *fault == Fault::Corruption { 40 } else { odds });
        let mut kinds: Vec<Fault> = possible.iter().copied().filter(chosen).collect();
        if kinds.is_empty() {
            kinds.push(*rng.pick(possible));
        }
        let every = *rng.pick(&[900, 1800, 4000]);
        let (mut plan, mut at) = (Vec::<(u64, Fault)>::new(), QUIET_MS);
        while at < until_ms {
            let fault = *rng.pick(&kinds);
            if plan.iter().filter(|(_, planned)| *planned == fault).count() < fault.times_max() {
                plan.push((at, fault));
            }
            at += rng.between(every / 3, every * 2);
        }
        plan
    }

    /// Undo and inject what is due.
    pub fn step(&mut self, on: &mut Targets) {
        let now = os::now_ms();
        self.check_armed(on);
        if let Some(node) = self.new_sole_voter(on.nodes) {
            self.disturb_sole_voter(on, node);
        }
        if self.seen_nodes.is_some_and(|seen| seen < on.nodes.len()) {
            self.seen_nodes = Some(on.nodes.len());
            self.let_witness_lead(on);
        }
        let due: Vec<Undo> = self.undo.extract_if(.., |(at, _)| *at <= now).map(|(_, undo)| undo).collect();
        due.into_iter().for_each(|undo| self.undo(undo, on));
        while let Some((_, fault)) = self.plan.pop_if(|(at, _)| *at <= now) {
            match self.attempt(fault, on) {
                Attempt::Done => self.has_happened(fault),
                Attempt::Armed(evidence, until_ms) => {
                    let ended = evidence.node().map_or(0, |node| node::of(on.nodes, node).ended);
                    self.armed.push(Armed { fault, evidence, until_ms, ended });
                }
                Attempt::Skipped => {}
                Attempt::Impossible => {
                    self.postpone(fault);
                    break;
                }
            }
        }
    }

    /// Whether a fault has happened or may happen at any time.
    pub fn has_begun(&self) -> bool {
        !self.happened.is_empty() || !self.armed.is_empty()
    }

    fn has_happened(&mut self, fault: Fault) {
        *self.happened.entry(fault).or_default() += 1;
    }

    fn postpone(&mut self, fault: Fault) {
        self.plan.push((os::now_ms() + 50, fault));
        self.plan.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
    }

    /// Check which armed faults had an effect.
    fn check_armed(&mut self, on: &mut Targets) {
        for mut armed in std::mem::take(&mut self.armed) {
            let ended = armed.evidence.node().map_or(0, |node| node::of(on.nodes, node).ended);
            if armed.evidence.is_seen(on) {
                self.has_happened(armed.fault);
            } else if armed.until_ms <= os::now_ms() {
                armed.evidence.disarm(on.nodes);
                self.postpone(armed.fault);
            } else {
                if let Some(node) = armed.evidence.node().filter(|_| armed.ended != ended) {
                    armed.ended = ended;
                    armed.evidence.arm(&node::of(on.nodes, node).disk, self.rng.below(6), self.errno());
                }
                self.armed.push(armed);
            }
        }
    }

    /// Planned kinds that have not happened.
    pub fn missed(&self) -> BTreeSet<Fault> {
        let waiting = self.plan.iter().map(|(_, fault)| *fault).chain(self.armed.iter().map(|armed| armed.fault));
        waiting.filter(|fault| !self.happened.contains_key(fault)).collect()
    }

    /// Repeated tries of other kinds must not keep the missed kinds from happening.
    pub fn keep_only_missed(&mut self) {
        self.plan.retain(|(_, fault)| !self.happened.contains_key(fault));
    }

    /// End all faults, except that wall clocks stay wrong.
    pub fn heal(&mut self, on: &mut Targets) {
        self.undo.clear();
        on.network.heal();
        on.client_machines.iter_mut().for_each(Machine::wake);
        for node in on.nodes.iter_mut() {
            heal_disk(node);
            node.machine().into_iter().for_each(Machine::wake);
            if let NodeState::Down { until_ms } = &mut node.state {
                *until_ms = os::now_ms();
            }
        }
    }

    fn undo(&mut self, undo: Undo, on: &mut Targets) {
        match undo {
            Undo::Network(fault) => on.network.repair(fault),
            Undo::SlowDisk(node) => node::of_mut(on.nodes, node).slow_ms = None,
            Undo::FullDisk(node) => node::of(on.nodes, node).restore_capacity(),
            Undo::SmallDiskBack => {
                let node = leader(on.nodes).filter(|_| self.rng.chance(50)).unwrap_or(ballast::SMALL_NODE);
                if node::of(on.nodes, node).process().is_some() {
                    self.crash(on, &[node], true);
                }
            }
            Undo::Relay(node) if node::of(on.nodes, node).process().is_some() => {
                node::of_mut(on.nodes, node).crash(on.network, None, os::now_ms() + RELAY_MS);
            }
            Undo::Relay(_) | Undo::Strobe(_, 0) => {}
            Undo::Strobe(node, left) => {
                node::of_mut(on.nodes, node).wall_offset_ms = self.jump();
                self.undo.push((os::now_ms() + 40, Undo::Strobe(node, left - 1)));
            }
        }
    }

    fn jump(&mut self) -> i64 {
        self.rng.between(0, 7_200_000) as i64 - 3_600_000
    }

    fn attempt(&mut self, fault: Fault, on: &mut Targets) -> Attempt {
        let up: Vec<NodeId> = on.nodes.iter().filter(|node| node.process().is_some()).map(|node| node.id).collect();
        let leader = leader(on.nodes);
        let Some(any) = (!up.is_empty()).then(|| *self.rng.pick(&up)) else { return Attempt::Impossible };
        let until = os::now_ms() + *self.rng.pick(&[300, 1500, 5000, 10_000]);
        match (fault, leader) {
            (Fault::KillOne, _) => self.crash(on, &[any], false),
            (Fault::KillLeader, Some(leader)) => self.crash(on, &[leader], false),
            (Fault::KillMajority, _) if up.len() >= 3 => self.crash(on, &up[..3], false),
            (Fault::KillAll, _) => self.crash(on, &up, false),
            (Fault::PowerOne, _) => self.crash(on, &[any], true),
            (Fault::PowerLeader, Some(leader)) => self.crash(on, &[leader], true),
            (Fault::PowerAll, _) => self.crash(on, &up, true),
            (Fault::PowerVoter, Some(leader)) => self.power_off_voters(on, leader),
            (Fault::Pause, _) => pause(on, any, until),
            (Fault::PauseLeader, Some(leader)) => pause(on, leader, until),
            (Fault::Sleep, _) => {
                node::of_mut(on.nodes, any).machine().into_iter().for_each(|machine| machine.sleep(until));
                Attempt::Done
            }
            (Fault::PauseMount, _) => self.pause_mount(on, until),
            (Fault::OneWay, _) => {
                let hosts = [node::of(on.nodes, any).host, self.rng.pick(on.client_machines).host()];
                let (host, is_mute) = (*self.rng.pick(&hosts), self.rng.chance(50));
                self.isolate(on, &[host], (is_mute, !is_mute), until)
            }
            (Fault::IsolateLeader, Some(leader)) => {
                self.isolate(on, &[node::of(on.nodes, leader).host], (true, true), until)
            }
            (Fault::LeaderDeaf, Some(leader)) => {
                self.isolate(on, &[node::of(on.nodes, leader).host], (false, true), until)
            }
            (Fault::LeaderMute, Some(leader)) => {
                self.isolate(on, &[node::of(on.nodes, leader).host], (true, false), until)
            }
            (Fault::Minority, _) => {
                let hosts = hosts_of(on.nodes);
                let first = self.rng.below(hosts.len() as u64) as usize;
                self.isolate(on, &[hosts[first], hosts[(first + 1) % hosts.len()]], (true, true), until)
            }
            (Fault::Ring, _) => self.ring(on, until),
            (Fault::Lossy, _) => self.each_pair(on, until, Impairment::Loss(20)),
            (Fault::SlowNetwork, _) => self.each_pair(on, until, Impairment::Delay(400)),
            (Fault::SlowDisk | Fault::FsyncFails | Fault::WriteFails | Fault::PowerMidWrite | Fault::DiskFull, _) => {
                self.harm_disk(fault, node::of_mut(on.nodes, any), until)
            }
            (Fault::Corruption, _) => self.corrupt(node::of_mut(on.nodes, any), on.network),
            (Fault::ClockJump, _) => {
                node::of_mut(on.nodes, leader.unwrap_or(any)).wall_offset_ms = self.jump();
                Attempt::Done
            }
            (Fault::ClockStrobe, _) => {
                self.undo.push((os::now_ms(), Undo::Strobe(leader.unwrap_or(any), 40)));
                Attempt::Done
            }
            (Fault::AddMember | Fault::ReplaceMember | Fault::RemoveMember, _) => self.order(fault, on),
            (Fault::Relay, Some(_)) => self.relay(on, &up),
            (Fault::SmallDiskAway, _) => self.stop_small_node(on),
            (Fault::Resize, _) => self.resize(on),
            (Fault::HastyElection, Some(leader)) if up.len() >= 3 => self.elect_hastily(on, leader),
            (Fault::HastyTransfer, Some(leader)) if up.len() >= 3 => self.transfer_hastily(on, leader, &up),
            // A cluster of three has lost a node for good.
            (Fault::HastyElection | Fault::HastyTransfer | Fault::KillMajority, Some(_))
                if on.orders.has_damaged_node() =>
            {
                Attempt::Skipped
            }
            (Fault::ClientsAway, _) => self.isolate_clients(on),
            (Fault::Blackout, Some(_)) => self.black_out(on),
            (Fault::Splintered, Some(leader)) => self.splinter(on, node::of(on.nodes, leader).host),
            _ => Attempt::Impossible,
        }
    }

    fn relay(&mut self, on: &mut Targets, up: &[NodeId]) -> Attempt {
        let mut data_nodes: Vec<NodeId> = up.iter().copied().filter(|node| !on.orders.is_witness(*node)).collect();
        if data_nodes.is_empty() {
            return Attempt::Impossible;
        }
        let first = data_nodes.swap_remove(self.rng.below(data_nodes.len() as u64) as usize);
        let back = os::now_ms() + RELAY_MS;
        node::of_mut(on.nodes, first).crash(on.network, Some(Survival::Nothing), back);
        self.undo.extend(data_nodes.first().map(|second| (back, Undo::Relay(*second))));
        Attempt::Done
    }

    fn stop_small_node(&mut self, on: &mut Targets) -> Attempt {
        let (node, back) = (node::of_mut(on.nodes, ballast::SMALL_NODE), os::now_ms() + ballast::ABSENCE_MS);
        match node.state {
            NodeState::Refused | NodeState::Removed => return Attempt::Skipped,
            NodeState::Down { .. } => return Attempt::Impossible,
            NodeState::Up(_) => node.crash(on.network, None, back),
        }
        self.undo.push((back + self.rng.below(3_000), Undo::SmallDiskBack));
        Attempt::Done
    }

    /// The newest node then asks a witness for bodies that the witness has freed.
    fn let_witness_lead(&mut self, on: &mut Targets) {
        let [older @ .., new] = &*on.nodes else { return };
        let witness = older.iter().find(|node| on.orders.is_witness(node.id) && node.process().is_some());
        let (Some(witness), Some(leader)) = (witness, leader(on.nodes)) else { return };
        if on.orders.is_witness(new.id) || witness.id == leader || self.rng.chance(50) {
            return;
        }
        let fault = self.fault();
        for data_node in older.iter().filter(|node| !on.orders.is_witness(node.id)) {
            on.network.impair(fault, data_node.host, new.host, Impairment::Cut);
        }
        self.undo.push((os::now_ms() + HASTY_MS, Undo::Network(fault)));
        node::of(on.nodes, leader).transfer_leader(on.network, witness.id);
        self.has_happened(Fault::WitnessLeads);
    }

    fn pause_mount(&mut self, on: &mut Targets, until: u64) -> Attempt {
        let machine = &mut on.client_machines[self.rng.below(node::CLIENT_MACHINES) as usize];
        match self.rng.chance(50) {
            _ if machine.is_paused() => return Attempt::Impossible,
            true => machine.sleep(until),
            false => machine.pause(until),
        }
        Attempt::Done
    }

    /// Restart all but the leader, which is cut off from them.
    fn elect_hastily(&mut self, on: &mut Targets, leader: NodeId) -> Attempt {
        let soon = os::now_ms();
        let network = self.isolate(on, &[node::of(on.nodes, leader).host], (true, true), soon + HASTY_MS);
        let others = on.nodes.iter_mut().filter(|node| node.id != leader && node.process().is_some());
        for (at, node) in others.enumerate() {
            node.campaigns = at == 0;
            node.crash(on.network, None, soon + TICK_MS);
        }
        network
    }

    fn transfer_hastily(&mut self, on: &mut Targets, leader: NodeId, up: &[NodeId]) -> Attempt {
        let mut followers: Vec<NodeId> = up.iter().copied().filter(|node| *node != leader).collect();
        let reader = followers.swap_remove(self.rng.below(followers.len() as u64) as usize);
        let to = *self.rng.pick(&followers);
        let network = self.isolate(on, &[node::of(on.nodes, reader).host], (true, true), os::now_ms() + HASTY_MS);
        node::of(on.nodes, leader).transfer_leader(on.network, to);
        network
    }

    /// Kill the leader, and let some of those who vote for the next one lose power right after their vote.
    fn power_off_voters(&mut self, on: &mut Targets, leader: NodeId) -> Attempt {
        if self.armed.iter().any(|armed| armed.fault == Fault::PowerVoter) {
            return Attempt::Impossible;
        }
        let before = on.nodes.iter().map(|node| node.votes_cut).sum();
        let may_vote = |node: &&mut Node| node.id != leader && !matches!(node.state, NodeState::Removed);
        let others: Vec<&mut Node> = on.nodes.iter_mut().filter(may_vote).collect();
        let sure = self.rng.below(others.len() as u64);
        for (at, node) in others.into_iter().enumerate() {
            node.cut_after_vote = at as u64 == sure || self.rng.chance(40);
        }
        self.crash(on, &[leader], false);
        Attempt::Armed(Evidence::VotesCut(before), os::now_ms() + ARMED_MS)
    }

    /// Arm a fault of this node's disk, unless one of the same kind is armed already.
    fn harm_disk(&mut self, fault: Fault, node: &mut Node, until: u64) -> Attempt {
        if self.armed.iter().any(|armed| armed.fault == fault && armed.evidence.node() == Some(node.id)) {
            return Attempt::Impossible;
        }
        let (fired, soon) = (node.disk.fired(), os::now_ms() + ARMED_MS);
        let (evidence, until, after) = match fault {
            Fault::FsyncFails => (Evidence::FailedSyncs(node.id, fired.failed_syncs), soon, 20),
            Fault::WriteFails => (Evidence::FailedWrites(node.id, fired.failed_writes), soon, 20),
            Fault::PowerMidWrite => (Evidence::Halts(node.id, fired.halts), soon, 6),
            Fault::SlowDisk if node.slow_ms.is_none() => {
                node.slow_ms = Some(*self.rng.pick(&[(50, 400), (500, 2500)]));
                self.undo.push((until, Undo::SlowDisk(node.id)));
                (Evidence::SlowSyncs(node.id, node.slow_syncs), until, 0)
            }
            Fault::DiskFull if !self.has_full_disk(node.id) => {
                let capacity = used(&node.disk) + self.rng.below(3) * 65_536;
                node.disk.set_capacity(Some(capacity.min(node.capacity.unwrap_or(u64::MAX))));
                self.undo.push((until, Undo::FullDisk(node.id)));
                (Evidence::Full(node.id, fired.full + fired.free_space_reports), until, 0)
            }
            _ => return Attempt::Impossible,
        };
        evidence.arm(&node.disk, self.rng.below(after), self.errno());
        Attempt::Armed(evidence, until)
    }

    /// Whether its disk is full because of an earlier fault.
    fn has_full_disk(&self, node: NodeId) -> bool {
        self.undo.iter().any(|(_, undo)| matches!(undo, Undo::FullDisk(full) if *full == node))
    }

    /// Give the operator an order. The member to be removed may be dead; one that refuses to start is chosen first.
    fn order(&mut self, fault: Fault, on: &Targets) -> Attempt {
        let staying: Vec<&Node> = on.nodes.iter().filter(|node| !on.orders.is_leaving(node.id)).collect();
        let refused = staying.iter().find(|node| matches!(node.state, NodeState::Refused)).map(|node| node.id);
        let any = self.rng.pick(&staying).id;
        let old = refused.unwrap_or(any);
        let remaining = staying.iter().map(|node| node.id).filter(|node| fault == Fault::AddMember || *node != old);
        let (witnesses, data_nodes): (Vec<_>, Vec<_>) = remaining.partition(|node| on.orders.is_witness(*node));
        let may_be_witness = self.seen_nodes.is_some() && data_nodes.len() > witnesses.len() + 1;
        let kind = if may_be_witness && self.rng.chance(70) { NodeKind::Witness } else { NodeKind::Data };
        let order = match fault {
            Fault::ReplaceMember => Order::Replace(old, kind),
            Fault::RemoveMember if data_nodes.len() <= witnesses.len() => Order::Remove(witnesses[0]),
            Fault::RemoveMember => Order::Remove(old),
            _ => Order::Add(kind),
        };
        give(on.orders, order)
    }

    fn resize(&mut self, on: &Targets) -> Attempt {
        if on.orders.is_busy() {
            return Attempt::Impossible;
        }
        let staying: Vec<NodeId> =
            on.nodes.iter().map(|node| node.id).filter(|id| !on.orders.is_leaving(*id)).collect();
        let Some(any) = (!staying.is_empty()).then(|| *self.rng.pick(&staying)) else { return Attempt::Impossible };
        let (replace, add) = (Order::Replace(any, NodeKind::Data), Order::Add(NodeKind::Data));
        let order = match staying.len() {
            1 => *self.rng.pick(&[replace, add]),
            2 => *self.rng.pick(&[replace, add, Order::Remove(any), Order::Remove(any)]),
            _ => Order::Remove(any),
        };
        give(on.orders, order)
    }

    fn new_sole_voter(&mut self, nodes: &[Node]) -> Option<NodeId> {
        let accompanied = self.accompanied.as_mut()?;
        for (node, replica) in nodes.iter().filter_map(|node| Some((node.id, node.replica()?))) {
            if replica.roster().nodes.iter().any(|(other, entry)| *other != node && entry.voter) {
                accompanied.insert(node);
            } else if accompanied.remove(&node) {
                return Some(node);
            }
        }
        None
    }

    /// A former leader that is cut off does not learn that its term is over. A restart forgets all leases.
    ///
    /// The node campaigns at once: left alone, it usually does so only after the leases have ended.
    fn disturb_sole_voter(&mut self, on: &mut Targets, node: NodeId) {
        let (now, sole) = (os::now_ms(), node::of_mut(on.nodes, node));
        match self.rng.below(4) {
            0 => return,
            1 => sole.crash(on.network, None, now + TICK_MS),
            _ => {
                sole.campaign(on.network);
                let host = sole.host;
                self.isolate(on, &[host], (true, true), now + HASTY_MS);
            }
        }
        self.has_happened(Fault::HastySoleVoter);
    }

    /// Pause or cut off a client machine for longer than its session lives.
    fn isolate_clients(&mut self, on: &mut Targets) -> Attempt {
        let until = os::now_ms() + self.rng.between(AWAY_MS.0, AWAY_MS.1);
        let which = self.rng.below(on.client_machines.len() as u64) as usize;
        if self.rng.chance(50) {
            on.client_machines[which].pause(until);
            return Attempt::Done;
        }
        let (fault, host) = (self.fault(), on.client_machines[which].host());
        for other in self.hosts.iter().filter(|other| **other != host) {
            on.network.impair(fault, host, *other, Impairment::Cut);
            on.network.impair(fault, *other, host, Impairment::Cut);
        }
        self.on_network(fault, until)
    }

    fn splinter(&mut self, on: &Targets, leader: Host) -> Attempt {
        let until = os::now_ms() + self.rng.between(AWAY_MS.0, AWAY_MS.1);
        let fault = self.fault();
        for from in &self.hosts {
            for to in &self.hosts {
                let of_nodes = !node::is_client_machine(*from) && !node::is_client_machine(*to);
                if from != to && (of_nodes || *from == leader || *to == leader) {
                    on.network.impair(fault, *from, *to, Impairment::Cut);
                }
            }
        }
        self.on_network(fault, until)
    }

    /// End all nodes at the same time, and start them at the same time.
    fn black_out(&mut self, on: &mut Targets) -> Attempt {
        let until = os::now_ms() + self.rng.between(AWAY_MS.0, AWAY_MS.1);
        let power = self.rng.chance(50);
        for node in on.nodes.iter_mut() {
            let survival = power.then(|| Survival::Random(self.rng.any()));
            node.crash(on.network, survival, until);
        }
        let first = self.rng.below(on.nodes.len() as u64) as usize;
        for which in [first, (first + 1) % on.nodes.len()] {
            on.nodes[which].wall_offset_ms = self.jump();
        }
        Attempt::Done
    }

    /// The error of a failing write. Even a write to allocated blocks can lack space, on a thinly provisioned disk.
    fn errno(&mut self) -> i32 {
        if self.rng.chance(20) { libc::ENOSPC } else { libc::EIO }
    }

    fn fault(&mut self) -> u64 {
        self.faults += 1;
        self.faults
    }

    fn on_network(&mut self, fault: u64, until: u64) -> Attempt {
        self.undo.push((until, Undo::Network(fault)));
        Attempt::Armed(Evidence::Impaired(fault), until)
    }

    fn crash(&mut self, on: &mut Targets, which: &[NodeId], power: bool) -> Attempt {
        let kind = self.rng.below(3);
        for node in which {
            let down_ms = *self.rng.pick(&[20, 400, 2500]) + self.rng.below(500);
            let survival = match kind {
                0 => Survival::Nothing,
                _ => Survival::Random(self.rng.any()),
            };
            let until = os::now_ms() + down_ms;
            node::of_mut(on.nodes, *node).crash(on.network, power.then_some(survival), until);
        }
        Attempt::Done
    }

    /// Cut off these hosts. `cut`: what they send to the others, and what the others send to them.
    fn isolate(&mut self, on: &Targets, these: &[Host], cut: (bool, bool), until: u64) -> Attempt {
        let (fault, clients_too) = (self.fault(), self.rng.chance(50));
        let others =
            self.hosts.iter().filter(|host| !these.contains(host) && (clients_too || !node::is_client_machine(**host)));
        for other in others {
            for this in these {
                if cut.0 {
                    on.network.impair(fault, *this, *other, Impairment::Cut);
                }
                if cut.1 {
                    on.network.impair(fault, *other, *this, Impairment::Cut);
                }
            }
        }
        self.on_network(fault, until)
    }

    /// Each node reaches two neighbours only. With five nodes this makes five different majorities.
    fn ring(&mut self, on: &Targets, until: u64) -> Attempt {
        let (fault, hosts) = (self.fault(), hosts_of(on.nodes));
        for (at, from) in hosts.iter().enumerate() {
            for (to_at, to) in hosts.iter().enumerate() {
                let apart = (at + hosts.len() - to_at) % hosts.len();
                if apart > 1 && apart < hosts.len() - 1 {
                    on.network.impair(fault, *from, *to, Impairment::Cut);
                }
            }
        }
        self.on_network(fault, until)
    }

    fn each_pair(&mut self, on: &Targets, until: u64, impairment: Impairment) -> Attempt {
        let fault = self.fault();
        for from in &self.hosts {
            for to in self.hosts.iter().filter(|to| *to != from) {
                if self.rng.chance(60) {
                    on.network.impair(fault, *from, *to, impairment);
                }
            }
        }
        self.on_network(fault, until)
    }

    /// Flip a bit that is known to be durable, and restart the process. The last batch is not touched: damage there
    /// looks like a torn write and is cut off.
    fn corrupt(&mut self, node: &mut Node, network: &Network) -> Attempt {
        let files = node.disk.list().unwrap_or_default();
        let newest = files.iter().rfind(|name| name.ends_with(".seg")).cloned();
        // Half of the time damage the header of a record in the newest segment, where it looks most like a torn write.
        let header = self.rng.chance(50);
        let any = (!files.is_empty()).then(|| self.rng.pick(&files).clone());
        let Some(file) = newest.clone().filter(|_| header).or(any) else { return Attempt::Impossible };
        let content = node.disk.content(&file).unwrap_or_default();
        let written = content.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let starts = content.chunks(RECORD_ALIGNMENT).enumerate();
        let records: Vec<usize> =
            starts.filter(|(_, block)| block.starts_with(b"kREC")).map(|(at, _)| at * RECORD_ALIGNMENT).collect();
        let settled = if newest == Some(file.clone()) {
            records.iter().filter_map(|at| durable_mark(&content[*at..])).filter(|to| *to <= written).max()
        } else {
            Some(written)
        };
        let settled = settled.unwrap_or(0);
        if settled < 4096 {
            return Attempt::Impossible;
        }
        let records: Vec<usize> = records.into_iter().filter(|at| *at < settled).skip(2).collect();
        let at = if header && !records.is_empty() {
            *self.rng.pick(&records) + self.rng.below(RECORD_ALIGNMENT as u64) as usize
        } else {
            self.rng.below(settled as u64) as usize
        };
        if !node.disk.flip_bit(&file, at as u64, self.rng.below(8) as u8) {
            return Attempt::Impossible;
        }
        node.corrupted = true;
        if node.process().is_some() {
            node.crash(network, None, os::now_ms() + 100);
        }
        Attempt::Done
    }
}

fn give(orders: &Orders, order: Order) -> Attempt {
    let before = orders.done();
    if orders.order(order) { Attempt::Armed(Evidence::Ordered(before), NEVER) } else { Attempt::Impossible }
}

/// The offset up to which the segment was durable when this record was written (see src/log/segment/format.rs).
fn durable_mark(record: &[u8]) -> Option<usize> {
    let mark = record.get(DURABLE_MARK)?.try_into().ok()?;
    Some(u32::from_le_bytes(mark) as usize)
}

/// The hosts of all nodes that have not been removed.
fn hosts_of(nodes: &[Node]) -> Vec<Host> {
    nodes.iter().filter(|node| !matches!(node.state, NodeState::Removed)).map(|node| node.host).collect()
}

fn heal_disk(node: &mut Node) {
    node.cut_after_vote = false;
    node.slow_ms = None;
    node.restore_capacity();
    node.disk.halt_after(NEVER);
    node.disk.fail_sync_after(NEVER, libc::EIO);
    node.disk.fail_write_after(NEVER, libc::EIO);
}

fn pause(on: &mut Targets, node: NodeId, until: u64) -> Attempt {
    node::of_mut(on.nodes, node).machine().into_iter().for_each(|machine| machine.pause(until));
    Attempt::Done
}

impl Evidence {
    fn node(self) -> Option<NodeId> {
        match self {
            Evidence::Impaired(_) | Evidence::VotesCut(_) | Evidence::Ordered(_) => None,
            Evidence::SlowSyncs(node, _) | Evidence::Full(node, _) => Some(node),
            Evidence::FailedSyncs(node, _) | Evidence::FailedWrites(node, _) | Evidence::Halts(node, _) => Some(node),
        }
    }

    fn is_seen(self, on: &Targets) -> bool {
        let fired = |node: NodeId, before: u64, count: fn(&Fired) -> u64| {
            count(&node::of(on.nodes, node).disk.fired()) > before
        };
        match self {
            Evidence::Impaired(fault) => on.network.had_effect(fault),
            Evidence::SlowSyncs(node, before) => node::of(on.nodes, node).slow_syncs > before,
            Evidence::FailedSyncs(node, before) => fired(node, before, |fired| fired.failed_syncs),
            Evidence::FailedWrites(node, before) => fired(node, before, |fired| fired.failed_writes),
            Evidence::Halts(node, before) => fired(node, before, |fired| fired.halts),
            Evidence::Full(node, before) => fired(node, before, |fired| fired.full + fired.free_space_reports),
            Evidence::Ordered(before) => on.orders.done() > before,
            Evidence::VotesCut(before) => on.nodes.iter().map(|node| node.votes_cut).sum::<u64>() > before,
        }
    }

    /// Arm a fault that affects one process. A slow or full disk stays so for later processes.
    fn arm(self, disk: &SimulatedDisk, after: u64, errno: i32) {
        match self {
            Evidence::FailedSyncs(..) => disk.fail_sync_after(after, libc::EIO),
            Evidence::FailedWrites(..) => disk.fail_write_after(after, errno),
            Evidence::Halts(..) => disk.halt_after(after),
            _ => {}
        }
    }

    fn disarm(self, nodes: &mut [Node]) {
        match self {
            Evidence::VotesCut(_) => nodes.iter_mut().for_each(|node| node.cut_after_vote = false),
            other => other.node().into_iter().for_each(|node| other.arm(&node::of(nodes, node).disk, NEVER, libc::EIO)),
        }
    }
}

pub fn used(disk: &SimulatedDisk) -> u64 {
    let files = disk.list().unwrap_or_default();
    let sizes = files.iter().filter_map(|name| disk.open(name).ok()?.allocated().ok());
    sizes.sum()
}

/// The leader. If several nodes believe that they lead, the one with the highest term.
pub fn leader(nodes: &[Node]) -> Option<NodeId> {
    let leading = nodes.iter().filter_map(|node| {
        let status = node.replica()?.status();
        (status.role == "leader" && !node.is_paused()).then_some((status.term, node.id))
    });
    leading.max().map(|(_, node)| node)
}

const _: () = assert!(QUIET_MS > TICK_MS);
