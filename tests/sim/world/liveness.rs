//! The liveness mode: faults that last forever must not stop a connected majority.
//!
//! Other runs heal all faults before they demand progress. So they miss a cluster that waits for a bad link although it
//! could work without it. Here the seed picks a majority, the *core*, which usually lacks the leader. Links are cut,
//! pass only small packets, or are very slow, in one direction or in both. Some nodes outside the core are down. After
//! a while, only the links within the core are healed. A mount on each machine of the core must then write and read
//! within [`BOUND_MS`]. The method is that of TigerBeetle's simulator. Reads are not demanded while the leader
//! [reaches only a witness](World::reaches_only_witness) in the core.
//!
//! A remedy for such faults could replace good leaders too. So each fifth run has only a *harmless* fault, such as slow
//! disks, and must have no election.

use super::script::piece;
use super::{Outcome, World};
use crate::clients::{name, put};
use crate::invariants::Check;
use crate::nemesis::{QUIET_MS, leader, used};
use crate::network::{self, Host, Impairment};
use crate::node::{self, Machine};
use crate::os::{self, Rng};
use bytes::Bytes;
use keelfs_fs::{Credentials, Expected, ExpiryChange, Ino, Query};
use keelfs_proxy::{ClusterClient, Proxy};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The seeds from this one on are runs of this mode.
const FIRST_SEED: u64 = 1_000_000_000;
/// The time that Q1 promises.
const BOUND_MS: u64 = 60_000;
/// So many writes of each mount must succeed, because the first ones may precede a bad leader.
const WRITES: usize = 3;
const WRITE_PAUSE: Duration = Duration::from_secs(1);
const WRITE_TIME: Duration = keelfs_base::timing::DEFAULT_TIMEOUT;
/// How long a harmless fault lasts: longer than a leader takes to give way for any reason.
const HARMLESS_MS: u64 = 36_000;
/// 2 Mbit/s.
const SLOWEST_SUPPORTED_RATE: u64 = 250_000;
/// The numbers of the faults that last, and of those within the core.
const LASTING: u64 = 1;
const PASSING: u64 = 2;

pub fn is_seed(seed: u64) -> bool {
    seed >= FIRST_SEED
}

pub fn seeds(numbers: Range<u64>) -> Range<u64> {
    FIRST_SEED + numbers.start..FIRST_SEED + numbers.end
}

/// The numbers of data nodes and of witnesses.
pub fn layout(seed: u64) -> (u64, u64) {
    *Rng::new(seed, 8).pick(&[(3, 0), (4, 0), (5, 0), (5, 0), (2, 1), (3, 1), (4, 1)])
}

#[derive(Clone, Copy, Debug)]
enum Harmless {
    SlowDisks,
    FullFollowers,
    FarLeader,
    /// The leader's uplink has 2 Mbit/s, and is full.
    LargeWrites,
}

/// A mount that writes a file again and again, and reads it.
#[derive(Clone)]
struct Writer {
    host: Host,
    /// When each of the successful rounds has ended.
    successes: Arc<Mutex<Vec<u64>>>,
    must_read: Arc<AtomicBool>,
}

impl World {
    pub(super) fn run_with_lasting_faults(mut self) -> Outcome {
        let held = self.play_lasting_faults();
        let held = held.and_then(|()| self.invariants.in_the_end(&self.environment.history, &self.replicas()));
        Outcome {
            violation: held.err(),
            simulated_ms: os::now_ms(),
            operations: self.environment.history.operations(),
            answered: self.environment.history.answered().sum(),
            entries: self.invariants.state_machine_safety.entries() as u64,
            leaders: self.invariants.election_safety.leaders() as u64,
            consequences: self.consequences.clone(),
            trace: self.environment.history.trace.hash(),
            ..Outcome::default()
        }
    }

    fn play_lasting_faults(&mut self) -> Check {
        // The usual programs check safety. But their traffic also shows a leader its bad links, so most runs lack them.
        let has_programs = self.rng.chance(25);
        self.environment.history.with(|records| records.ending = !has_programs);
        self.until("the cluster is set up", |world| world.orders.has_set_up() && leader(&world.nodes).is_some())?;
        let pause_ms = self.rng.between(QUIET_MS / 2, 2 * QUIET_MS);
        self.wait(pause_ms)?;
        let first_leader = leader(&self.nodes).ok_or("liveness: no node leads without a fault")?;
        let first_leader = node::of(&self.nodes, first_leader).host;
        if self.environment.seed.is_multiple_of(5) {
            self.play_harmless(first_leader)
        } else {
            self.play_half_working(first_leader)
        }
    }

    fn hosts(&self) -> Vec<Host> {
        self.nodes.iter().map(|node| node.host).collect()
    }

    fn play_half_working(&mut self, first_leader: Host) -> Check {
        let core = self.pick_core(first_leader);
        let mut writers = Vec::new();
        for host in self.hosts() {
            let is_in_core = core.contains(&host);
            let is_down = !is_in_core && host != first_leader && self.rng.chance(40);
            if is_down {
                self.switch_off(host);
            } else if is_in_core || self.rng.chance(50) {
                writers.push(self.start_writer(host, piece()));
            }
        }
        writers.retain(|writer| core.contains(&writer.host));

        let passing_ms = *self.rng.pick(&[0, 0, 3_000, 15_000]);
        let passing_ms = self.rng.below(passing_ms + 1);
        self.impair_links(&core);
        self.wait(passing_ms)?;
        self.environment.network.repair(PASSING);
        self.demand_progress(&core, &writers)
    }

    fn pick_core(&mut self, first_leader: Host) -> Vec<Host> {
        let mut core = self.hosts();
        let majority = core.len() / 2 + 1;
        if self.rng.chance(80) {
            core.retain(|host| *host != first_leader);
        }
        while core.len() > majority {
            core.remove(self.rng.below(core.len() as u64) as usize);
        }
        self.environment.history.trace.print(|| format!("the core is {core:?}, and host {first_leader} leads"));
        core
    }

    fn switch_off(&mut self, host: Host) {
        let id = self.nodes.iter().find(|node| node.host == host).map_or(host, |node| node.id);
        self.environment.history.trace.print(|| format!("host {host} is down"));
        self.stop(id, Some(keelfs_log::simulated::Survival::Nothing));
        self.forget_dead_clients();
    }

    /// Each run has its own selection of impairments, so that some runs have only one kind.
    fn impair_links(&mut self, core: &[Host]) {
        let all = [
            Impairment::Cut,
            Impairment::SmallPackets,
            Impairment::Rate(self.rng.between(300, 3_000)),
            Impairment::Distance(self.rng.between(450, 3_000)),
        ];
        let mut kinds: Vec<Impairment> = all.into_iter().filter(|_| self.rng.chance(25)).collect();
        kinds.push(*self.rng.pick(&all));
        let percent = *self.rng.pick(&[50, 70, 100]);
        let is_symmetric = self.rng.chance(50);

        let hosts = self.hosts();
        let pairs = hosts.iter().flat_map(|one| hosts.iter().map(move |other| (*one, *other)));
        for (one, other) in pairs.filter(|(one, other)| one < other) {
            if !self.rng.chance(percent) {
                continue;
            }
            let fault = if core.contains(&one) && core.contains(&other) { PASSING } else { LASTING };
            let impairment = *self.rng.pick(&kinds);
            let both = [(one, other), (other, one)];
            let ways = if is_symmetric { &both[..] } else { *self.rng.pick(&[&both[..1], &both[1..], &both[..]]) };
            for (from, to) in ways {
                self.environment.history.trace.print(|| format!("fault {fault}: from {from} to {to}: {impairment:?}"));
                self.environment.network.impair(fault, *from, *to, impairment);
            }
        }
    }

    fn demand_progress(&mut self, core: &[Host], writers: &[Writer]) -> Check {
        let healed_ms = os::now_ms();
        writers.iter().for_each(|writer| writer.successes.lock().clear());
        while let Some(late) = writers.iter().find(|writer| writer.successes.lock().len() < WRITES) {
            if os::now_ms() > healed_ms + BOUND_MS {
                let (host, count, leader) = (late.host, late.successes.lock().len(), leader(&self.nodes));
                return Err(format!(
                    "liveness: {} s after a majority was connected, its mount on host {host} has made {count} writes; \
                     the leader is {leader:?}",
                    BOUND_MS / 1000
                ));
            }
            let must_read = !self.reaches_only_witness(core);
            writers.iter().for_each(|writer| writer.must_read.store(must_read, Relaxed));
            self.tick(false)?;
        }
        let first_ms = writers.iter().map(|writer| writer.successes.lock()[0]).max().unwrap_or(healed_ms);
        let seconds = (first_ms - healed_ms).div_ceil(5_000) * 5;
        self.count(&format!("all mounts wrote within {seconds:02} s:"));
        Ok(())
    }

    /// Whether the leader is outside the core, and has a sound link to the core's witness, but to none of its data nodes.
    /// The leader then has a majority too, and one of the two sides must lack new data: a witness passes none on.
    fn reaches_only_witness(&self, core: &[Host]) -> bool {
        let Some(leader) = leader(&self.nodes).map(|id| node::of(&self.nodes, id).host) else { return false };
        let network = &self.environment.network;
        let reached: Vec<_> = core.iter().filter(|host| network.is_sound(leader, **host)).collect();
        let witnesses = node::witness_hosts(self.environment.seed);
        !core.contains(&leader) && !reached.is_empty() && reached.into_iter().all(|host| witnesses.contains(host))
    }

    fn play_harmless(&mut self, first_leader: Host) -> Check {
        let all = [Harmless::SlowDisks, Harmless::FullFollowers, Harmless::FarLeader, Harmless::LargeWrites];
        let fault = all[(self.environment.seed / 5) as usize % all.len()];
        let followers: Vec<Host> = self.hosts().into_iter().filter(|host| *host != first_leader).collect();
        let leaders_before = self.invariants.election_safety.leaders();
        let writer = self.start_writer(first_leader, piece());
        match fault {
            Harmless::SlowDisks => {
                for node in self.nodes.iter_mut().filter(|_| self.rng.chance(80)) {
                    node.slow_ms = Some((500, 2500));
                }
            }
            Harmless::FullFollowers => {
                for node in self.nodes.iter().filter(|node| node.host != first_leader) {
                    node.disk.set_capacity(Some(used(&node.disk)));
                }
            }
            Harmless::FarLeader => self.impair_both_ways(first_leader, &followers, Impairment::Distance(60)),
            Harmless::LargeWrites => {
                let share = SLOWEST_SUPPORTED_RATE / followers.len() as u64;
                self.impair_both_ways(first_leader, &followers, Impairment::Rate(share));
                // A larger body would not fit into a simulated segment.
                let body = Bytes::from(piece().repeat(3));
                for host in [first_leader, first_leader, first_leader, followers[0]] {
                    self.start_writer(host, body.clone());
                }
            }
        }
        self.wait(HARMLESS_MS)?;
        if self.invariants.election_safety.leaders() > leaders_before {
            return Err(format!("liveness: the harmless fault {fault:?} has caused an election"));
        }
        if writer.successes.lock().is_empty() && !matches!(fault, Harmless::FullFollowers) {
            return Err(format!("liveness: no write has succeeded during the harmless fault {fault:?}"));
        }
        self.count(&format!("no election by {fault:?}:"));
        Ok(())
    }

    fn impair_both_ways(&self, host: Host, others: &[Host], impairment: Impairment) {
        for other in others {
            self.environment.network.impair(LASTING, host, *other, impairment);
            self.environment.network.impair(LASTING, *other, host, impairment);
        }
    }

    /// Like a real mount, it prefers the node of its machine.
    fn start_writer(&mut self, host: Host, body: Bytes) -> Writer {
        let others = self.hosts().into_iter().filter(|other| *other != host);
        let addresses = [host].into_iter().chain(others).map(network::address).collect();
        let client = ClusterClient::new(addresses, node::cluster_id()).unwrap_or_else(|e| panic!("{e}"));
        let writer = Writer { host, successes: Arc::default(), must_read: Arc::new(true.into()) };
        let machine = Machine::new(host, self.environment.seed);
        machine.within(&self.environment.network, 0, || {
            let proxy = client.proxy(&format!("writer on host {host}"));
            proxy.register_mount(Default::default());
            proxy.enable_cache(node::MEMORY_BYTES, Box::new(|_| ()));
            tokio::spawn(keep_writing(proxy, body, writer.clone()));
        });
        self.client_machines.push(machine);
        writer
    }
}

async fn keep_writing(proxy: Proxy, body: Bytes, writer: Writer) {
    let file = format!("writer{}", writer.host);
    loop {
        sleep(WRITE_PAUSE).await;
        let command = put(&file, Expected::Anything, ExpiryChange::Keep, &body);
        let written = proxy.submit(Credentials::default(), command, body.clone(), Instant::now() + WRITE_TIME).await;
        let lookup = Query::Lookup { parent: Ino::ROOT, name: name(&file) };
        let reads = async || proxy.query(lookup, Instant::now() + WRITE_TIME).await.is_ok();
        if written.is_ok() && (!writer.must_read.load(Relaxed) || reads().await) {
            writer.successes.lock().push(os::now_ms());
        }
    }
}
