//! The id of a recovered cluster says which cluster it replaces.
//!
//! Every node and every handshake has the id anyway. So all members of a recovered cluster, also those that join later,
//! recognise the nodes and clients of its predecessors, and a client that reaches both knows which one is current. The
//! id is a UUID of version 8, whose content RFC 9562 leaves open:
//!
//! | bits | content |
//! |---|---|
//! | 40 | the family: a hash of the first cluster's id |
//! | 8 | random |
//! | 4, 12, 2 | the version; a checksum, because users can choose the id of a first cluster; the variant |
//! | 6 | the number of recoveries since the first cluster |
//! | 40 | the last log entry of the predecessor |
//! | 16 | random |

use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

/// Where a part of the id is: its lowest bit, and its width.
type Part = (u32, u32);
const FAMILY: Part = (88, 40);
const VERSION: Part = (76, 4);
const CHECKSUM: Part = (64, 12);
const RECOVERIES: Part = (56, 6);
const ENTRY: Part = (16, 40);

/// The id of a cluster that continues this one after the given log entry.
pub fn successor(cluster: Uuid, entry: u64) -> Uuid {
    let Lineage { family, recoveries, .. } = Lineage::of(cluster);
    let parts = [(FAMILY, family), (VERSION, 8), (RECOVERIES, recoveries + 1), (ENTRY, entry)];
    let id = parts.into_iter().fold(Uuid::new_v4().as_u128(), |id, (part, value)| with(id, part, value));
    Uuid::from_u128(with(id, CHECKSUM, checksum(id)))
}

/// Whether `cluster` was recovered from `other`, directly or not.
pub fn supersedes(cluster: Uuid, other: Uuid) -> bool {
    let (new, old) = (Lineage::of(cluster), Lineage::of(other));
    new.family == old.family && new.recoveries > old.recoveries && new.entry >= old.entry
}

/// The last log entry of the predecessor. `None`: the cluster has none.
pub fn recovered_at(cluster: Uuid) -> Option<u64> {
    Some(Lineage::of(cluster)).filter(|lineage| lineage.recoveries > 0).map(|lineage| lineage.entry)
}

struct Lineage {
    family: u64,
    recoveries: u64,
    entry: u64,
}

impl Lineage {
    fn of(cluster: Uuid) -> Lineage {
        let id = cluster.as_u128();
        if get(id, VERSION) == 8 && get(id, CHECKSUM) == checksum(id) {
            Lineage { family: get(id, FAMILY), recoveries: get(id, RECOVERIES), entry: get(id, ENTRY) }
        } else {
            Lineage { family: xxh3_64(cluster.as_bytes()) & highest(FAMILY), recoveries: 0, entry: 0 }
        }
    }
}

fn checksum(id: u128) -> u64 {
    xxh3_64(&with(id, CHECKSUM, 0).to_be_bytes()) & highest(CHECKSUM)
}

fn highest((_, width): Part) -> u64 {
    (1 << width) - 1
}

fn get(id: u128, part: Part) -> u64 {
    (id >> part.0) as u64 & highest(part)
}

/// A value that does not fit becomes the highest one.
fn with(id: u128, part: Part, value: u64) -> u128 {
    id & !(u128::from(highest(part)) << part.0) | u128::from(value.min(highest(part))) << part.0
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
