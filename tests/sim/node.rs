//! One simulated node: a machine with a disk and a clock, and the process that runs on it.
//!
//! The process consists of the same parts as a real node, connected in the same way: log, replica, server and
//! expiry. Client programs run beside them. Each process has its own runtime with one thread and a paused clock. A
//! crash drops the runtime, and with it the memory of the process.

use crate::clients::{self, History};
use crate::network::{self, Host, Network};
use crate::os::{self, Rng};
use crate::world::liveness;
use bytes::Bytes;
use keelfs_log::simulated::{Fired, SimulatedDisk, Survival};
use keelfs_log::{Log, Options, StorageError, Threading};
use keelfs_net::{Identity, NodeId, Rejection, Server};
use keelfs_node::{expiry, members, snapshots};
use keelfs_proxy::{ClusterClient, NodeStatus};
use keelfs_raft::{Replica, ReplicaFailure, Rewriting, Timing, Tuning};
use keelfs_server::Dispatch;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

/// The most nodes that found a cluster: numbers 1 to 5, on the hosts with these numbers.
pub const NODES: u64 = 5;
/// Machines that run only clients. Their hosts follow.
pub const CLIENT_MACHINES: u64 = 2;
/// The first machine for nodes that are added; the last ones follow. The cluster assigns the ids of these nodes.
pub const FIRST_NEWCOMER: Host = NODES + CLIENT_MACHINES + 1;
pub const NEWCOMERS_MAX: u64 = 4;
/// How a reason begins that no fault of a disk explains.
pub const DIVERGED: &str = "its state has diverged: ";
/// Clocks run up to 4 % fast or slow.
const DRIFT_PPM: i64 = 40_000;
const CLUSTER: u128 = 0x5eed;
const SEGMENT_BYTES: u64 = 256 << 10;
/// How much each mount keeps.
pub const MEMORY_BYTES: u64 = 16 << 20;
/// With these settings snapshots, purges and installs happen within seconds.
const TUNING: Tuning = Tuning {
    snapshot_after_bytes: 96 << 10,
    keep_entries: 40,
    keep_bytes: 64 << 10,
    keep_entries_min: 10,
    scrub_bytes_per_second: 0,
};

pub fn cluster_id() -> uuid::Uuid {
    uuid::Uuid::from_u128(CLUSTER)
}

pub fn is_client_machine(host: Host) -> bool {
    (NODES + 1..FIRST_NEWCOMER).contains(&host)
}

/// How many data nodes found the cluster, and how many witnesses join them before the first fault. Every third seed has
/// witnesses. A fifth of the others has one or two nodes, because a single voter is a majority without any message.
fn layout(seed: u64) -> (u64, u64) {
    if liveness::is_seed(seed) {
        return liveness::layout(seed);
    }
    match (seed % 9, seed % 10) {
        (2, _) => (2, 1),
        (5, _) => (3, 2),
        (8, 0..5) => (2, 1),
        (8, _) => (4, 1),
        (_, 5) => (1, 0),
        (_, 0) => (2, 0),
        _ => (NODES, 0),
    }
}

pub fn founder_count(seed: u64) -> u64 {
    layout(seed).0
}

/// The hosts of the first witnesses.
pub fn witness_hosts(seed: u64) -> Range<Host> {
    let (founders, witnesses) = layout(seed);
    founders + 1..founders + 1 + witnesses
}

/// The number of voters at the first fault.
pub fn voter_count(seed: u64) -> u64 {
    witness_hosts(seed).end - 1
}

/// The initial members.
pub fn founders(seed: u64) -> BTreeMap<NodeId, SocketAddr> {
    (1..=founder_count(seed)).map(|node| (node, network::address(node))).collect()
}

/// The addresses that clients are started with. A small cluster may lose all its founders before a client learns of
/// their successors, so its clients also know the machines for new nodes.
pub fn known_addresses(seed: u64) -> Vec<SocketAddr> {
    let newcomers = (FIRST_NEWCOMER..FIRST_NEWCOMER + NEWCOMERS_MAX).filter(|_| founder_count(seed) < NODES);
    founders(seed).into_values().chain(witness_hosts(seed).chain(newcomers).map(network::address)).collect()
}

/// The node with this id.
pub fn of(nodes: &[Node], id: NodeId) -> &Node {
    nodes.iter().find(|node| node.id == id).unwrap_or_else(|| panic!("there is no node {id}"))
}

/// The node with this id.
pub fn of_mut(nodes: &mut [Node], id: NodeId) -> &mut Node {
    nodes.iter_mut().find(|node| node.id == id).unwrap_or_else(|| panic!("there is no node {id}"))
}

/// A runtime whose time the simulation controls.
pub struct Machine {
    host: Host,
    runtime: Runtime,
    begin: tokio::time::Instant,
    /// How much time has passed on its own clock.
    pub elapsed_ms: u64,
    /// Paused from and to, by the simulation's clock.
    paused_ms: Option<(u64, u64)>,
    /// Its monotonic clock stands still during this pause.
    is_asleep: bool,
    slept_ms: u64,
    /// How fast its monotonic clock is, in parts per million.
    drift_ppm: i64,
    drift_rest: i64,
}

impl Machine {
    pub fn new(host: Host, seed: u64) -> Machine {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.unwrap_or_else(|e| panic!("cannot create a runtime: {e}"));
        let begin = runtime.block_on(async { tokio::time::Instant::now() });
        // Two of three clocks are at a limit.
        let drift_ppm = (Rng::new(seed, 300 + host).below(6 * DRIFT_PPM as u64) as i64 - 3 * DRIFT_PPM)
            .clamp(-DRIFT_PPM, DRIFT_PPM);
        Machine {
            host,
            runtime,
            begin,
            elapsed_ms: 0,
            paused_ms: None,
            is_asleep: false,
            slept_ms: 0,
            drift_ppm,
            drift_rest: 0,
        }
    }

    pub fn host(&self) -> Host {
        self.host
    }

    /// Pause the machine until this time. A pause that is in progress is never shortened.
    pub fn pause(&mut self, until_ms: u64) {
        let (since, until) = self.paused_ms.unwrap_or((os::now_ms(), 0));
        self.paused_ms = Some((since, until.max(until_ms)));
    }

    /// The same, but its monotonic clock stands still, as during a suspend to RAM.
    pub fn sleep(&mut self, until_ms: u64) {
        self.pause(until_ms);
        self.is_asleep = true;
    }

    /// End a pause now.
    pub fn wake(&mut self) {
        self.paused_ms = self.paused_ms.map(|(since, _)| (since, os::now_ms()));
    }

    pub fn is_paused(&self) -> bool {
        self.paused_ms.is_some()
    }

    /// Let `ms` pass, after the time that it was paused. `false` if it is still paused.
    pub fn tick(&mut self, network: &Network, wall_offset_ms: i64, ms: u64) -> bool {
        let now = os::now_ms();
        match self.paused_ms {
            Some((_, until)) if now < until => return false,
            Some((since, _)) => {
                self.paused_ms = None;
                if std::mem::take(&mut self.is_asleep) {
                    self.slept_ms += now - since
                } else {
                    self.jump(network, wall_offset_ms, now - since)
                }
            }
            None => {}
        }
        let parts = ms as i64 * (1_000_000 + self.drift_ppm) + self.drift_rest;
        self.drift_rest = parts % 1_000_000;
        self.step(network, wall_offset_ms, (parts / 1_000_000) as u64);
        true
    }

    /// Run all tasks while `ms` pass on its clock.
    fn step(&mut self, network: &Network, wall_offset_ms: i64, ms: u64) {
        network.enter(self.host);
        self.elapsed_ms += ms;
        let until = self.begin + Duration::from_millis(self.elapsed_ms);
        os::stepping(wall_offset_ms, self.slept_ms, || {
            self.runtime.block_on(async { tokio::time::sleep_until(until).await })
        });
    }

    /// Resume after a pause of `ms`.
    fn jump(&mut self, network: &Network, wall_offset_ms: i64, ms: u64) {
        network.enter(self.host);
        self.elapsed_ms += ms;
        os::stepping(wall_offset_ms, self.slept_ms, || {
            self.runtime.block_on(async { tokio::time::advance(Duration::from_millis(ms)).await })
        });
    }

    pub fn within<T>(&self, network: &Network, wall_offset_ms: i64, run: impl FnOnce() -> T) -> T {
        network.enter(self.host);
        let _context = self.runtime.enter();
        os::stepping(wall_offset_ms, self.slept_ms, run)
    }
}

/// The state of a process, as its own tasks report it.
#[derive(Default)]
pub struct ProcessStatus {
    pub replica: Option<Replica>,
    pub failed: Option<String>,
    /// Set if the other members rejected it; it may never take part again.
    pub rejected: Option<Rejection>,
}

pub struct Process {
    pub machine: Machine,
    pub log: Log,
    pub status: Arc<Mutex<ProcessStatus>>,
}

pub enum NodeState {
    Up(Box<Process>),
    /// It starts again at this time.
    Down {
        until_ms: u64,
    },
    /// It refuses to start because of damaged data.
    Refused,
    /// It is no longer a member.
    Removed,
}

pub struct Node {
    pub id: NodeId,
    pub host: Host,
    /// The members, as the node last knew them.
    pub members: BTreeMap<NodeId, SocketAddr>,
    pub disk: SimulatedDisk,
    /// The size of the disk when no fault has filled it.
    pub capacity: Option<u64>,
    pub incarnation: u64,
    pub state: NodeState,
    pub wall_offset_ms: i64,
    disk_busy_until_ms: u64,
    /// The duration of a sync, from and to. `None`: the default.
    pub slow_ms: Option<(u64, u64)>,
    /// How many syncs were slow.
    pub slow_syncs: u64,
    pub corrupted: bool,
    /// The power fails as soon as the node has made a new vote durable.
    pub cut_after_vote: bool,
    /// How often that happened.
    pub votes_cut: u64,
    /// The next process campaigns at once, as if its clock were far too fast.
    pub campaigns: bool,
    /// How many of its processes have ended.
    pub ended: u64,
    /// The counters of its disk when the current process began.
    fired_before: Fired,
    last_vote: Option<Bytes>,
    rng: Rng,
}

/// What all nodes have in common.
pub struct Environment {
    pub seed: u64,
    pub network: Network,
    pub timing: Timing,
    pub history: History,
    pub founded: bool,
    /// The number of client programs on each node.
    pub programs: u64,
    pub rewriting: Rewriting,
}

const SYNC_MS: (u64, u64) = (1, 6);

impl Node {
    pub fn new(id: NodeId, host: Host, members: BTreeMap<NodeId, SocketAddr>, seed: u64) -> Node {
        let mut rng = Rng::new(seed, 100 + id);
        Node {
            id,
            host,
            members,
            disk: SimulatedDisk::new(),
            capacity: None,
            incarnation: 0,
            state: NodeState::Down { until_ms: 0 },
            wall_offset_ms: rng.between(0, 4000) as i64 - 2000,
            disk_busy_until_ms: 0,
            slow_ms: None,
            slow_syncs: 0,
            corrupted: false,
            cut_after_vote: false,
            votes_cut: 0,
            campaigns: false,
            ended: 0,
            fired_before: Fired::default(),
            last_vote: None,
            rng,
        }
    }

    pub fn restore_capacity(&self) {
        self.disk.set_capacity(self.capacity);
    }

    /// The disk executes nothing more, until the process ends.
    pub fn hang_disk(&mut self) {
        self.disk_busy_until_ms = u64::MAX;
    }

    pub fn process(&self) -> Option<&Process> {
        match &self.state {
            NodeState::Up(process) => Some(process),
            _ => None,
        }
    }

    pub fn machine(&mut self) -> Option<&mut Machine> {
        match &mut self.state {
            NodeState::Up(process) => Some(&mut process.machine),
            _ => None,
        }
    }

    pub fn is_paused(&self) -> bool {
        self.process().is_some_and(|process| process.machine.is_paused())
    }

    /// Whether a fault of its disk explains that a process ended for this reason.
    pub fn is_explained(&self, why: &str) -> bool {
        if why.starts_with(DIVERGED) {
            return false;
        }
        let (before, now) = (self.fired_before, self.disk.fired());
        let writes = now.failed_writes > before.failed_writes;
        why.contains("Input/output error") && (writes || now.failed_syncs > before.failed_syncs)
            || why.contains("No space left on device") && (writes || now.full > before.full)
    }

    pub fn replica(&self) -> Option<Replica> {
        self.process()?.status.lock().replica.clone()
    }

    /// Start the process. Fails if the log cannot be opened.
    pub fn boot(&mut self, environment: &mut Environment) -> Result<(), StorageError> {
        self.incarnation += 1;
        environment.network.power_on(self.host);
        let machine = Machine::new(self.host, environment.seed);
        let options = Options {
            segment_bytes: SEGMENT_BYTES,
            cache_bytes: 64 << 10,
            seed: os::splitmix(environment.seed ^ (self.id << 32) ^ self.incarnation),
            threading: Threading::Pumped,
        };
        let disk = Arc::new(self.disk.clone());
        let log = machine.within(&environment.network, self.wall_offset_ms, || Log::open_on(disk, options))?;
        let status = Arc::<Mutex<ProcessStatus>>::default();
        let found = self.id == 1 && !environment.founded;
        environment.founded |= found;
        let start = Start {
            seed: environment.seed,
            host: self.host,
            members: self.members.clone(),
            own: Identity { cluster: cluster_id(), node: Some(self.id), start: self.process_start(&log), keys: None },
            log: log.clone(),
            timing: environment.timing,
            network: environment.network.clone(),
            status: status.clone(),
            found,
            history: environment.history.clone(),
            rng: Rng::new(environment.seed, 1000 * self.id + self.incarnation),
            programs: environment.programs,
            rewriting: environment.rewriting,
            campaigns: std::mem::take(&mut self.campaigns),
        };
        machine.within(&environment.network, self.wall_offset_ms, || drop(tokio::spawn(start.run())));
        self.state = NodeState::Up(Box::new(Process { machine, log, status }));
        Ok(())
    }

    /// Have this leader transfer its leadership, without waiting for the result.
    pub fn transfer_leader(&self, network: &Network, to: NodeId) {
        let (Some(process), Some(replica)) = (self.process(), self.replica()) else { return };
        let transfer = async move { replica.transfer_leader(to).await };
        process.machine.within(network, self.wall_offset_ms, || drop(tokio::spawn(transfer)));
    }

    /// Campaign now, without waiting for a timer.
    pub fn campaign(&self, network: &Network) {
        let (Some(process), Some(replica)) = (self.process(), self.replica()) else { return };
        process.machine.within(network, self.wall_offset_ms, || drop(tokio::spawn(campaign(replica))));
    }

    fn process_start(&self, log: &Log) -> keelfs_net::Start {
        let (instance, run) = (uuid::Uuid::from_u128(self.host.into()), self.incarnation);
        keelfs_net::Start { instance, incarnation: self.incarnation, run, log_end: log.highest_index() }
    }

    /// Let the process run for one tick, then let the disk execute a batch if it is not busy. `true` if it did, so that
    /// all that was queued is durable, as far as the process knows.
    pub fn step(&mut self, network: &Network, tick_ms: u64) -> bool {
        let NodeState::Up(process) = &mut self.state else { return false };
        if !process.machine.tick(network, self.wall_offset_ms, tick_ms) {
            return false;
        }
        let now = os::now_ms();
        let pumped = now >= self.disk_busy_until_ms
            && process.machine.within(network, self.wall_offset_ms, || process.log.pump());
        if pumped {
            let (from, to) = self.slow_ms.unwrap_or(SYNC_MS);
            self.slow_syncs += u64::from(self.slow_ms.is_some());
            self.disk_busy_until_ms = now + self.rng.between(from, to);
        }
        pumped
    }

    /// Whether the node has voted since the last call, and is to lose power for that.
    pub fn is_cut_after_vote(&mut self) -> bool {
        let vote = self.process().and_then(|process| process.log.vote());
        let voted = vote != self.last_vote;
        self.last_vote = vote;
        let cut = voted && std::mem::take(&mut self.cut_after_vote);
        self.votes_cut += u64::from(cut);
        cut
    }

    /// End the process. If power fails, only what the disk preserves survives; otherwise also what was written but not
    /// synced.
    pub fn crash(&mut self, network: &Network, power: Option<Survival>, until_ms: u64) {
        match power {
            Some(survival) => {
                network.power_off(self.host);
                self.disk = self.disk.crash(survival);
            }
            None => {
                network.process_ended(self.host);
                self.disk = self.disk.kill();
            }
        }
        self.state = NodeState::Down { until_ms };
        self.ended += 1;
        self.fired_before = self.disk.fired();
        self.disk_busy_until_ms = 0;
    }
}

struct Start {
    seed: u64,
    host: Host,
    members: BTreeMap<NodeId, SocketAddr>,
    own: Identity,
    log: Log,
    timing: Timing,
    network: Network,
    status: Arc<Mutex<ProcessStatus>>,
    found: bool,
    history: History,
    rng: Rng,
    programs: u64,
    rewriting: Rewriting,
    campaigns: bool,
}

impl Start {
    async fn run(self) {
        let node = self.own.node.unwrap_or_default();
        let log_status = self.status.clone();
        self.log.on_failure(Box::new(move |error| {
            log_status.lock().failed.get_or_insert(error.to_string());
        }));
        let started = Replica::start_tuned(self.own.clone(), self.log, self.members, self.timing, TUNING).await;
        let replica = match started {
            Ok(replica) => replica,
            Err(e) => {
                self.status.lock().failed.get_or_insert(format!("cannot start raft: {e:#}"));
                return;
            }
        };
        let status = status_of(self.own.clone(), self.host, replica.clone());
        let server = keelfs_server::Server::new(replica.clone(), self.own.clone(), status);
        let stop = CancellationToken::new();
        let dispatch = Arc::new(Dispatch::new(replica.clone(), server.clone()));
        tokio::spawn(Server::run(self.network.listen(self.host), self.own.clone(), dispatch, stop.clone()));
        if self.found {
            // There is no retry, because no fault happens while the cluster is founded.
            let _ = replica.initialize(founders(self.seed)).await;
        }
        if self.campaigns {
            tokio::spawn(campaign(replica.clone()));
        }
        let rewriter = replica.clone();
        tokio::spawn(async move { rewriter.defragment_files(self.rewriting).await });
        tokio::spawn(snapshots::run(replica.clone(), stop.clone()));
        tokio::spawn(expiry::run(replica.clone(), stop.clone()));
        tokio::spawn(members::register_start(server.clone(), replica.clone(), stop.clone()));
        tokio::spawn(members::maintain_membership(replica.clone(), self.own, stop));
        self.status.lock().replica = Some(replica.clone());
        // Some programs use the node of their process, as the cs733 protocol does, and the others a connection, as
        // mounts do.
        let proxy = match self.host % 2 {
            0 => ClusterClient::within(server).proxy(&format!("node {node}")),
            _ => {
                let others =
                    known_addresses(self.seed).into_iter().filter(|address| *address != network::address(self.host));
                let addresses = [network::address(self.host)].into_iter().chain(others).collect();
                let client = ClusterClient::new(addresses, cluster_id()).unwrap_or_else(|e| panic!("{e}"));
                let proxy = client.proxy(&format!("mount on node {node}"));
                proxy.register_mount(Default::default());
                proxy.enable_cache(MEMORY_BYTES, Box::new(|_| ()));
                proxy
            }
        };
        clients::start(&proxy, self.host * 10, self.programs, &self.history, &self.rng);
        let why = tokio::select! {
            why = replica.failed() => why,
            rejection = replica.admission().rejected() => {
                self.status.lock().rejected.get_or_insert(rejection);
                return;
            }
        };
        let why = match why {
            ReplicaFailure::Diverged(why) => format!("{DIVERGED}{why}"),
            why => why.to_string(),
        };
        self.status.lock().failed.get_or_insert(why);
    }
}

/// Campaign again and again for a second. The others admit a new process only after a moment.
async fn campaign(replica: Replica) {
    for _ in 0..12 {
        if replica.status().role == "leader" {
            return;
        }
        replica.campaign().await;
        tokio::time::sleep(Duration::from_millis(80)).await;
    }
}

fn status_of(own: Identity, host: Host, replica: Replica) -> impl Fn() -> NodeStatus + Send + Sync {
    let node = own.node.unwrap_or_default();
    move || NodeStatus {
        cluster: own.cluster,
        node,
        address: network::address(host),
        pid: 1,
        version: String::new(),
        incarnation: own.start.incarnation,
        run: own.start.run,
        holds: replica.holds().0,
        mounts: Vec::new(),
        cs733: None,
        replica: replica.status(),
    }
}
