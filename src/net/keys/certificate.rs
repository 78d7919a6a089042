//! What a certificate says about its *subject*, the node or client that uses it.
//!
//! The subject's [`Role`] is a DNS name in the certificate. A scoped certificate has the name `limited.keelfs` instead.
//! Its [`Limit`] is a URI in the certificate, such as `keelfs:read:/team-a`, so that other programs can show it.
//!
//! Decision: a scoped certificate does not also have the name `client.keelfs`. Nodes of earlier releases know nothing
//! of limits, and would give its subject the whole tree. Without a name that they know, they refuse the certificate.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use rustls::pki_types::{CertificateDer, ServerName};
use std::fmt;
use std::sync::Arc;
use webpki::EndEntityCert;

/// What the subject of a certificate may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Accept connections and take part in Raft.
    Node,
    /// Use the tree.
    Client,
}

impl Role {
    /// A DNS name, so that the TLS library can verify it like any server name.
    pub(super) fn name(self) -> &'static str {
        match self {
            Role::Node => "node.keelfs",
            Role::Client => "client.keelfs",
        }
    }

    pub(crate) fn server_name(self) -> ServerName<'static> {
        ServerName::try_from(self.name()).expect("a DNS name")
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::Node => "node",
            Role::Client => "client",
        })
    }
}

/// What the client of a scoped certificate may use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limit {
    /// The client sees this directory as the whole tree. Begins with `/`.
    pub path: Vec<u8>,
    pub read_only: bool,
}

pub(super) const SCOPED_NAME: &str = "limited.keelfs";
const READ: &str = "keelfs:read:";
const WRITE: &str = "keelfs:write:";

impl Limit {
    pub(super) fn to_uri(&self) -> String {
        const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'-').remove(b'_');
        let path = percent_encode(&self.path, ENCODED);
        format!("{}{path}", if self.read_only { READ } else { WRITE })
    }

    /// `None`: this release does not know the form of the URI.
    fn from_uri(uri: &str) -> Option<Limit> {
        let read_only = uri.starts_with(READ);
        let encoded = uri.strip_prefix(if read_only { READ } else { WRITE })?;

        // The decoder would keep a stray `%`.
        let mut after_percent_signs = encoded.split('%').skip(1);
        if !after_percent_signs.all(begins_with_two_hex_digits) {
            return None;
        }
        let path: Vec<u8> = percent_decode_str(encoded).collect();
        path.starts_with(b"/").then_some(Limit { path, read_only })
    }
}

fn begins_with_two_hex_digits(text: &str) -> bool {
    text.get(..2).is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// The serial number of a certificate. In the certificates that keelfs makes, it is a hash of the certificate's key, so
/// it is unique across CAs too.
pub type Serial = Vec<u8>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    pub role: Role,
    /// `None`: the certificate is not scoped.
    pub limit: Option<Arc<Limit>>,
    pub serial: Serial,
}

impl Subject {
    /// Does not check the signature. `None`: the certificate cannot be parsed, names no role, or has a limit that this
    /// release does not know.
    pub(super) fn of(certificate: &CertificateDer) -> Option<Subject> {
        let certificate = EndEntityCert::try_from(certificate).ok()?;
        let is_named = |name: &ServerName| certificate.verify_is_valid_for_subject_name(name).is_ok();
        let serial = certificate.serial().into();

        if is_named(&ServerName::try_from(SCOPED_NAME).ok()?) {
            let limit = Limit::from_uri(certificate.valid_uri_names().next()?)?;
            return Some(Subject { role: Role::Client, limit: Some(Arc::new(limit)), serial });
        }

        let role = [Role::Node, Role::Client].into_iter().find(|role| is_named(&role.server_name()))?;
        Some(Subject { role, limit: None, serial })
    }

    /// A short form of the serial number, by which a server tells the certificates of its callers apart: the last 8
    /// bytes, read as little-endian.
    pub(crate) fn id(&self) -> u64 {
        let highest_byte_first = self.serial.iter().rev().take(8);
        highest_byte_first.fold(0, |number, byte| (number << 8) | u64::from(*byte))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_contains_any_path_and_unknown_forms_are_refused() {
        for path in [&b"/"[..], b"/team-a", b"/a b/%41/\xff\n:?", "/é".as_bytes()] {
            for read_only in [false, true] {
                let limit = Limit { path: path.into(), read_only };
                assert!(limit.to_uri().is_ascii());
                assert_eq!(Limit::from_uri(&limit.to_uri()), Some(limit));
            }
        }
        assert_eq!(Limit { path: b"/team a".into(), read_only: true }.to_uri(), "keelfs:read:/team%20a");
        for unknown in ["", "keelfs:append:/a", "keelfs:read:", "keelfs:read:a", "keelfs:read:/%4", "keelfs:read:/%zz"]
        {
            assert_eq!(Limit::from_uri(unknown), None, "{unknown}");
        }
    }
}
