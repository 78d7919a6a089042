//! `revoked.pem`: the certificates that a CA has revoked.
//!
//! The file holds a certificate revocation list (RFC 5280), or several lists of different CAs. The signature of a list
//! is checked once, when the list is read.
//!
//! Deliberately absent: the revocation check of rustls. That check finds the list of a CA by the CA's name, and all our
//! CAs have the same name. While `ca.pem` holds two CAs, the check would take the list of one for that of the other,
//! and refuse all certificates of that other CA.
//!
//! Lists do not expire. A machine that gets no new list for a long time keeps working with the old one.

use super::certificate::Serial;
use super::files::{KeysError, REVOKED, Result, bad};
use super::trust::cryptography;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use std::collections::BTreeMap;
use webpki::{BorrowedCertRevocationList, EndEntityCert};

/// Revoked certificates, and when each was revoked.
pub(super) type Revoked = BTreeMap<Serial, UnixTime>;

/// A revocation list whose signature was checked.
#[derive(Clone, Debug)]
pub(super) struct SignedList {
    pub(super) der: Vec<u8>,
    pub(super) signer: CertificateDer<'static>,
    pub(super) revoked: Revoked,
}

impl SignedList {
    /// `text` is `None` if the file is missing. One of these CAs must have signed each list.
    pub(super) fn parse_all(text: Option<&[u8]>, authorities: &[CertificateDer<'static>]) -> Result<Vec<SignedList>> {
        let Some(text) = text else { return Ok(Vec::new()) };
        let lists: std::result::Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(text).collect();
        // A file that was cut short would lack revocations. Only a cut exactly between two lists passes this check.
        let last_line = text.trim_ascii_end().rsplit(|byte| *byte == b'\n').next();
        let is_whole = last_line.is_some_and(ends_pem_section);
        match lists {
            Ok(lists) if is_whole && !lists.is_empty() => {
                lists.iter().map(|list| SignedList::verify(list.to_vec(), authorities)).collect()
            }
            _ => bad(format!("{REVOKED} is damaged or incomplete: copy it again from the CA's directory")),
        }
    }

    /// An error unless one of these CAs has signed the list.
    pub(super) fn verify(der: Vec<u8>, authorities: &[CertificateDer<'static>]) -> Result<SignedList> {
        let Some(signer) = authorities.iter().find(|authority| has_signed(authority, &der)) else {
            return bad(format!(
                "{REVOKED} is damaged, or not signed by the CA in ca.pem: copy it again from the directory of \
                 this CA, or remove it if that has none"
            ));
        };
        Ok(SignedList { revoked: entries(&der)?, signer: signer.clone(), der })
    }

    /// Whether this list makes the other list superfluous. A list counts only while its CA is trusted, so the list of
    /// one CA cannot stand in for that of another.
    pub(super) fn contains(&self, other: &SignedList) -> bool {
        self.signer == other.signer && other.revoked.keys().all(|serial| self.revoked.contains_key(serial))
    }
}

fn ends_pem_section(line: &[u8]) -> bool {
    line.starts_with(b"-----END ")
}

fn entries(list: &[u8]) -> Result<Revoked> {
    let unusable = |why: webpki::Error| KeysError::new(format!("{REVOKED} cannot be used: {why}"));
    let parsed = BorrowedCertRevocationList::from_der(list).map_err(unusable)?;
    let mut revoked = Revoked::new();
    for entry in &parsed {
        let entry = entry.map_err(unusable)?;
        revoked.insert(entry.serial_number.to_vec(), entry.revocation_date);
    }
    Ok(revoked)
}

fn has_signed(authority: &CertificateDer, list: &[u8]) -> bool {
    let parts = yasna::parse_der(list, |reader| {
        reader.read_sequence(|sequence| {
            let signed = sequence.next().read_der()?;
            let _algorithm = sequence.next().read_der()?;
            let (signature, _bits) = sequence.next().read_bitvec_bytes()?;
            Ok((signed, signature))
        })
    });
    let Ok((signed, signature)) = parts else { return false };

    // Instead of decoding the list's algorithm, try all that the library has.
    let algorithms = cryptography().signature_verification_algorithms.all;
    // `EndEntityCert` is the type with which the library verifies a signature. It parses a CA's certificate too.
    let Ok(authority) = EndEntityCert::try_from(authority) else { return false };
    algorithms.iter().any(|algorithm| authority.verify_signature(*algorithm, &signed, &signature).is_ok())
}
