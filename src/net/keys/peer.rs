//! The certificate of the other end of a connection.
//!
//! TLS checks a certificate only in the handshake, but a connection may outlast the certificate's validity. So each
//! connection runs [`PeerCertificate::wait_until_invalid`], which checks again on three occasions:
//!
//! * This process *reloads* its [`Keys`]: it reads its certificate directory again, and may then trust other CAs.
//! * A new revocation enters the *ledger*, this process's copy of the cluster's record of certificates.
//! * The certificate expires.

use rustls::pki_types::CertificateDer;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use super::Keys;
use super::certificate::{Limit, Role, Subject};
use super::ledger::Entry;

/// How often a connection looks at the clock while it waits for the other end's certificate to expire. The clock may
/// jump, so one long sleep could end too late.
const CLOCK_CHECK: Duration = Duration::from_secs(60);

/// The verified certificate of the other end of a connection, which may be a node or a client.
#[derive(Clone)]
pub(crate) struct PeerCertificate {
    /// The role, the scope and the serial number in the certificate.
    subject: Subject,
    /// The certificate, followed by those of its issuers if the other end has sent any.
    chain: Arc<[CertificateDer<'static>]>,
    /// The keys of this process. Their trusted CAs and their ledger decide whether the certificate is still accepted.
    keys: Keys,
}

impl Keys {
    /// The certificate of the other end of a connection, from the chain that TLS has verified. `None`: there is no
    /// certificate, or it names no role.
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

    /// A number that identifies the certificate, for [`Caller::key`](crate::Caller::key).
    pub(crate) fn id(&self) -> u64 {
        self.subject.id()
    }

    /// If the certificate is scoped: its directory, and whether it may only read. `None`: it is not scoped.
    pub(crate) fn limit(&self) -> Option<Arc<Limit>> {
        self.subject.limit.clone()
    }

    pub(crate) fn is_revoked(&self) -> bool {
        self.keys.ledger().is_revoked(&self.subject.serial)
    }

    /// Record in the ledger, in memory, that this certificate was used.
    pub(crate) fn record_use(&self) {
        // The field `node` is for the address of a node that runs with the certificate. Only that node records its
        // address, so the field is empty here. An error is ignored, because a full ledger must not keep anybody out.
        let _ = self.keys.learn(Entry::Use { serial: self.subject.serial.clone(), node: String::new() });
    }

    /// Wait until a handshake would no longer accept this certificate, and return the reason. That can happen after a
    /// reload, or when the certificate is revoked or expires.
    pub(crate) async fn wait_until_invalid(&self) -> String {
        // `loaded` is a watch channel, which notifies of each reload and each new revocation.
        let mut changes = self.keys.loaded.subscribe();
        loop {
            // Fetch the CAs that are trusted now. This also marks the channel as seen before the checks, so a change
            // during the checks ends the wait below.
            let trust = changes.borrow_and_update().ledger.trust.clone();
            if self.is_revoked() {
                return "its certificate was revoked".into();
            }
            if let Err(why) = trust.verify(&self.chain, SystemTime::now()) {
                return why.to_string();
            }

            // The certificate is valid now. Check again when the keys of this process change, or when it has expired.
            // Certificates count whole seconds, and `expiry` is the last second in which the certificate is valid.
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

/// Sleep until the system's clock shows this time, even if that clock jumps.
async fn sleep_until_wall_clock(time: SystemTime) {
    while let Ok(left) = time.duration_since(SystemTime::now()) {
        tokio::time::sleep(CLOCK_CHECK.min(left)).await;
    }
}
