//! The id of a recovered cluster says which cluster it replaces.
//!
//! After the loss of a majority, `keelfs recover` makes a new cluster from a remaining node. Nodes and clients of the
//! old cluster may come back later, and must learn that their cluster was replaced. From the two ids alone, anybody can
//! tell that one cluster [supersedes] the other.
//!
//! These facts are in the id because every node stores the id anyway, and every handshake sends it. So members that
//! join later recognise the predecessors too, and a client that reaches both clusters knows which one is current.
//!
//! The id is a UUID of version 8, whose content RFC 9562 leaves open. A *first cluster*, which no recovery has made,
//! may have any id, because users can choose it. These are the bits of a recovered cluster's id, from the highest:
//!
//! | bits | content |
//! |---|---|
//! | 40 | the family: a hash of the first cluster's id |
//! | 8 | random |
//! | 4 | the version of the UUID |
//! | 12 | a checksum, which tells this id from the id of a first cluster that happens to have version 8 |
//! | 2 | the variant of the UUID |
//! | 6 | the number of recoveries since the first cluster |
//! | 40 | the last log entry of the predecessor |
//! | 16 | random |

use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

#[derive(Clone, Copy)]
struct BitField {
    lowest_bit: u32,
    width: u32,
}

const FAMILY: BitField = BitField { lowest_bit: 88, width: 40 };
const VERSION: BitField = BitField { lowest_bit: 76, width: 4 };
const CHECKSUM: BitField = BitField { lowest_bit: 64, width: 12 };
const RECOVERIES: BitField = BitField { lowest_bit: 56, width: 6 };
const ENTRY: BitField = BitField { lowest_bit: 16, width: 40 };

const CUSTOM_VERSION: u64 = 8;

/// A new id for the cluster that continues `cluster` after the given log entry.
pub fn successor(cluster: Uuid, entry: u64) -> Uuid {
    let predecessor = Lineage::of(cluster);
    // A random UUID supplies the random bits and the variant.
    let mut id = Uuid::new_v4().as_u128();
    id = FAMILY.set(id, predecessor.family);
    id = VERSION.set(id, CUSTOM_VERSION);
    id = RECOVERIES.set(id, predecessor.recoveries + 1);
    id = ENTRY.set(id, entry);
    id = CHECKSUM.set(id, checksum(id));
    Uuid::from_u128(id)
}

/// Whether `cluster` was recovered from `other`, directly or not, as far as the two ids can tell.
///
/// The ids cannot always tell. For example, A is recovered twice: at entry 70, which gives B, and at entry 80, which
/// gives C. Then C is recovered at entry 90, which gives D. The id of D does not say whether D comes from B or from C,
/// so D supersedes both.
pub fn supersedes(cluster: Uuid, other: Uuid) -> bool {
    let new = Lineage::of(cluster);
    let old = Lineage::of(other);
    let has_more_recoveries = new.recoveries > old.recoveries;
    // A recovered cluster continues the log of its predecessor, so a descendant of `other` was recovered at the same
    // entry as `other`, or at a later one.
    let may_continue_log = new.entry >= old.entry;
    new.family == old.family && has_more_recoveries && may_continue_log
}

/// The last log entry of the predecessor, if there is one.
pub fn recovered_at(cluster: Uuid) -> Option<u64> {
    let lineage = Lineage::of(cluster);
    (lineage.recoveries > 0).then_some(lineage.entry)
}

struct Lineage {
    family: u64,
    recoveries: u64,
    entry: u64,
}

impl Lineage {
    fn of(cluster: Uuid) -> Lineage {
        let id = cluster.as_u128();
        let is_recovered = VERSION.get(id) == CUSTOM_VERSION && CHECKSUM.get(id) == checksum(id);
        if is_recovered {
            Lineage { family: FAMILY.get(id), recoveries: RECOVERIES.get(id), entry: ENTRY.get(id) }
        } else {
            Lineage { family: xxh3_64(cluster.as_bytes()) & FAMILY.value_max(), recoveries: 0, entry: 0 }
        }
    }
}

fn checksum(id: u128) -> u64 {
    let without_checksum = CHECKSUM.set(id, 0);
    xxh3_64(&without_checksum.to_be_bytes()) & CHECKSUM.value_max()
}

impl BitField {
    fn value_max(self) -> u64 {
        (1 << self.width) - 1
    }

    fn get(self, id: u128) -> u64 {
        (id >> self.lowest_bit) as u64 & self.value_max()
    }

    /// A value that does not fit becomes the highest value that does.
    fn set(self, id: u128, value: u64) -> u128 {
        let mask = u128::from(self.value_max()) << self.lowest_bit;
        let bits = u128::from(value.min(self.value_max())) << self.lowest_bit;
        (id & !mask) | bits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_supersedes_its_ancestors_and_no_others() {
        let [first, other] = [1, 0x8888_8888_8888_8888_8888_8888_8888_8888].map(Uuid::from_u128);
        let (second, sibling) = (successor(first, 90), successor(first, 70));
        let third = successor(second, 91);
        assert!(supersedes(second, first) && supersedes(third, second) && supersedes(third, first));
        for (new, old) in [(first, second), (second, second), (second, sibling), (third, other), (other, Uuid::nil())] {
            assert!(!supersedes(new, old), "{new} {old}");
        }
        assert_eq!([first, other, second, third].map(recovered_at), [None, None, Some(90), Some(91)]);
    }

    /// The form of ids is a stored format.
    #[test]
    fn an_id_of_this_release_keeps_its_meaning() {
        let id: Uuid = "8f75dd93-bb15-8d42-8100-0000005aa692".parse().unwrap();
        assert!(supersedes(id, Uuid::from_u128(1)) && recovered_at(id) == Some(90));
    }
}
