//! The CAs that a process trusts, and the checks of a certificate against them outside a TLS handshake. Revocations are
//! not checked here, but in the ledger.

use super::files::{AUTHORITY, KeysError, Result, certificates};
use crate::tls_error::describe;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, Error, RootCertStore};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

#[expect(
    deprecated,
    reason = "ring has no post-quantum algorithms, but aws-lc would add a large C library to each build"
)]
pub fn cryptography() -> CryptoProvider {
    // A server of rustls chooses P-384 whenever it can, which takes ten times as long as X25519.
    let kx_groups = vec![ring::kx_group::X25519, ring::kx_group::SECP256R1];
    CryptoProvider { kx_groups, ..ring::default_provider() }
}

/// The end of the year 9999, since the Unix epoch: the last time that a certificate can name.
const LAST_TIME: Duration = Duration::from_secs(253_402_300_799);

/// The CAs in `ca.pem`, in the forms that their users need.
pub(super) struct Trust {
    /// The contents of `ca.pem`.
    pub(super) text: Vec<u8>,
    pub(super) authorities: Vec<CertificateDer<'static>>,
    /// With these, a caller checks the certificate of a server.
    pub(super) roots: Arc<RootCertStore>,
    /// With this, a server checks the certificate of a caller. Nodes are callers too, so the methods below use this
    /// verifier for the certificates of both roles.
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
}

impl Trust {
    pub(super) fn parse(text: &[u8]) -> Result<Arc<Trust>> {
        let unusable = |why: String| KeysError::new(format!("{AUTHORITY} cannot be used: {why}"));
        let authorities = certificates(AUTHORITY, text)?;
        let mut roots = RootCertStore::empty();
        for authority in &authorities {
            roots.add(authority.clone()).map_err(|why| unusable(why.to_string()))?;
        }

        let roots = Arc::new(roots);
        let builder = WebPkiClientVerifier::builder_with_provider(roots.clone(), Arc::new(cryptography()));
        let verifier = builder.build().map_err(|why| unusable(why.to_string()))?;
        Ok(Arc::new(Trust { text: text.into(), authorities, roots, verifier }))
    }

    /// Check the first certificate of `chain`, as a handshake would at `time`.
    pub(super) fn verify(&self, chain: &[CertificateDer], time: SystemTime) -> Result<()> {
        let time = UnixTime::since_unix_epoch(time.duration_since(UNIX_EPOCH).unwrap_or_default());
        let verified = self.verifier.verify_client_cert(&chain[0], &chain[1..], time);
        verified.map(drop).map_err(|why| KeysError::of_tls(&why))
    }

    /// The error names the file. Without this check, another process would refuse the certificate later, and could not
    /// say which file is at fault.
    pub(super) fn check_file(&self, file: &str, chain: &[CertificateDer]) -> Result<()> {
        self.verify(chain, SystemTime::now()).map_err(|why| why.prefixed(format!("{file} is not valid")))
    }

    /// The last second in which a certificate is valid.
    pub(super) fn expiry(&self, certificate: &CertificateDer) -> Result<SystemTime> {
        // The library reveals the date only in the error for an expired certificate. So verify the certificate at the
        // last possible time. The library checks the dates first, so no other fault of the certificate hides that
        // error.
        let last = match self.verifier.verify_client_cert(certificate, &[], UnixTime::since_unix_epoch(LAST_TIME)) {
            Ok(_) => LAST_TIME,
            Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
                Duration::from_secs(not_after.as_secs())
            }
            Err(why) => {
                return Err(KeysError::new(format!("cannot tell when the certificate expires: {}", describe(&why))));
            }
        };
        Ok(UNIX_EPOCH + last)
    }

    /// Whether one of the CAs has signed this certificate, even if it has expired since.
    pub(super) fn has_signed(&self, certificate: &CertificateDer) -> bool {
        let Ok(last_valid) = self.expiry(certificate) else { return false };
        self.verify(std::slice::from_ref(certificate), last_valid).is_ok()
    }
}
