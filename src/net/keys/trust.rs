//! The authorities that a process trusts, and their verdict on a certificate.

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
    ring::default_provider()
}

/// The end of the year 9999.
const LAST_TIME: Duration = Duration::from_secs(253_402_300_799);

pub(super) struct Trust {
    /// The contents of `ca.pem`.
    pub(super) text: Vec<u8>,
    pub(super) authorities: Vec<CertificateDer<'static>>,
    pub(super) roots: Arc<RootCertStore>,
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

    /// Check a chain of at least one certificate, as a handshake would at this time.
    pub(super) fn verify(&self, chain: &[CertificateDer], time: SystemTime) -> Result<()> {
        let time = UnixTime::since_unix_epoch(time.duration_since(UNIX_EPOCH).unwrap_or_default());
        let verified = self.verifier.verify_client_cert(&chain[0], &chain[1..], time);
        verified.map(drop).map_err(|why| KeysError::of_tls(&why))
    }

    /// The same now. An error here names the file; a refusal by other processes would not.
    pub(super) fn check_file(&self, file: &str, chain: &[CertificateDer]) -> Result<()> {
        self.verify(chain, SystemTime::now()).map_err(|why| why.prefixed(format!("{file} is not valid")))
    }

    /// The last second in which a certificate is valid.
    pub(super) fn expiry(&self, certificate: &CertificateDer) -> Result<SystemTime> {
        // The library tells the time only in this error, which comes before all other checks.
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

    /// The certificate may have expired.
    pub(super) fn has_signed(&self, certificate: &CertificateDer) -> bool {
        self.expiry(certificate).and_then(|last| self.verify(std::slice::from_ref(certificate), last)).is_ok()
    }
}
