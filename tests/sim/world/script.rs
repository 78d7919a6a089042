//! The steps of scripted runs, for sequences that random faults miss.

use super::World;
use crate::borrowers::{ensure, soon};
use crate::invariants::Check;
use crate::{node, os};
use bytes::Bytes;
use futures_util::FutureExt;
use keelfs_fs::{Command, Credentials, Ino, LogIndex, NewNode};
use keelfs_log::simulated::Survival;
use keelfs_net::NodeId;
use keelfs_proxy::{Failure, Proxy};
use keelfs_raft::Rewriting;

/// This node must work while a script writes a file.
pub const STEADY_NODE: NodeId = 2;
pub const PIECE_BYTES: u32 = 80 << 10;
const PATIENCE_MS: u64 = 30_000;

pub struct File {
    pub ino: Ino,
    pub first_body: LogIndex,
}

pub fn piece() -> Bytes {
    vec![7; PIECE_BYTES as usize].into()
}

impl World {
    /// A world in which only the script changes files.
    pub(super) fn scripted(seed: u64) -> World {
        let mut world = World::new(seed);
        world.environment.rewriting = Rewriting::Off;
        world.environment.history.with(|records| records.ending = true);
        world
    }

    pub(super) fn wait(&mut self, ms: u64) -> Check {
        let end_ms = os::now_ms() + ms;
        while os::now_ms() < end_ms {
            self.tick(false)?;
        }
        Ok(())
    }

    pub(super) fn until(&mut self, what: &str, holds: impl Fn(&World) -> bool) -> Check {
        let end_ms = os::now_ms() + PATIENCE_MS;
        while !holds(self) {
            if os::now_ms() > end_ms {
                return Err(format!("liveness: timeout before {what}"));
            }
            self.tick(false)?;
        }
        Ok(())
    }

    pub(super) fn call<T, F>(&mut self, call: impl FnOnce(Proxy) -> F) -> Result<T, String>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        let call = call(self.proxies[0].clone());
        let task = self.client_machines[0].within(&self.environment.network, 0, || tokio::spawn(call));
        self.until("a call returns", |_| task.is_finished())?;
        let result = task.now_or_never().and_then(Result::ok).ok_or("a call has panicked")?;
        result.map_err(|failure| format!("a call has failed: {failure:?}"))
    }

    pub(super) fn write(&mut self, file: &'static str, pieces: u64) -> Result<File, String> {
        self.until("a node leads", |world| crate::nemesis::leader(&world.nodes).is_some())?;
        let replica = node::of(&self.nodes, STEADY_NODE).replica().ok_or("the steady node is down")?;
        let ino = self.call(|proxy| async move { ensure(&proxy, Ino::ROOT, file.into(), NewNode::File).await })?;
        let next = LogIndex(replica.holds().0 + 1);
        for number in 0..pieces {
            let command = Command::Write { ino, offset: number * u64::from(PIECE_BYTES), length: PIECE_BYTES };
            self.call(|proxy| async move { proxy.submit(Credentials::default(), command, piece(), soon()).await })?;
        }
        let first_body = replica.state().live_bodies(next).next().ok_or("the file has no body")?;
        Ok(File { ino, first_body })
    }

    pub(super) fn stop(&mut self, id: NodeId, power: Option<Survival>) {
        node::of_mut(&mut self.nodes, id).crash(&self.environment.network, power, u64::MAX);
    }

    pub(super) fn start(&mut self, id: NodeId) -> Check {
        node::of_mut(&mut self.nodes, id).state = node::NodeState::Down { until_ms: 0 };
        self.until("a node starts", |world| node::of(&world.nodes, id).replica().is_some())
    }
}
