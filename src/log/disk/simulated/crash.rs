//! What survives on a simulated disk when the power fails.
//!
//! Everything that was synced survives. The unsynced changes consist of *pieces*, which survive or vanish
//! independently: each sector of a write is a piece, and so is each other change.

use std::collections::{BTreeMap, BTreeSet};

use super::state::{BLOCK_BYTES, Change, DiskState, Inode, apply_name, sectors};

/// The changes that survive a power failure, among those that were not synced.
#[derive(Clone, Copy, Debug)]
pub enum Survival {
    Nothing,
    Everything,
    /// The changes survive in the order of the calls, until this many written bytes have survived. Changes of names and
    /// lengths count as no bytes.
    Prefix(u64),
    /// A random subset of the pieces, drawn with this seed.
    Random(u64),
    /// A bit mask: the pieces are numbered in the order of the calls, and piece `n` survives if bit `n % 64` is set.
    Subset(u64),
}

impl DiskState {
    /// The disk that the next process finds.
    pub(crate) fn after_crash(&self, survival: Survival) -> DiskState {
        // `inodes` joins `next` only at the end, when it is known which files have a name.
        let names = self.durable_names.clone();
        let mut next = DiskState { names, capacity: self.capacity, fired: self.fired, ..DiskState::default() };
        let mut inodes = self.inodes.clone();
        match survival {
            Survival::Nothing => {}
            Survival::Everything => next.keep_prefix(&mut inodes, &self.unsynced, u64::MAX),
            Survival::Prefix(bytes) => next.keep_prefix(&mut inodes, &self.unsynced, bytes),
            Survival::Random(seed) => {
                let mut random = Random::new(seed);
                // The probability that a piece survives, in sixteenths. It is drawn once per crash: with one fixed
                // probability, crashes in which all or nothing survives would be rare.
                let sixteenths = [0, 2, 8, 14, 16][random.below(5) as usize];
                next.keep_pieces(&mut inodes, &self.unsynced, |_piece| random.below(16) < sixteenths);
            }
            Survival::Subset(bits) => {
                next.keep_pieces(&mut inodes, &self.unsynced, |piece| (bits >> (piece % 64)) & 1 == 1);
            }
        }
        next.add_surviving_files(inodes);
        next
    }

    fn keep_prefix(&mut self, inodes: &mut BTreeMap<u64, Inode>, changes: &[Change], mut bytes_left: u64) {
        for change in changes {
            if bytes_left == 0 && change.written_bytes() > 0 {
                break;
            }
            self.keep(inodes, &prefix(change, bytes_left));
            bytes_left = bytes_left.saturating_sub(change.written_bytes());
        }
    }

    /// `survives` is called with the number of each piece, in order.
    fn keep_pieces(
        &mut self,
        inodes: &mut BTreeMap<u64, Inode>,
        changes: &[Change],
        mut survives: impl FnMut(usize) -> bool,
    ) {
        for (number, piece) in changes.iter().flat_map(pieces).enumerate() {
            let is_kept = survives(number);
            if is_kept {
                self.keep(inodes, &piece);
            }
        }
    }

    fn keep(&mut self, inodes: &mut BTreeMap<u64, Inode>, change: &Change) {
        match change.inode() {
            Some(inode) => inodes.entry(inode).or_default().apply_durable(change),
            None => apply_name(&mut self.names, change),
        }
    }

    fn add_surviving_files(&mut self, inodes: BTreeMap<u64, Inode>) {
        self.durable_names = self.names.clone();
        let named: BTreeSet<u64> = self.names.values().copied().collect();
        for (number, mut inode) in inodes.into_iter().filter(|(number, _)| named.contains(number)) {
            inode.now = inode.durable.clone();
            // `inode.blocks` still has the blocks that were allocated just before the crash, and they stay allocated.
            // But it lacks the blocks of an unsynced hole. If the crash has undone that hole, they have data again.
            let mut allocated = BTreeSet::new();
            for (block, bytes) in (0..).zip(inode.now.chunks(BLOCK_BYTES as usize)) {
                let was_allocated = inode.blocks.contains(&block);
                if was_allocated || bytes.iter().any(|byte| *byte != 0) {
                    allocated.insert(block);
                }
            }
            inode.blocks = allocated;
            self.inodes.insert(number, inode);
        }

        // The name of a file may survive although none of its bytes was durable.
        for number in named {
            self.inodes.entry(number).or_default();
        }
    }
}

fn pieces(change: &Change) -> Vec<Change> {
    match change {
        Change::Write { inode, offset, bytes } => sectors(*offset, bytes)
            .into_iter()
            .map(|(at, sector)| Change::Write { inode: *inode, offset: at, bytes: sector.to_vec() })
            .collect(),
        other => vec![other.clone()],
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

/// The generator xorshift64*, from Vigna, "An experimental exploration of Marsaglia's xorshift generators, scrambled".
struct Random {
    state: u64,
}

impl Random {
    fn new(seed: u64) -> Random {
        // The product spreads small seeds over all bits. `| 1` avoids the state 0, which xorshift never leaves.
        Random { state: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1 }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.state ^= self.state >> 12;
        self.state ^= self.state << 25;
        self.state ^= self.state >> 27;
        (self.state.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 32) % bound
    }
}
