//! What survives on a simulated disk when the power fails.

use std::collections::{BTreeMap, BTreeSet};

use super::state::{BLOCK_BYTES, Change, DiskState, Inode, apply_name, sectors};

/// The changes that survive a power failure, among those that were not synced.
#[derive(Clone, Copy, Debug)]
pub enum Survival {
    Nothing,
    Everything,
    /// This many written bytes in the order of the calls, and all changes of names and lengths before them.
    Prefix(u64),
    /// A random subset of the changes and of the sectors of writes, drawn with this seed.
    Random(u64),
    /// Those pieces whose bit is set, in the order of the calls.
    /// [`unsynced_pieces`](super::SimulatedDisk::unsynced_pieces) counts the pieces; the 65th has the same bit as the
    /// first, and so on.
    Subset(u64),
}

impl DiskState {
    pub fn after_crash(&self, survival: Survival) -> DiskState {
        let (names, capacity, fired) = (self.durable_names.clone(), self.capacity, self.fired);
        let mut next = DiskState { names, capacity, fired, ..DiskState::default() };
        let mut inodes = self.inodes.clone();
        let mut random = Random::new(match survival {
            Survival::Random(seed) => seed,
            _ => 0,
        });
        let mut left = match survival {
            Survival::Nothing => 0,
            Survival::Prefix(bytes) => bytes,
            _ => u64::MAX,
        };
        // The probability that a piece survives, in sixteenths. Drawn once per crash, so that all or nothing is common.
        let odds = [0, 2, 8, 14, 16][random.below(5) as usize];
        let mut piece = 0;
        let mut survives = || {
            piece += 1;
            match survival {
                Survival::Subset(bits) => bits >> ((piece - 1) % 64) & 1 == 1,
                _ => random.below(16) < odds,
            }
        };
        for change in &self.unsynced {
            match survival {
                Survival::Nothing => break,
                Survival::Prefix(_) if left == 0 && change.written_bytes() > 0 => break,
                Survival::Random(_) | Survival::Subset(_) => next.keep_pieces(&mut inodes, change, &mut survives),
                _ => next.keep(&mut inodes, &prefix(change, left)),
            }
            left = left.saturating_sub(change.written_bytes());
        }
        next.show_durable(inodes);
        next
    }

    fn keep(&mut self, inodes: &mut BTreeMap<u64, Inode>, change: &Change) {
        match change.inode() {
            Some(inode) => inodes.entry(inode).or_default().apply_durable(change),
            None => apply_name(&mut self.names, change),
        }
    }

    fn keep_pieces(&mut self, inodes: &mut BTreeMap<u64, Inode>, change: &Change, survives: &mut impl FnMut() -> bool) {
        match change {
            Change::Write { inode, offset, bytes } => {
                for (at, piece) in sectors(*offset, bytes) {
                    if survives() {
                        let piece = Change::Write { inode: *inode, offset: at, bytes: piece.to_vec() };
                        self.keep(inodes, &piece);
                    }
                }
            }
            other if survives() => self.keep(inodes, other),
            _ => {}
        }
    }

    /// The next process sees what is durable.
    fn show_durable(&mut self, inodes: BTreeMap<u64, Inode>) {
        self.durable_names = self.names.clone();
        let named: BTreeSet<u64> = self.names.values().copied().collect();
        for (number, mut inode) in inodes.into_iter().filter(|(number, _)| named.contains(number)) {
            inode.now = inode.durable.clone();
            // A hole stays a hole, unless the crash has brought its data back.
            let blocks = (0..).zip(inode.now.chunks(BLOCK_BYTES as usize));
            let used =
                blocks.filter(|(block, bytes)| inode.blocks.contains(block) || bytes.iter().any(|byte| *byte != 0));
            inode.blocks = used.map(|(block, _)| block).collect();
            self.inodes.insert(number, inode);
        }
        // The name of a file may survive although none of its bytes was durable.
        for number in named {
            self.inodes.entry(number).or_default();
        }
    }
}

fn prefix(change: &Change, bytes_max: u64) -> Change {
    match change {
        Change::Write { inode, offset, bytes } => {
            let keep = (bytes.len() as u64).min(bytes_max) as usize;
            Change::Write { inode: *inode, offset: *offset, bytes: bytes[..keep].to_vec() }
        }
        other => other.clone(),
    }
}

/// xorshift64*: Vigna, "An experimental exploration of Marsaglia's xorshift generators, scrambled".
struct Random(u64);

impl Random {
    fn new(seed: u64) -> Random {
        Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 32) % bound
    }
}
