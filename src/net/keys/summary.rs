//! What monitoring learns about the CAs and the revocations of a process.
//!
//! Each process decides alone which certificates it accepts, so processes can disagree. For example, a node that has
//! missed a revocation still accepts the revoked certificate.

use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_64;

use super::Keys;

/// The hashes have 48 bits, so that the floating-point value of a metric holds them exactly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Summary {
    pub authorities: u64,
    pub authorities_hash: u64,
    pub revoked: u64,
    pub revoked_hash: u64,
    /// The last reload found unusable files. The previous files stay in use.
    pub reload_failed: bool,
}

impl Keys {
    pub fn summary(&self) -> Summary {
        let ledger = self.ledger();
        let certificates = ledger.trust.authorities.iter().map(|authority| &authority[..]);
        let (authorities, authorities_hash) = count_and_hash(certificates);
        // Lists may overlap.
        let serials = ledger.lists.iter().flat_map(|list| list.revoked.keys());
        let (revoked, revoked_hash) = count_and_hash(serials.map(Vec::as_slice));
        let reload_failed = self.loaded.borrow().reload_failed;
        Summary { authorities, authorities_hash, revoked, revoked_hash, reload_failed }
    }
}

/// The number of different items, and a hash of 48 bits that does not depend on their order.
fn count_and_hash<'a>(items: impl Iterator<Item = &'a [u8]>) -> (u64, u64) {
    let hashes: BTreeSet<u64> = items.map(xxh3_64).collect();
    let combined = hashes.iter().fold(0, |all, hash| all ^ hash);
    (hashes.len() as u64, combined >> 16)
}
