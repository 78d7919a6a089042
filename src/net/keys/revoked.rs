//! `revoked.pem`: the keys that an authority has revoked.
//!
//! The file holds a certificate revocation list (RFC 5280), or several lists of different authorities, like `ca.pem`.
//! Each list is checked once, when it is read.
//!
//! Deliberately absent: the revocation check of rustls. It finds the list of an authority by the authority's name, and
//! all of ours have the same. It would refuse all keys of one authority while `ca.pem` names two.
//!
//! Lists do not expire. A machine that gets no new list for a long time keeps working with the old one.

use super::certificate::{Serial, Subject};
use super::files::{REVOKED, Result, bad};
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use std::collections::BTreeMap;
use webpki::{BorrowedCertRevocationList, EndEntityCert};

/// Revoked keys, and when each was revoked.
#[derive(Clone, Debug, Default)]
pub(super) struct Revoked(pub(super) BTreeMap<Serial, UnixTime>);

impl Revoked {
    /// From the text of a file. Fails unless one of these authorities has signed each list.
    pub(super) fn parse(text: &[u8], authorities: &[CertificateDer]) -> Result<Revoked> {
        let lists: std::result::Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(text).collect();
        let is_whole = text.trim_ascii_end().rsplit(|byte| *byte == b'\n').next().is_some_and(is_end);
        let lists = match lists {
            Ok(lists) if is_whole && !lists.is_empty() => lists,
            _ => {
                return bad(format!(
                    "{REVOKED} is damaged or incomplete: copy it again from the authority's directory"
                ));
            }
        };
        let mut revoked = BTreeMap::new();
        for list in &lists {
            if !is_signed(list, authorities) {
                return bad(format!(
                    "{REVOKED} is damaged, or not signed by the authority in ca.pem: copy it again from the directory of this \
                     authority, or remove it if that has none"
                ));
            }
            revoked.append(&mut entries(list)?);
        }
        Ok(Revoked(revoked))
    }

    pub(super) fn contains(&self, holder: &Subject) -> bool {
        self.0.contains_key(&holder.serial)
    }
}

/// Whether this is the last line of a PEM section.
fn is_end(line: &[u8]) -> bool {
    line.starts_with(b"-----END ")
}

fn entries(list: &[u8]) -> Result<BTreeMap<Serial, UnixTime>> {
    let parsed = BorrowedCertRevocationList::from_der(list);
    let entries = parsed.and_then(|list| {
        let entries =
            list.into_iter().map(|entry| entry.map(|entry| (entry.serial_number.to_vec(), entry.revocation_date)));
        entries.collect()
    });
    entries.or_else(|why| bad(format!("{REVOKED} cannot be used: {why}")))
}

/// Whether one of these authorities has signed a revocation list: a sequence of the signed part, the algorithm, and the
/// signature.
fn is_signed(list: &[u8], authorities: &[CertificateDer]) -> bool {
    let parts = yasna::parse_der(list, |reader| {
        reader.read_sequence(|parts| {
            let signed = parts.next().read_der()?;
            parts.next().read_der()?;
            Ok((signed, parts.next().read_bitvec_bytes()?.0))
        })
    });
    let Ok((signed, signature)) = parts else { return false };
    let algorithms = ring::default_provider().signature_verification_algorithms.all;
    let has_signed = |authority: EndEntityCert| {
        algorithms.iter().any(|algorithm| authority.verify_signature(*algorithm, &signed, &signature).is_ok())
    };
    authorities.iter().filter_map(|authority| EndEntityCert::try_from(authority).ok()).any(has_signed)
}
