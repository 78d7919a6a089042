//! One run: nodes, clients, the network between them, the faults, and the invariants.
//!
//! Time passes in ticks. In each tick the network delivers what is due, the nemesis injects its faults, every machine
//! runs until it is idle, every disk that is not busy executes one batch, and the invariants are checked. The first
//! phase has faults and tests safety. Then all faults are healed, and everything must finish, which tests liveness.
//! The runs of the [`liveness`] mode keep some faults forever instead.

pub mod full_node;
pub mod hung_disk;
pub mod liveness;
mod script;
pub mod slow_link;

use crate::ballast;
use crate::borrowers::Sleeper;
use crate::clients::{self, History};
use crate::history::Answered;
use crate::invariants::{Check, Invariants, expiry, locks};
use crate::nemesis::{LongFault, Nemesis, Targets};
use crate::network::{Host, Network, TICK_MS};
use crate::node::{self, CLIENT_MACHINES, Environment, FIRST_NEWCOMER, Machine, NEWCOMERS_MAX, NODES, Node, NodeState};
use crate::operator::{self, Orders};
use crate::os::{self, Rng};
use crate::trace::Trace;
use keelfs_log::StorageError;
use keelfs_log::simulated::Survival;
use keelfs_net::{NodeId, Rejection};
use keelfs_proxy::{ClusterClient, Proxy};
use keelfs_raft::{Replica, Rewriting, Timing};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const PROGRAMS: u64 = 2;
/// Percent of runs that use locks. Not all do, because a lock of a dead session blocks others until the session ends.
const LOCKS_PERCENT: u64 = 35;
/// Percent of runs that use the library's locks, events and transactions. Only those without a long fault do: there,
/// no session may end.
const COORDINATES_PERCENT: u64 = 40;
/// Percent of runs in which a client machine, or every node, is isolated for longer than a session lives. The limits
/// add up.
const CLIENTS_AWAY_PERCENT: u64 = 4;
const SPLINTERED_PERCENT: u64 = 1;
const BLACKOUT_PERCENT: u64 = 12;
const AWAY_SAFETY_MS: u64 = 64_000;
/// How long everything may take to finish after the faults are healed.
const LIVENESS_MS: u64 = 120_000;
/// Time between healing and the clients' last operations.
const SETTLE_MS: u64 = 2_000;
/// A run is void if clients get fewer responses than this during the faults, all together.
const ANSWER_EVERY_MS: u64 = 1_000;
/// How much longer a run may take to become conclusive.
const MORE_MS: u64 = 90_000;
const ROLES_EVERY_MS: u64 = 6;
const BODIES_EVERY_MS: u64 = 200;
const CHECK_EVERY_MS: u64 = 2_000;
/// How often the clients' history is checked during a run, to find violations early.
const HISTORY_EVERY_MS: u64 = 5_000;

pub struct World {
    environment: Environment,
    nodes: Vec<Node>,
    client_machines: Vec<Machine>,
    sleeper: Option<Sleeper>,
    /// Of the client machines. They are kept until the run ends.
    proxies: Vec<Proxy>,
    orders: Orders,
    nemesis: Nemesis,
    invariants: Invariants,
    consequences: BTreeMap<String, u64>,
    rng: Rng,
    long_fault: LongFault,
    safety_ms: u64,
    /// Since when all nodes have been running.
    all_up_since_ms: u64,
    /// The clients' responses before the first fault, and when all was healed.
    answered: (Option<Answered>, Option<Answered>),
}

/// The result of a run.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    pub violation: Option<String>,
    /// Why the run is void: it proves nothing.
    pub void: Option<String>,
    pub simulated_ms: u64,
    pub operations: u64,
    pub answered: u64,
    /// The responses between the first fault and the healing.
    pub during_faults: BTreeMap<String, u64>,
    pub entries: u64,
    pub leaders: u64,
    pub faults: BTreeMap<String, u64>,
    /// What some of the faults led to.
    pub consequences: BTreeMap<String, u64>,
    pub trace: u64,
}

fn timing(rng: &mut Rng) -> Timing {
    let (heartbeat, min, max) = *rng.pick(&[(50, 200, 400), (100, 400, 800), (250, 1000, 2000)]);
    Timing {
        heartbeat: Duration::from_millis(heartbeat),
        election_min: Duration::from_millis(min),
        election_max: Duration::from_millis(max),
    }
}

impl World {
    pub fn new(seed: u64) -> World {
        os::begin(seed);
        let mut rng = Rng::new(seed, 3);
        let trace = Trace::default();
        let network = Network::new(seed, trace.clone());
        keelfs_net::dial_through(Rc::new(network.clone()));
        let history = History::new(trace);
        let founders = node::founders(seed);
        let is_liveness = liveness::is_seed(seed);
        let long_fault = match Rng::new(seed, 5).below(100) {
            _ if node::voter_count(seed) < NODES || is_liveness => LongFault::None,
            rare if rare < SPLINTERED_PERCENT => LongFault::Splintered,
            rare if rare < CLIENTS_AWAY_PERCENT => LongFault::ClientsAway,
            rare if rare < BLACKOUT_PERCENT => LongFault::Blackout,
            _ => LongFault::None,
        };
        let away = long_fault != LongFault::None;
        let locks = Rng::new(seed, 4).chance(LOCKS_PERCENT) || away;
        history.with(|records| (records.locks, records.wants_short_lived) = (locks, long_fault == LongFault::Blackout));
        history.with(|records| records.writes_behind = seed % 2 == 1);
        history.with(|records| records.has_temporaries = matches!(seed % 5, 1 | 2));
        let keeps_sessions = !away && !is_liveness;
        history.with(|records| records.coordinates = Rng::new(seed, 6).chance(COORDINATES_PERCENT) && keeps_sessions);
        let hosts: Vec<Host> = (1..FIRST_NEWCOMER + NEWCOMERS_MAX).collect();
        let safety_ms = *rng.pick(&[14_000, 20_000, 40_000]);
        let safety_ms = if away { AWAY_SAFETY_MS } else { safety_ms };
        let environment = Environment {
            seed,
            network: network.clone(),
            timing: if is_liveness { Timing::default() } else { timing(&mut rng) },
            history,
            founded: false,
            programs: PROGRAMS,
            rewriting: Rewriting::Always,
        };
        let mut world = World {
            nodes: founders.keys().map(|id| Node::new(*id, *id, founders.clone(), seed)).collect(),
            client_machines: Vec::new(),
            sleeper: None,
            proxies: Vec::new(),
            orders: Orders::with_witnesses(node::witness_hosts(seed)),
            nemesis: Nemesis::new(seed, safety_ms, hosts, long_fault),
            invariants: Invariants::default(),
            consequences: BTreeMap::new(),
            environment,
            rng,
            long_fault,
            safety_ms,
            all_up_since_ms: 0,
            answered: (None, None),
        };
        (NODES + 1..=NODES + CLIENT_MACHINES).for_each(|host| world.add_client_machine(host));
        world.start_operator();
        if seed % 4 == 1 && keeps_sessions {
            world.add_sleeper();
        }
        if world.has_ballast() {
            world.add_ballast();
        }
        world
    }

    /// A client that knows the first voters, in random order.
    fn client(&mut self) -> ClusterClient {
        let mut addresses = node::known_addresses(self.environment.seed);
        let voters = node::voter_count(self.environment.seed);
        addresses[..voters as usize].rotate_left(self.rng.below(voters) as usize);
        ClusterClient::new(addresses, node::cluster_id()).unwrap_or_else(|e| panic!("{e}"))
    }

    fn add_client_machine(&mut self, host: Host) {
        self.environment.network.power_on(host);
        let machine = Machine::new(host, self.environment.seed);
        let client = self.client();
        let (history, rng) = (self.environment.history.clone(), Rng::new(self.environment.seed, 500 + host));
        let proxy = machine.within(&self.environment.network, 0, || {
            let proxy = client.proxy(&format!("client machine {host}"));
            proxy.register_mount(Default::default());
            proxy.enable_cache(node::MEMORY_BYTES, Box::new(|_| ()));
            clients::start(&proxy, host * 10, PROGRAMS, &history, &rng);
            // Snapshots would keep the old contents of the ballast.
            if !self.has_ballast() {
                let rng = Rng::new(self.environment.seed, 6000 + host);
                tokio::spawn(crate::keepers::run(proxy.clone(), host * 10 + 9, history, rng));
            }
            proxy
        });
        self.client_machines.push(machine);
        self.proxies.push(proxy);
    }

    /// It shares the host of the first client machine.
    fn add_sleeper(&mut self) {
        let (client, Environment { seed, network, history, .. }) = (self.client(), &self.environment);
        let machine = Machine::new(self.client_machines[0].host(), *seed);
        self.sleeper = Some(Sleeper::new(machine, network, &client, history.clone(), Rng::new(*seed, 7)));
    }

    fn has_ballast(&self) -> bool {
        let seed = self.environment.seed;
        seed % 7 == 2 && node::voter_count(seed) >= 3 && self.long_fault == LongFault::None && !liveness::is_seed(seed)
    }

    fn add_ballast(&mut self) {
        let small = node::of_mut(&mut self.nodes, ballast::SMALL_NODE);
        small.capacity = Some(ballast::SMALL_DISK_BYTES);
        small.restore_capacity();
        self.nemesis.plan_absence();
        let (client, history) = (self.client(), self.environment.history.clone());
        let start = || ballast::start(&client.proxy("ballast"), &history);
        self.client_machines[0].within(&self.environment.network, 0, start);
    }

    /// Start the operator on the first client machine.
    fn start_operator(&mut self) {
        let client = self.client();
        self.client_machines[0]
            .within(&self.environment.network, 0, || drop(tokio::spawn(operator::run(client, self.orders.clone()))));
    }

    pub fn run(mut self) -> Outcome {
        if liveness::is_seed(self.environment.seed) {
            return self.run_with_lasting_faults();
        }
        let held = self.play();
        let lost = self.environment.history.with(|records| records.sessions_lost);
        *self.consequences.entry("a lock's session ended".into()).or_default() += lost;
        let mut outcome = Outcome {
            violation: held.err(),
            void: None,
            simulated_ms: os::now_ms(),
            operations: self.environment.history.operations(),
            answered: self.environment.history.answered().sum(),
            during_faults: self.during_faults().by_kind(),
            entries: self.invariants.state_machine_safety.entries() as u64,
            leaders: self.invariants.election_safety.leaders() as u64,
            faults: self.nemesis.happened.iter().map(|(fault, count)| (format!("{fault:?}"), *count)).collect(),
            consequences: self.consequences.clone(),
            trace: self.environment.history.trace.hash(),
        };
        if outcome.violation.is_none() {
            outcome.void = self.void();
        }
        // The runtimes are not shut down in order, because the process ends now.
        std::mem::take(&mut self.nodes).into_iter().for_each(drop);
        outcome
    }

    fn during_faults(&self) -> Answered {
        let (before, by_then) = self.answered;
        let by_then = by_then.unwrap_or_else(|| self.environment.history.answered());
        before.map_or(Answered::default(), |before| by_then.since(before))
    }

    fn void(&self) -> Option<String> {
        let missed = self.nemesis.missed();
        if !missed.is_empty() {
            return Some(format!("planned faults never happened: {missed:?}"));
        }
        let (answered, least) = (self.during_faults().sum(), self.safety_ms / ANSWER_EVERY_MS);
        (answered < least)
            .then(|| format!("clients got {answered} responses during the faults; the minimum is {least}"))
    }

    fn play(&mut self) -> Check {
        while os::now_ms() < self.safety_ms {
            self.tick(true)?;
            if os::now_ms() % HISTORY_EVERY_MS < TICK_MS {
                self.invariants.so_far(&self.environment.history)?;
            }
        }
        // Give faults that could not happen yet, and a cluster that has answered too little, some more time.
        while self.void().is_some() && os::now_ms() < self.safety_ms + MORE_MS {
            self.nemesis.keep_only_missed();
            self.tick(true)?;
        }
        self.nemesis.heal(&mut Targets {
            nodes: &mut self.nodes,
            client_machines: &mut self.client_machines,
            network: &self.environment.network,
            orders: &self.orders,
        });
        self.answered.1 = Some(self.environment.history.answered());
        let healed = os::now_ms();
        while os::now_ms() < healed + LIVENESS_MS {
            self.tick(false)?;
            let ending = os::now_ms() > healed + SETTLE_MS;
            self.environment.history.with(|records| records.ending |= ending);
            if ending && os::now_ms() % CHECK_EVERY_MS < TICK_MS {
                self.switch_off_stranded()?;
                ballast::make_data_fit(&mut self.nodes);
            }
            if ending && self.unfinished().is_none() {
                return self.invariants.in_the_end(&self.environment.history, &self.replicas());
            }
        }
        // A violation in the clients' history may explain it.
        self.invariants.in_the_end(&self.environment.history, &self.replicas())?;
        Err(format!(
            "liveness: {} s after the faults were healed, {}",
            LIVENESS_MS / 1000,
            self.unfinished().unwrap_or_default()
        ))
    }

    /// A removed node cannot learn of its removal if all members that it knows are gone too. Its operator switches it
    /// off.
    fn switch_off_stranded(&mut self) -> Check {
        let is_gone =
            |id: NodeId| self.nodes.iter().any(|node| node.id == id && matches!(node.state, NodeState::Removed));
        let is_stranded = |node: &Node| {
            let is_removed = self.orders.has_left(node.id);
            is_removed && node.process().is_some() && node.members.keys().all(|id| *id == node.id || is_gone(*id))
        };
        match self.nodes.iter().position(is_stranded) {
            Some(number) => self.rejected(number, None),
            None => Ok(()),
        }
    }

    fn replicas(&self) -> Vec<(NodeId, Replica)> {
        self.nodes.iter().filter_map(|node| Some((node.id, node.replica()?))).collect()
    }

    /// What has not finished yet: clients, the operator, nodes, equal states, locks, expiries.
    fn unfinished(&self) -> Option<String> {
        let waiting: Vec<u64> =
            self.environment.history.with(|records| records.clients.difference(&records.finished).copied().collect());
        if !waiting.is_empty() {
            return Some(format!("clients {waiting:?} have not finished"));
        }
        if self.orders.is_busy() {
            return Some("the operator has not finished".into());
        }
        let (replicas, all) = (self.replicas(), self.nodes.len());
        let refused = self.nodes.iter().filter(|node| matches!(node.state, NodeState::Refused)).count();
        let removed = self.nodes.iter().filter(|node| matches!(node.state, NodeState::Removed)).count();
        if replicas.len() + refused + removed < all || refused > 1 {
            return Some(format!(
                "{} of {all} nodes run, {refused} refuse to start, {removed} are removed",
                replicas.len()
            ));
        }
        let states: Vec<_> = replicas.iter().map(|(node, replica)| (node, replica.state())).collect();
        let applied: Vec<_> = states.iter().map(|(node, state)| (**node, state.applied().0)).collect();
        let equal = states
            .windows(2)
            .all(|pair| pair[0].1.applied() == pair[1].1.applied() && pair[0].1.hash() == pair[1].1.hash());
        if !equal {
            return Some(format!("the nodes have applied different entries or differ in state: {applied:?}"));
        }
        // Locks of ended processes are held until their sessions end.
        let held = locks::are_free(&replicas).err();
        held.or_else(|| expiry::late(&self.environment.history, &replicas))
    }

    fn tick(&mut self, faults: bool) -> Check {
        os::set_now_ms(os::now_ms() + TICK_MS);
        self.environment.network.deliver();
        if faults && self.orders.has_set_up() {
            self.nemesis.step(&mut Targets {
                nodes: &mut self.nodes,
                client_machines: &mut self.client_machines,
                network: &self.environment.network,
                orders: &self.orders,
            });
            if self.answered.0.is_none() && self.nemesis.has_begun() {
                self.answered.0 = Some(self.environment.history.answered());
                self.note_sessions();
            }
            self.forget_dead_clients();
        }
        if self.nodes.iter().any(|node| node.process().is_none()) {
            self.all_up_since_ms = os::now_ms();
        }
        for number in 0..self.nodes.len() {
            self.tick_node(number)?;
        }
        if os::now_ms() % BODIES_EVERY_MS < TICK_MS && self.invariants.bodies.hold(&self.nodes)? {
            self.consequences.insert("runs in which a witness freed live data".into(), 1);
        }
        self.set_up_newcomers();
        self.sleeper.iter_mut().for_each(|sleeper| sleeper.tick(&self.environment.network, TICK_MS, faults));
        for machine in &mut self.client_machines {
            machine.tick(&self.environment.network, 0, TICK_MS);
        }
        if let Some(panicked) = crate::panicked() {
            return Err(format!("panic: {panicked}"));
        }
        match self.environment.history.with(|records| records.violations.first().cloned()) {
            Some(violation) => Err(violation),
            None => Ok(()),
        }
    }

    fn note_sessions(&mut self) {
        match (self.long_fault, self.replicas().first()) {
            (LongFault::Splintered, Some((_, replica))) => self.invariants.sessions.last(replica),
            (LongFault::Blackout, _) => {
                let sessions = self.environment.history.with(|records| records.sessions.clone());
                let outside = sessions.into_iter().filter(|(locker, _)| node::is_client_machine(locker / 10));
                self.invariants.sessions.last_of(outside.map(|(_, session)| session));
            }
            _ => {}
        }
    }

    /// Set up the machines that the operator asked for. A new node has an empty disk and knows the members.
    fn set_up_newcomers(&mut self) {
        while let Some(new) = self.orders.next_newcomer() {
            self.environment.history.trace.note("newcomer", &[new.id, new.host]);
            self.nodes.push(Node::new(new.id, new.host, new.members, self.environment.seed));
        }
    }

    /// Clients on a node end with its process.
    fn forget_dead_clients(&mut self) {
        let up: Vec<Host> = self.nodes.iter().filter(|node| node.process().is_some()).map(|node| node.host).collect();
        let lives = |host: Host| node::is_client_machine(host) || up.contains(&host);
        self.environment.history.with(|records| records.clients.retain(|client| lives(client / 10)));
    }

    fn tick_node(&mut self, number: usize) -> Check {
        let now = os::now_ms();
        let node = &mut self.nodes[number];
        match &node.state {
            NodeState::Refused | NodeState::Removed => return Ok(()),
            NodeState::Down { until_ms } if now < *until_ms => return Ok(()),
            NodeState::Down { .. } => return self.boot(number),
            NodeState::Up(_) => {}
        }
        let pumped = node.step(&self.environment.network, TICK_MS);
        let Some(process) = node.process() else { return Ok(()) };
        if node.disk.is_off() {
            // The node may have truncated its log in the batch that was interrupted.
            self.invariants.look_at_log(node.id, &process.log)?;
            let survival = Survival::Random(self.rng.any());
            node.crash(&self.environment.network, Some(survival), now + self.rng.between(20, 1500));
            self.forget_dead_clients();
            self.count("power failed during a write");
            return Ok(());
        }
        let rejected = process.status.lock().rejected.clone();
        if rejected.is_some() || self.orders.is_given_up(node.id) {
            return self.rejected(number, rejected);
        }
        let failed = process.status.lock().failed.clone();
        if let Some(why) = failed {
            // The node may have truncated its log in the batch whose sync failed. The next process will see that.
            self.invariants.look_at_log(node.id, &process.log)?;
            return self.exited(number, &why);
        }
        if pumped {
            self.invariants.pumped(node.id, &process.log)?
        } else {
            self.invariants.look_at_log(node.id, &process.log)?
        }
        if pumped && node.is_cut_after_vote() {
            node.crash(&self.environment.network, Some(Survival::Nothing), now + self.rng.between(20, 1500));
            self.forget_dead_clients();
            self.count("power failed after a vote");
            return Ok(());
        }
        let Some(process) = node.process() else { return Ok(()) };
        if now % ROLES_EVERY_MS < TICK_MS
            && let Some(replica) = node.replica()
        {
            self.invariants.look_at_replica(node.id, node.incarnation, &process.log, &replica)?;
            if now % CHECK_EVERY_MS < TICK_MS {
                self.invariants.look_at_state(node.id, &replica)?;
                expiry::is_in_time(&self.environment.history, node.id, &replica, self.all_up_since_ms)?;
                node.members = replica.members();
            }
        }
        Ok(())
    }

    fn boot(&mut self, number: usize) -> Check {
        let node = &mut self.nodes[number];
        match node.boot(&mut self.environment) {
            Ok(()) => {
                let Some(process) = node.process() else { return Ok(()) };
                self.invariants.opened(node.id, &process.log)
            }
            Err(StorageError::Damaged { .. }) if node.corrupted => {
                node.state = NodeState::Refused;
                self.orders.note_damaged(node.id);
                self.count("refused to start: corruption");
                Ok(())
            }
            Err(error @ StorageError::Io { .. }) if node.disk.is_off() || node.is_explained(&error.to_string()) => {
                // The disk is full, a write or sync fails, or the power fails again.
                self.environment.history.trace.print(|| format!("node {} does not start: {error}", node.id));
                let power = node.disk.is_off().then(|| Survival::Random(self.rng.any()));
                node.crash(&self.environment.network, power, os::now_ms() + 300);
                Ok(())
            }
            Err(error) => Err(format!("node {} does not start, without a fault that explains it: {error}", node.id)),
        }
    }

    /// The node was rejected, or the operator gave it up. Only a removed node may be rejected.
    fn rejected(&mut self, number: usize, rejected: Option<Rejection>) -> Check {
        let node = &mut self.nodes[number];
        match rejected {
            Some(Rejection { removed: true, .. }) if self.orders.is_leaving(node.id) => {}
            Some(rejection) => return Err(format!("identity: node {} was rejected: {}", node.id, rejection.why)),
            None => {}
        }
        node.crash(&self.environment.network, None, u64::MAX);
        node.state = NodeState::Removed;
        self.environment.history.trace.note("removed", &[node.id]);
        self.forget_dead_clients();
        self.count("was removed");
        Ok(())
    }

    /// Count a consequence of a fault.
    fn count(&mut self, what: &str) {
        *self.consequences.entry(what.into()).or_default() += 1;
    }

    /// The process ended by itself, because its disk or its Raft failed.
    fn exited(&mut self, number: usize, why: &str) -> Check {
        let node = &mut self.nodes[number];
        self.environment.history.trace.note("exited", &[node.id]);
        self.environment.history.trace.print(|| format!("node {} has ended: {why}", node.id));
        let what = match (node.is_explained(why), node.corrupted) {
            (true, _) if why.contains("No space left") => "ended: disk full",
            (true, _) => "ended: disk failed",
            (false, true) if !why.starts_with(node::DIVERGED) => "ended: corruption",
            _ => return Err(format!("node {} ended without a fault that explains it: {why}", node.id)),
        };
        self.count(what);
        let node = &mut self.nodes[number];
        // Its exit code says that a restart does not help.
        if node.corrupted && why.contains("no peer has an intact copy") {
            node.crash(&self.environment.network, None, u64::MAX);
            node.state = NodeState::Refused;
            self.orders.note_damaged(node.id);
            self.forget_dead_clients();
            return Ok(());
        }
        let until = os::now_ms() + self.rng.between(200, 2000);
        // Often the machine loses power too, which loses data that a failed sync left in memory.
        let power = self.rng.chance(50).then(|| Survival::Random(self.rng.any()));
        node.crash(&self.environment.network, power, until);
        self.forget_dead_clients();
        Ok(())
    }
}
