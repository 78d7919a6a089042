//! A breadth-first search through the worlds of one setting.

use super::kernel::Kernel;
use super::rules::{Rule, Setting};
use super::world::{Step, WRITER_TID, World};
use crate::kernel_cache::inode::KernelInode;
use crate::kernel_cache::times::{PROCESS_TIME, SETTLE_TIME};
use std::collections::{HashSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

/// How a world was first reached.
struct Origin {
    /// The position of the origin of the previous world. `None`: that is the first world.
    previous: Option<usize>,
    step: Step,
}

/// Returns the number of worlds, or else the fewest steps to a wrong result, one on a line.
pub fn search(setting: Setting, without: Option<Rule>) -> Result<usize, String> {
    let first = World::new(setting, without);
    let mut known = HashSet::from([fingerprint(&first)]);
    let mut origins = Vec::new();
    let mut queue = VecDeque::from([(first, None)]);
    while let Some((world, previous)) = queue.pop_front() {
        for step in world.possible_steps() {
            let Ok(next) = world.clone().after(step) else { continue };
            let origin = Origin { previous, step };
            if next.is_wrong() {
                return Err(steps_to(&origin, &origins));
            }
            let is_new = known.insert(fingerprint(&next));
            if is_new {
                queue.push_back((next, Some(origins.len())));
                origins.push(origin);
            }
        }
    }
    Ok(known.len())
}

fn steps_to(last: &Origin, origins: &[Origin]) -> String {
    let earlier = last.previous.map(|position| steps_to(&origins[position], origins)).unwrap_or_default();
    format!("{earlier}  {:?}\n", last.step)
}

/// Worlds with the same fingerprint count as one. A time counts only by how it compares with the present and with the
/// waiting requests. So the search ends, but it does not try many moments that add up to a longer time.
fn fingerprint(world: &World) -> u64 {
    let KernelInode { newest, accepted, has_new_permissions, size, pages, caching, replies, now, name: _, lock: _ } =
        &world.inode;
    let mut hasher = DefaultHasher::new();
    let Kernel { copy, is_cached, page, held_page, acl, write_reply, unconditional_reply, resize, threads, refresh } =
        world.kernel;
    (world.cluster, copy, is_cached, page, held_page, acl, write_reply, unconditional_reply).hash(&mut hasher);
    (resize, replies.resizing.until > Some(*now), replies.unconditional.until > Some(*now)).hash(&mut hasher);
    (newest.change, accepted.permissions, accepted.size, has_new_permissions).hash(&mut hasher);
    (size.lower_bound, size.upper_bound, pages.oldest_version, caching.is_settled, caching.granted_until.is_some())
        .hash(&mut hasher);
    (caching.steadiness, caching.kernel_has_inode, world.inode.may_have_acl(), world.inode.uses_pages())
        .hash(&mut hasher);
    for sent in [caching.settle_wait_began, caching.steady_wait_began] {
        sent.map(|sent| *now >= sent + SETTLE_TIME).hash(&mut hasher);
    }
    (replies.protected.until > Some(*now + PROCESS_TIME)).hash(&mut hasher);
    let records = [replies.all, replies.outdated, replies.invalidating, replies.revoking, replies.protected];
    for record in records {
        (record.until > Some(*now), record.until(world.new_caller(WRITER_TID)).is_some()).hash(&mut hasher);
    }
    let mut of_threads = [0, 1].map(|thread| {
        let caller = world.caller(thread);
        let mut hasher = DefaultHasher::new();
        threads[thread].hash(&mut hasher);
        refresh.map(|refresh| (refresh.thread == thread, refresh.value, refresh.is_overtaken)).hash(&mut hasher);
        records.map(|record| record.until(caller).is_some()).hash(&mut hasher);
        hasher.finish()
    });
    // The two threads are interchangeable.
    of_threads.sort_unstable();
    of_threads.hash(&mut hasher);
    hasher.finish()
}
