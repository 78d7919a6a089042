//! A scripted run: a full data node frees deleted data, and the witness forgets that the deletion is committed.
//!
//! Random faults do not find this, because the next entry of a busy cluster syncs the commit index.

use super::World;
use super::script::{PIECE_BYTES, STEADY_NODE, piece};
use crate::ballast::{SMALL_DISK_BYTES, SMALL_NODE};
use crate::borrowers::{name, soon};
use crate::invariants::Check;
use crate::node;
use bytes::Bytes;
use keelfs_fs::{Command, Credentials, Expected, ExpiryChange, Ino, LogIndex};
use keelfs_log::simulated::Survival;
use keelfs_net::NodeId;
use keelfs_proxy::Freshness;

/// Has two data nodes and a witness, and no ballast.
const SEED: u64 = 20;
const LARGE_NODE: NodeId = STEADY_NODE;
const WITNESS: NodeId = 3;
/// The small disk holds one file of so many pieces, but not two.
const PIECES: u64 = 66;
/// Enough for several attempts to catch up.
const ATTEMPTS_MS: u64 = 6_000;

pub fn play() -> Check {
    let mut world = World::scripted(SEED);
    world.until("the witness joins", |world| world.orders.has_set_up())?;
    node::of(&world.nodes, SMALL_NODE).disk.set_capacity(Some(SMALL_DISK_BYTES));
    let accounts = world.write("accounts", 6)?;
    let old = world.write("old", PIECES)?;
    world.until("the witness frees the old file", |world| world.lacks(WITNESS, old.first_body))?;
    world.stop(SMALL_NODE, None);
    let new = world.write("new", PIECES)?;
    world.start(SMALL_NODE)?;

    world.empty("accounts");
    world.until("the small file is emptied", |world| world.knows_dead(LARGE_NODE, accounts.first_body))?;
    world.wait(ATTEMPTS_MS)?;
    let has_freed_in_vain = world.lacks(SMALL_NODE, accounts.first_body);

    // No later entry may be synced before the power fails.
    node::of_mut(&mut world.nodes, WITNESS).slow_ms = Some((300, 400));
    world.empty("old");
    world.until("the witness applies the deletion", |world| world.knows_dead(WITNESS, old.first_body))?;
    world.stop(WITNESS, Some(Survival::Nothing));
    world.until("the full node frees the old file", |world| world.lacks(SMALL_NODE, old.first_body))?;
    world.stop(LARGE_NODE, Some(Survival::Nothing));
    world.stop(SMALL_NODE, None);
    node::of_mut(&mut world.nodes, WITNESS).slow_ms = None;
    world.start(WITNESS)?;
    if world.knows_dead(WITNESS, old.first_body) {
        return Err("void: the witness has not lost its commit index".into());
    }
    world.start(SMALL_NODE)?;
    world.until("the full node catches up with the witness", |world| world.knows_dead(SMALL_NODE, old.first_body))?;
    let (_, bytes) = world
        .call(|proxy| async move { proxy.read_as(new.ino, 0, PIECE_BYTES, Freshness::Linearizable, soon()).await })?;
    if bytes != piece() {
        return Err("the new file has bytes that were not written".into());
    }
    if has_freed_in_vain {
        return Err("the full node has freed a file, although that could not let it catch up".into());
    }
    Ok(())
}

impl World {
    /// Delete all data of a file with one entry, without waiting.
    fn empty(&self, file: &str) {
        let (expected, expiry) = (Expected::Anything, ExpiryChange::Keep);
        let command =
            Command::Put { parent: Ino::ROOT, name: name(file.into()), expected, expiry, mode: 0o644, length: 0 };
        let proxy = self.proxies[0].clone();
        let submit = async move { proxy.submit(Credentials::default(), command, Bytes::new(), soon()).await };
        self.client_machines[0].within(&self.environment.network, 0, || drop(tokio::spawn(submit)));
    }

    fn lacks(&self, id: NodeId, body: LogIndex) -> bool {
        node::of(&self.nodes, id).process().is_some_and(|process| !process.log.has_body(body.0))
    }

    fn knows_dead(&self, id: NodeId, body: LogIndex) -> bool {
        let state = node::of(&self.nodes, id).replica().map(|replica| replica.state());
        state.is_some_and(|state| state.applied() >= body && !state.refers_to(body))
    }
}
