//! TLS failures in the words of an operator who has to fix them.

use rustls::{AlertDescription, CertificateError, Error as TlsError};

/// The remedy depends on who has the authority, so no single command fits.
pub(super) const NEW_KEYS: &str = "for new keys, see --new-keys in `keelfs setup --help`";

/// Part of each reason that a wrong clock may cause.
const BY_THE_CLOCK: &str = "by the clock of";

pub(super) const REVOKED: &str = "the caller's key was revoked";

/// Whether a node has refused this process for its revoked key. Released nodes send their reason only as text.
pub fn is_revocation(why: &str) -> bool {
    why.contains(REVOKED)
}

/// Whether keys were refused only for their dates, here or by the other end. Then waiting may help: a machine without a
/// clock battery boots with a wrong date, until NTP corrects it.
pub fn depends_on_clock(why: &str) -> bool {
    why.contains(BY_THE_CLOCK)
}

/// Whether this machine finds keys expired. Usually they are, and the clock is right.
pub fn has_expired(why: &str) -> bool {
    why.contains(&format!("has expired, {BY_THE_CLOCK} this machine"))
}

pub(super) fn describe(error: &TlsError) -> String {
    match error {
        TlsError::InvalidMessage(_) => "the other end does not speak TLS, but this one has keys (--tls): it is a node \
                                        without keys, or a port of another protocol"
            .into(),
        TlsError::NoCertificatesPresented => "the other end presented no certificate".into(),
        TlsError::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "the certificate is not signed by the authority in ca.pem: it belongs to another cluster".into()
        }
        TlsError::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => "the certificate is not that of a node".into(),
        TlsError::InvalidCertificate(
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
        ) => "the certificate is that of a client".into(),
        TlsError::InvalidCertificate(CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. }) => {
            format!("the certificate is not valid yet, {BY_THE_CLOCK} this machine: correct that clock if it is behind")
        }
        TlsError::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
            format!("the certificate has expired, {BY_THE_CLOCK} this machine: correct that clock, or {NEW_KEYS}")
        }
        TlsError::InvalidCertificate(why) => format!("the certificate is invalid: {why}"),
        TlsError::AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError) => {
            "the other end does not trust the authority that signed our certificate: we have keys of another cluster"
                .into()
        }
        TlsError::AlertReceived(AlertDescription::CertificateExpired) => {
            format!(
                "our certificate has expired or is not valid yet, {BY_THE_CLOCK} the other end: correct that clock, or \
                 {NEW_KEYS}"
            )
        }
        TlsError::AlertReceived(why) => format!("the other end did not accept our certificate ({why:?})"),
        other => other.to_string(),
    }
}
