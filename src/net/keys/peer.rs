//! The certificate of the other end of a connection.
//!
//! TLS checks a certificate only in the handshake, but a connection may outlast the certificate's validity. So each
//! connection runs [`PeerCertificate::wait_until_invalid`], which checks again after a reload, after a new revocation,
//! and when the certificate expires.

use rustls::pki_types::CertificateDer;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use super::Keys;
use super::certificate::{Limit, Role, Subject};
use super::ledger::Entry;

/// The wall clock may jump, so one long sleep could end too late.
const CLOCK_CHECK: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct PeerCertificate {
    subject: Subject,
    /// The certificate, followed by those of its issuers if the other end has sent any.
    chain: Arc<[CertificateDer<'static>]>,
    /// The keys of this process.
    keys: Keys,
}

impl Keys {
    /// `chain` is the one that TLS has verified. `None`: there is no certificate, or it names no role.
    pub(crate) fn peer_certificate(&self, chain: Option<&[CertificateDer]>) -> Option<PeerCertificate> {
        let chain: Arc<[_]> = chain?.iter().map(|certificate| certificate.clone().into_owned()).collect();
        let subject = Subject::of(chain.first()?)?;
        Some(PeerCertificate { subject, chain, keys: self.clone() })
    }
}

impl PeerCertificate {
    pub(crate) fn role(&self) -> Role {
        self.subject.role
    }

    /// For [`Caller::key`](crate::Caller::key).
    pub(crate) fn id(&self) -> u64 {
        self.subject.id()
    }

    pub(crate) fn limit(&self) -> Option<Arc<Limit>> {
        self.subject.limit.clone()
    }

    pub(crate) fn is_revoked(&self) -> bool {
        self.keys.ledger().is_revoked(&self.subject.serial)
    }

    /// Changes the ledger only in memory.
    pub(crate) fn record_use(&self) {
        // An error is ignored, because a full ledger must not keep anybody out.
        let _ = self.keys.learn(Entry::Use { serial: self.subject.serial.clone(), node: String::new() });
    }

    /// Wait until a handshake would no longer accept this certificate, and return the reason.
    pub(crate) async fn wait_until_invalid(&self) -> String {
        let mut changes = self.keys.loaded.subscribe();
        loop {
            // This also marks the channel as seen before the checks, so a change during the checks ends the wait below.
            let trust = changes.borrow_and_update().ledger.trust.clone();
            if self.is_revoked() {
                return "its certificate was revoked".into();
            }
            if let Err(why) = trust.verify(&self.chain, SystemTime::now()) {
                return why.to_string();
            }

            // Certificates count whole seconds.
            let invalid_from = match trust.expiry(&self.chain[0]) {
                Ok(last_valid) => last_valid + Duration::from_secs(1),
                Err(why) => return why.to_string(),
            };
            // `changed` fails only if the sender is dropped, and `self.keys` holds the sender.
            tokio::select! {
                _ = changes.changed() => {}
                () = sleep_until_wall_clock(invalid_from) => {}
            }
        }
    }
}

async fn sleep_until_wall_clock(time: SystemTime) {
    while let Ok(left) = time.duration_since(SystemTime::now()) {
        tokio::time::sleep(CLOCK_CHECK.min(left)).await;
    }
}
