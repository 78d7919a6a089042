//! Who may use the HTTP server of a node or mount.
//!
//! On a loopback address, a password is optional. But a foreign web page in a local browser could reach the server by
//! DNS rebinding. Such a request has the foreign name in its `Host` header, so the server accepts only `localhost` and
//! loopback addresses there.
//!
//! On any other address, a password is required, unless the operator trusts the network. The connection is not
//! encrypted. Where others can eavesdrop, the operator should put a reverse proxy with TLS in front of a loopback
//! address. That proxy must send a loopback address as the `Host`.

use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use std::fmt;
use std::fs::File;
use std::io::Read;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use subtle::ConstantTimeEq;

/// The limit includes any white space around the password.
const PASSWORD_BYTES_MAX: usize = 1024;

/// The password of an HTTP server, for any user name.
#[derive(Clone)]
pub(super) struct Password(Vec<u8>);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password")
    }
}

impl Password {
    /// Read a file that contains only the password, as Prometheus does for its `password_file`: white space around it
    /// does not count. Fails if other users could have read the file.
    pub(super) fn read(path: &Path) -> Result<Password, String> {
        let bad = |why: String| format!("cannot use the password in {}: {why}", path.display());
        let file = File::open(path).map_err(|error| bad(error.to_string()))?;
        let mode = file.metadata().map_err(|error| bad(error.to_string()))?.permissions().mode();
        let is_open_to_group_or_others = mode & 0o077 != 0;
        if is_open_to_group_or_others {
            return Err(bad(format!("other users can read it; run `chmod 600 {}`", path.display())));
        }
        let mut bytes = Vec::new();
        file.take(PASSWORD_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).map_err(|error| bad(error.to_string()))?;
        match trimmed(&bytes) {
            b"" => Err(bad("the file is empty".into())),
            _ if bytes.len() > PASSWORD_BYTES_MAX => Err(bad(format!("it has more than {PASSWORD_BYTES_MAX} bytes"))),
            password => Ok(Password(password.into())),
        }
    }

    /// The time of the comparison depends only on the length, so it does not reveal how much of a guess was right.
    fn is_in(&self, value: &HeaderValue) -> bool {
        let Some((scheme, encoded)) = value.as_bytes().split_at_checked("Basic ".len()) else { return false };
        if !scheme.eq_ignore_ascii_case(b"Basic ") {
            return false;
        }
        let Ok(credentials) = BASE64_STANDARD.decode(encoded.trim_ascii()) else { return false };
        let Some(colon) = credentials.iter().position(|byte| *byte == b':') else { return false };
        trimmed(&credentials[colon + 1..]).ct_eq(&self.0).into()
    }
}

/// Some editors begin a file with a byte order mark. The password of a request is trimmed too, because Prometheus sends
/// such a mark from its own password file.
fn trimmed(password: &[u8]) -> &[u8] {
    password.strip_prefix("\u{feff}".as_bytes()).unwrap_or(password).trim_ascii()
}

#[derive(Clone, Debug)]
pub struct Access {
    password: Option<Password>,
    is_local: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refused {
    /// The server listens on a loopback address, but the `Host` header names something else.
    OtherHost,
    NoPassword,
    WrongPassword,
}

impl Access {
    pub(super) fn new(address: SocketAddr, password: Option<Password>) -> Access {
        Access { password, is_local: address.ip().is_loopback() }
    }

    /// Whether everybody who reaches the address may use the server, from other machines too.
    pub(super) fn is_open(&self) -> bool {
        !self.is_local && self.password.is_none()
    }

    pub(super) fn relies_on_loopback(&self) -> bool {
        self.is_local && self.password.is_none()
    }

    pub(super) fn check(&self, headers: &HeaderMap) -> Result<(), Refused> {
        if self.is_local && !headers.get(header::HOST).is_some_and(is_loopback) {
            return Err(Refused::OtherHost);
        }
        match (&self.password, headers.get(header::AUTHORIZATION)) {
            (None, _) => Ok(()),
            (Some(_), None) => Err(Refused::NoPassword),
            (Some(password), Some(given)) if password.is_in(given) => Ok(()),
            (Some(_), Some(_)) => Err(Refused::WrongPassword),
        }
    }
}

fn is_loopback(host: &HeaderValue) -> bool {
    let Ok(authority) = Authority::try_from(host.as_bytes()) else { return false };
    let host = authority.host();
    let address = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    host.eq_ignore_ascii_case("localhost") || address.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        match self {
            Refused::OtherHost => {
                (StatusCode::FORBIDDEN, "use the name localhost or a loopback address, as in http://127.0.0.1\n")
                    .into_response()
            }
            Refused::NoPassword | Refused::WrongPassword => {
                let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"keelfs\"")];
                (StatusCode::UNAUTHORIZED, challenge, "this needs the password of this node or mount\n").into_response()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(header::HeaderName, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.clone(), value.parse().unwrap())).collect()
    }

    #[test]
    fn on_a_loopback_address_only_loopback_hosts_are_accepted() {
        let access = Access::new(([127, 0, 0, 1], 1).into(), None);
        let check = |host: &str| access.check(&headers(&[(header::HOST, host)]));
        for host in ["localhost", "LOCALHOST:9700", "127.0.0.1:9700", "127.8.0.1", "[::1]:9700"] {
            assert_eq!(check(host), Ok(()), "{host}");
        }
        for host in
            ["evil.example", "evil.example:9700", "localhost.evil.example", "10.0.0.1", "127.0.0.1.evil.example", ""]
        {
            assert_eq!(check(host), Err(Refused::OtherHost), "{host}");
        }
        assert_eq!(access.check(&HeaderMap::new()), Err(Refused::OtherHost));
    }

    #[test]
    fn other_addresses_need_a_password() {
        let open = ([0, 0, 0, 0], 1).into();
        assert!(Access::new(open, None).is_open());
        let access = Access::new(open, Some(Password(b"se:cret".to_vec())));
        assert!(!access.is_open());
        let check = |given: &str| access.check(&headers(&[(header::AUTHORIZATION, given)]));
        let basic = |text: &str| format!("Basic {}", BASE64_STANDARD.encode(text));
        assert_eq!(access.check(&HeaderMap::new()), Err(Refused::NoPassword));
        assert_eq!(check(&basic("any:se:cret")), Ok(()));
        assert_eq!(check(&basic("any:se:cret").replace("Basic", "basic")), Ok(()));
        for wrong in [&basic("any:se:cre"), &basic("se:cret"), &basic(""), "Basic", "Basic ?", "Bearer se:cret"] {
            assert_eq!(check(wrong), Err(Refused::WrongPassword), "{wrong}");
        }
    }

    #[test]
    fn a_password_file_is_private_and_not_empty() {
        let tmp = tempfile::tempdir().unwrap();
        let path = tmp.path().join("password");
        std::fs::write(&path, "\u{feff} secret\r\n").unwrap();
        let mode = |mode| std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        mode(0o640);
        assert!(Password::read(&path).unwrap_err().contains("chmod 600"));
        mode(0o600);
        assert_eq!(Password::read(&path).unwrap().0, b"secret");
        std::fs::write(&path, "\n").unwrap();
        assert!(Password::read(&path).unwrap_err().contains("empty"));
        std::fs::write(&path, vec![b'x'; PASSWORD_BYTES_MAX + 1]).unwrap();
        assert!(Password::read(&path).unwrap_err().contains("more than"));
    }
}
