//! TLS failures in the words of an operator who has to fix them.

use rustls::{AlertDescription, CertificateError, Error as TlsError};

/// This advice names no single command, because the right one depends on which machine has the CA.
pub(super) const NEW_KEYS: &str = "for a new certificate, see --new-keys in `keelfs setup --help`";

pub(super) const REVOKED: &str = "the caller's key was revoked";

/// Whether the reason of a refused handshake says that the certificate of this process is revoked. Nodes send their
/// reason only as text.
pub fn is_revocation(why: &str) -> bool {
    why.contains(REVOKED)
}

/// A certificate was refused only for its dates. Then waiting may help: a machine without a clock battery boots with a
/// wrong date, until NTP corrects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DateError {
    #[error("the certificate is not valid yet, by the clock of this machine: correct that clock if it is behind")]
    NotYetValid,
    #[error("the certificate has expired, by the clock of this machine: correct that clock, or {NEW_KEYS}")]
    Expired,
    /// The other end sends the same TLS alert for a certificate that has expired and for one that is not valid yet.
    #[error(
        "our certificate has expired or is not valid yet, by the clock of the other end: correct that clock, or \
         {NEW_KEYS}"
    )]
    AtOtherEnd,
}

impl DateError {
    pub(super) fn of(error: &TlsError) -> Option<DateError> {
        use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
        match error {
            TlsError::InvalidCertificate(NotValidYet | NotValidYetContext { .. }) => Some(DateError::NotYetValid),
            TlsError::InvalidCertificate(Expired | ExpiredContext { .. }) => Some(DateError::Expired),
            TlsError::AlertReceived(AlertDescription::CertificateExpired) => Some(DateError::AtOtherEnd),
            _ => None,
        }
    }
}

pub(super) fn describe(error: &TlsError) -> String {
    if let Some(error) = DateError::of(error) {
        return error.to_string();
    }
    match error {
        TlsError::InvalidMessage(_) => "the other end does not speak TLS, but this one does (--tls): it is a node \
                                        without a certificate, or a port of another protocol"
            .into(),
        TlsError::NoCertificatesPresented => "the other end presented no certificate".into(),
        // The CAs of all clusters have the same name. So rustls may take our CA for the issuer of a foreign
        // certificate, and then reports a bad signature instead of an unknown issuer.
        TlsError::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "the certificate is not signed by the CA in ca.pem: it belongs to another cluster".into()
        }
        // Our certificates name a role instead of a host.
        TlsError::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => "the certificate is not that of a node".into(),
        // A node's certificate is valid for both ends of a connection, but a client's is not valid for a server.
        TlsError::InvalidCertificate(
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
        ) => "the certificate is that of a client".into(),
        TlsError::InvalidCertificate(why) => format!("the certificate is invalid: {why}"),
        // The other end sends these alerts if it finds an `UnknownIssuer` or a `BadSignature` in our certificate.
        TlsError::AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError) => {
            "the other end does not trust the CA that signed our certificate: it is from another cluster".into()
        }
        TlsError::AlertReceived(why) => format!("the other end did not accept our certificate ({why:?})"),
        other => other.to_string(),
    }
}
