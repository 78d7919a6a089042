//! The *ledger*: what a cluster knows about its certificates. It says which were invited, used and revoked.
//!
//! Each machine has a copy of the ledger. The ledger is a set that only grows, so the copies merge in any order. The
//! one exception: when a machine no longer trusts a CA, it drops the revocations and the invitations of that CA.
//!
//! Decision: the ledger is not in the Raft log. A node needs it before its first connection, and a stolen certificate
//! must be refused also while there is no majority.
//!
//! A revocation counts only with the signature of a trusted CA. So the thief of a node, who lacks the CA's key, cannot
//! lock the other machines out. In an invitation, the CA has signed the certificate, but not the name. The record of a
//! use has no signature.

use super::certificate::{Serial, Subject};
use super::revoked::SignedList;
use super::trust::Trust;
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;
use xxhash_rust::xxh3::xxh3_64;

/// The most bytes of all invitations together, which is enough for about 4,000. The records of uses have a separate
/// limit of the same size.
const INVITED_OR_USES_BYTES_MAX: usize = 2 << 20;
/// The longest name of an invitation, and the longest address of a node.
const NAME_BYTES_MAX: usize = 300;

/// One fact in the ledger. Entries are stored and sent, so the order of the variants and their fields is fixed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Entry {
    /// A certificate revocation list, in DER.
    Revocations(Vec<u8>),
    Invitation(Invitation),
    /// The certificate was used. Nodes record that, so that the operator can revoke the unused certificates. There are
    /// two kinds of uses:
    ///
    /// * A caller has sent a request with the certificate. Then `node` is empty.
    /// * A node runs with the certificate. Then `node` is its address, by which the operator can name the certificate
    ///   in a revocation.
    Use {
        serial: Serial,
        node: String,
    },
}

/// A certificate that was created for a machine, with the name that the operator gave it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    pub name: String,
    /// In DER.
    pub certificate: Vec<u8>,
    /// Whether the nodes have recorded uses ever since the certificate was created. Only then does a missing use prove
    /// that the certificate is unused.
    pub is_tracked: bool,
}

#[derive(Clone, Debug)]
pub struct Invited {
    pub invitation: Invitation,
    pub subject: Subject,
    pub expires: SystemTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Scope")]
pub enum LedgerPart {
    /// The revocations are all that a client needs. They tell nothing about other clients.
    Revocations,
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadEntry {
    #[error("no CA in ca.pem has signed it")]
    Untrusted,
    #[error("a name has at most {NAME_BYTES_MAX} bytes")]
    LongName,
    #[error("the cluster keeps about 4,000 invitations, and has no room for more: replace the CA")]
    Full,
}

#[derive(Clone)]
pub struct Ledger {
    /// The CAs whose signatures count.
    pub(super) trust: Arc<Trust>,
    /// A list is left out if another list of the same CA has all its revocations.
    pub(super) lists: Vec<SignedList>,
    invited: BTreeMap<Serial, Invited>,
    invited_bytes: usize,
    /// The fields of each [`Entry::Use`].
    uses: BTreeSet<(Serial, String)>,
    uses_bytes: usize,
}

impl Ledger {
    pub(super) fn new(trust: Arc<Trust>, lists: Vec<SignedList>) -> Ledger {
        let mut ledger = Ledger {
            trust,
            lists: Vec::new(),
            invited: BTreeMap::new(),
            invited_bytes: 0,
            uses: BTreeSet::new(),
            uses_bytes: 0,
        };
        for list in lists {
            ledger.add_list(list);
        }
        ledger
    }

    /// Returns whether the entry is new.
    pub fn add(&mut self, entry: Entry) -> Result<bool, BadEntry> {
        match entry {
            // A known list needs no second check of its signature.
            Entry::Revocations(der) if self.lists.iter().any(|list| list.der == der) => Ok(false),
            Entry::Revocations(der) => {
                let list = SignedList::verify(der, &self.trust.authorities).map_err(|_| BadEntry::Untrusted)?;
                Ok(self.add_list(list))
            }
            Entry::Invitation(invitation) => self.add_invitation(invitation),
            Entry::Use { serial, node } => self.add_use(serial, node),
        }
    }

    fn add_list(&mut self, new: SignedList) -> bool {
        if self.lists.iter().any(|list| list.contains(&new)) {
            return false;
        }
        self.lists.retain(|list| !new.contains(list));
        self.lists.push(new);
        true
    }

    /// The name is not signed, so a thief could send a second invitation for the stolen certificate, with another name.
    /// If that replaced the first invitation, a revocation by the original name would miss the certificate. So a
    /// certificate keeps the name of its first invitation.
    fn add_invitation(&mut self, invitation: Invitation) -> Result<bool, BadEntry> {
        let certificate = CertificateDer::from(&invitation.certificate[..]);
        let subject = Subject::of(&certificate).ok_or(BadEntry::Untrusted)?;
        // A known serial number changes nothing in the ledger, so the signature need not be checked.
        if self.invited.contains_key(&subject.serial) {
            return Ok(false);
        }
        if !self.trust.has_signed(&certificate) {
            return Err(BadEntry::Untrusted);
        }
        let expires = self.trust.expiry(&certificate).or(Err(BadEntry::Untrusted))?;

        self.invited_bytes = size_with_entry(self.invited_bytes, &invitation.name, &certificate)?;
        self.invited.insert(subject.serial.clone(), Invited { invitation, subject, expires });
        Ok(true)
    }

    fn add_use(&mut self, serial: Serial, node: String) -> Result<bool, BadEntry> {
        if self.uses_of(&serial).any(|known| known == node) {
            return Ok(false);
        }
        self.uses_bytes = size_with_entry(self.uses_bytes, &node, &serial)?;
        Ok(self.uses.insert((serial, node)))
    }

    pub fn entries(&self, part: LedgerPart) -> Vec<Entry> {
        let mut entries: Vec<_> = self.lists.iter().map(|list| Entry::Revocations(list.der.clone())).collect();
        if part == LedgerPart::All {
            entries.extend(self.invited().map(|invited| Entry::Invitation(invited.invitation.clone())));
            entries.extend(self.uses.iter().cloned().map(|(serial, node)| Entry::Use { serial, node }));
        }
        entries
    }

    /// The approximate size of all entries.
    pub(crate) fn bytes(&self) -> usize {
        self.lists.iter().map(|list| list.der.len()).sum::<usize>() + self.invited_bytes + self.uses_bytes
    }

    /// The *digest*: a hash of this part of the ledger. Ledgers that know the same facts must have the same digest. The
    /// same revocations may have arrived in different lists, so the digest covers each revocation, and not the lists.
    pub(crate) fn digest(&self, part: LedgerPart) -> u64 {
        // XOR ignores the order of the facts. The set removes duplicates, which would cancel out.
        let hash = |kind: &[u8], serial: &[u8], detail: &[u8]| xxh3_64(&[kind, serial, detail].concat());
        let mut facts = BTreeSet::new();
        for list in &self.lists {
            // A revocation counts only while its CA is trusted, so the CA is part of the fact.
            facts.extend(list.revoked.keys().map(|serial| hash(b"revoked", serial, &list.signer)));
        }
        if part == LedgerPart::All {
            facts.extend(self.invited.keys().map(|serial| hash(b"invited", serial, b"")));
            facts.extend(self.uses.iter().map(|(serial, node)| hash(b"used", serial, node.as_bytes())));
        }
        facts.into_iter().fold(0, |digest, fact| digest ^ fact)
    }

    pub fn is_revoked(&self, serial: &Serial) -> bool {
        self.lists.iter().any(|list| list.revoked.contains_key(serial))
    }

    pub fn invited(&self) -> impl Iterator<Item = &Invited> {
        self.invited.values()
    }

    pub fn is_used(&self, serial: &Serial) -> bool {
        self.uses_of(serial).next().is_some()
    }

    /// The `node` of each recorded use of this certificate.
    fn uses_of(&self, serial: &Serial) -> impl Iterator<Item = &str> {
        // The uses are sorted by certificate, and the empty text sorts first.
        let uses = self.uses.range((serial.clone(), String::new())..);
        uses.take_while(move |(used, _)| used == serial).map(|(_, node)| node.as_str())
    }

    /// The serial numbers of the certificates with which nodes have run, each with the address of the node.
    pub fn keys_of_nodes(&self) -> impl Iterator<Item = &(Serial, String)> {
        self.uses.iter().filter(|(_, node)| !node.is_empty())
    }

    /// The earliest expiry after `now` among the invited certificates that were used and are not revoked.
    pub fn next_expiry(&self, now: SystemTime) -> Option<SystemTime> {
        let in_use = self.invited.iter().filter(|(serial, _)| self.is_used(serial) && !self.is_revoked(serial));
        in_use.map(|(_, invited)| invited.expires).filter(|expires| *expires > now).min()
    }

    /// Whether the two ledgers have a CA in common, and so belong to one cluster.
    pub fn shares_authority(&self, other: &Ledger) -> bool {
        self.trust.authorities.iter().any(|authority| other.trust.authorities.contains(authority))
    }
}

/// The size of the invitations or the uses after one more entry.
fn size_with_entry(bytes_before: usize, name: &str, data: &[u8]) -> Result<usize, BadEntry> {
    let bytes = bytes_before + name.len() + data.len();
    if name.len() > NAME_BYTES_MAX {
        Err(BadEntry::LongName)
    } else if bytes > INVITED_OR_USES_BYTES_MAX {
        Err(BadEntry::Full)
    } else {
        Ok(bytes)
    }
}
