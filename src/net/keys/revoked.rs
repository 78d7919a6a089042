//! `revoked.pem`: the keys that an authority has revoked.
//!
//! The file holds a certificate revocation list (RFC 5280), or several lists of different authorities, like `ca.pem`.
//! Each list is checked once, when it is read.
//!
//! Deliberately absent: the revocation check of rustls. It finds the list of an authority by the authority's name, and
//! all of ours have the same. It would refuse all keys of one authority while `ca.pem` names two.
//!
//! Lists do not expire. A machine that gets no new list for a long time keeps working with the old one.

use super::certificate::Serial;
use super::files::{REVOKED, Result, bad};
use super::trust::cryptography;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use std::collections::BTreeMap;
use webpki::{BorrowedCertRevocationList, EndEntityCert};

/// Revoked keys, and when each was revoked.
pub(super) type Revoked = BTreeMap<Serial, UnixTime>;

/// A list whose signature was checked.
#[derive(Clone, Debug)]
pub(super) struct SignedList {
    pub(super) der: Vec<u8>,
    pub(super) signer: CertificateDer<'static>,
    pub(super) revoked: Revoked,
}

impl SignedList {
    /// The lists in the text of a file; `None`: the file is missing. One of these authorities must have signed each.
    pub(super) fn parse_all(text: Option<&[u8]>, authorities: &[CertificateDer<'static>]) -> Result<Vec<SignedList>> {
        let Some(text) = text else { return Ok(Vec::new()) };
        let lists: std::result::Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(text).collect();
        let is_whole = text.trim_ascii_end().rsplit(|byte| *byte == b'\n').next().is_some_and(is_end);
        match lists {
            Ok(lists) if is_whole && !lists.is_empty() => {
                lists.iter().map(|list| SignedList::verify(list.to_vec(), authorities)).collect()
            }
            _ => bad(format!("{REVOKED} is damaged or incomplete: copy it again from the CA's directory")),
        }
    }

    pub(super) fn verify(der: Vec<u8>, authorities: &[CertificateDer<'static>]) -> Result<SignedList> {
        let Some(signer) = authorities.iter().find(|authority| has_signed(authority, &der)) else {
            return bad(format!(
                "{REVOKED} is damaged, or not signed by the CA in ca.pem: copy it again from the directory of \
                 this CA, or remove it if that has none"
            ));
        };
        Ok(SignedList { revoked: entries(&der)?, signer: signer.clone(), der })
    }

    /// Whether the other list is superfluous beside this one. The list of another authority never is: that authority
    /// may be trusted for longer.
    pub(super) fn contains(&self, other: &SignedList) -> bool {
        self.signer == other.signer && other.revoked.keys().all(|serial| self.revoked.contains_key(serial))
    }
}

/// Whether this is the last line of a PEM section.
fn is_end(line: &[u8]) -> bool {
    line.starts_with(b"-----END ")
}

fn entries(list: &[u8]) -> Result<Revoked> {
    let parsed = BorrowedCertRevocationList::from_der(list);
    let entries = parsed.and_then(|list| {
        let entries =
            list.into_iter().map(|entry| entry.map(|entry| (entry.serial_number.to_vec(), entry.revocation_date)));
        entries.collect()
    });
    entries.or_else(|why| bad(format!("{REVOKED} cannot be used: {why}")))
}

/// A revocation list is a sequence of the signed part, the algorithm, and the signature.
fn has_signed(authority: &CertificateDer, list: &[u8]) -> bool {
    let parts = yasna::parse_der(list, |reader| {
        reader.read_sequence(|parts| {
            let signed = parts.next().read_der()?;
            parts.next().read_der()?;
            Ok((signed, parts.next().read_bitvec_bytes()?.0))
        })
    });
    let Ok((signed, signature)) = parts else { return false };
    let algorithms = cryptography().signature_verification_algorithms.all;
    let Ok(authority) = EndEntityCert::try_from(authority) else { return false };
    algorithms.iter().any(|algorithm| authority.verify_signature(*algorithm, &signed, &signature).is_ok())
}
