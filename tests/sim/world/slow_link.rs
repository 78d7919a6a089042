//! A scripted run: a leader gives way while entries wait for a slow link. They must not prevent an election. But if no
//! election is possible, they must arrive.
//!
//! Random faults rarely cause a prevented election. And they miss entries that never arrive, because that only delays
//! the writes after an outage.

use super::World;
use crate::borrowers::soon;
use crate::invariants::Check;
use crate::nemesis::leader;
use crate::network::Impairment;
use crate::node;
use keelfs_fs::{Command, Credentials, Ino};
use keelfs_net::NodeId;
use keelfs_raft::Timing;

/// Has five data nodes, and no ballast.
const SEED: u64 = 4;
const FAULT: u64 = 1;

pub fn play() -> Check {
    let mut world = World::scripted(SEED);
    world.environment.timing = Timing::default();
    let file = world.write("file", 1)?;
    world.elect_beside_trickling_entries(file.ino)?;
    world.catch_up_without_majority(file.ino)
}

impl World {
    /// The small entries need a minute, and each renews the voter lease of a follower whose vote is needed.
    fn elect_beside_trickling_entries(&mut self, ino: Ino) -> Check {
        let (old, [slow, down, cut @ ..]) = self.roles()?;
        let network = self.environment.network.clone();
        network.impair(FAULT, old, slow, Impairment::Rate(5_000));
        for _ in 0..800 {
            self.begin_write(ino, 300);
            self.wait(6)?;
        }
        self.stop(down, None);
        for follower in cut {
            network.impair(FAULT, old, follower, Impairment::Cut);
            network.impair(FAULT, follower, old, Impairment::Cut);
        }
        self.until("another node leads", |world| leader(&world.nodes).is_some_and(|id| id != old))?;

        network.repair(FAULT);
        self.start(down)?;
        self.wait(10_000)
    }

    /// The entry needs 12 s, which is longer than the leader sends between two quiet times.
    fn catch_up_without_majority(&mut self, ino: Ino) -> Check {
        const BYTES: u32 = 240_000;
        let (leader, followers @ [last, down @ ..]) = self.roles()?;
        for follower in followers {
            self.environment.network.impair(FAULT, leader, follower, Impairment::Rate(20_000));
        }
        let before = node::of(&self.nodes, leader).replica().ok_or("the leader is down")?.holds().0;
        let has_entry = |world: &World, id| {
            let process = node::of(&world.nodes, id).process();
            process.is_some_and(|process| process.log.bytes_since(before) >= BYTES.into())
        };
        self.begin_write(ino, BYTES);
        self.until("the leader has the entry", |world| has_entry(world, leader))?;

        down.into_iter().for_each(|id| self.stop(id, None));
        // The leader drops the entry when it first gives way, and must send it again.
        self.wait(20_000)?;
        self.until("the last follower has the entry", |world| has_entry(world, last))
    }

    /// The leader, and its followers.
    fn roles(&self) -> Result<(NodeId, [NodeId; 4]), String> {
        let leader = leader(&self.nodes).ok_or("void: no node leads")?;
        Ok((leader, [0, 1, 2, 3].map(|step| (leader + step) % 5 + 1)))
    }

    fn begin_write(&self, ino: Ino, length: u32) {
        let command = Command::Write { ino, offset: 0, length };
        let body = vec![7; length as usize].into();
        let proxy = self.proxies[0].clone();
        let submit = async move { proxy.submit(Credentials::default(), command, body, soon()).await };
        self.client_machines[0].within(&self.environment.network, 0, || drop(tokio::spawn(submit)));
    }
}
