//! Node addresses: an IP address or a host name, and a port.
//!
//! A machine may get another IP address, so a name is looked up repeatedly. But a lookup can block for seconds, and a
//! heartbeat cannot wait that long. So the [`Resolver`] answers from a cache.

use super::dial;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub const DEFAULT_PORT: u16 = 7700;
/// The limit of DNS.
const NAME_BYTES_MAX: usize = 253;
/// A successful lookup is repeated after this time.
const REFRESH_AFTER: Duration = Duration::from_secs(10);
/// A failed lookup is repeated after this time.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The address of a node, written as `HOST[:PORT]`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum NodeAddress {
    At(SocketAddr),
    Named { host: String, port: u16 },
}

/// How the text of a [`LookupError`] begins. A member that cannot reach a new node reports the error only as text, and
/// may run another release. So the words must not change.
pub(super) const LOOKUP_FAILED: &str = "cannot look up";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{LOOKUP_FAILED} {host:?}: {why}; check the name, DNS and /etc/hosts")]
pub struct LookupError {
    pub host: String,
    pub why: String,
}

impl FromStr for NodeAddress {
    type Err = String;
    fn from_str(text: &str) -> Result<NodeAddress, String> {
        let text = text.trim();
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Ok(NodeAddress::At(address));
        }
        let without_brackets = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
        if let Ok(ip) = without_brackets.parse::<IpAddr>() {
            return Ok(NodeAddress::At((ip, DEFAULT_PORT).into()));
        }

        let bad = |why: &str| Err(format!("{text:?} is not HOST:PORT: {why}"));
        let (host, port) = match text.rsplit_once(':') {
            None => (text, DEFAULT_PORT),
            Some((host, port)) => match port.parse() {
                Ok(port) => (host, port),
                Err(_) => return bad(&format!("{port:?} is not a port")),
            },
        };
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        match host.len() {
            0 => bad("the host is missing"),
            1..=NAME_BYTES_MAX if host.bytes().all(is_allowed) => Ok(NodeAddress::Named { host: host.into(), port }),
            1..=NAME_BYTES_MAX => bad("the host must be an IP address, or a name of letters, digits, '-', '.' and '_'"),
            _ => Err(format!("a host name has at most {NAME_BYTES_MAX} characters")),
        }
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NodeAddress::At(address) => address.fmt(f),
            NodeAddress::Named { host, port } => write!(f, "{host}:{port}"),
        }
    }
}

impl From<SocketAddr> for NodeAddress {
    fn from(address: SocketAddr) -> NodeAddress {
        NodeAddress::At(address)
    }
}

impl TryFrom<String> for NodeAddress {
    type Error = String;
    fn try_from(text: String) -> Result<NodeAddress, String> {
        text.parse()
    }
}

impl From<NodeAddress> for String {
    fn from(address: NodeAddress) -> String {
        address.to_string()
    }
}

impl NodeAddress {
    pub fn port(&self) -> u16 {
        match self {
            NodeAddress::At(address) => address.port(),
            NodeAddress::Named { port, .. } => *port,
        }
    }

    /// The local address at which the node with this address listens.
    ///
    /// A node with a name (other than `localhost`) listens at 0.0.0.0. Its machine may resolve its own name to another
    /// address than the other machines do (127.0.1.1 on Debian), and the machine's address may change.
    pub fn to_listen(&self) -> SocketAddr {
        match self {
            NodeAddress::At(address) => *address,
            NodeAddress::Named { host, port } if host == "localhost" => (Ipv4Addr::LOCALHOST, *port).into(),
            NodeAddress::Named { port, .. } => (Ipv4Addr::UNSPECIFIED, *port).into(),
        }
    }

    /// Whether a node that [listens](Self::to_listen) at 0.0.0.0 must listen on all IPv6 addresses too.
    ///
    /// Other machines may resolve the node's name only to an IPv6 address. But IPv6 addresses are often public, and a
    /// node without a certificate accepts any caller. So such a node listens on them only if its name has no IPv4
    /// address.
    pub async fn needs_ipv6(&self, has_keys: bool) -> bool {
        match self {
            NodeAddress::At(_) => false,
            NodeAddress::Named { .. } => {
                let has_only_ipv6 = |main| dial::all_addresses(main).iter().all(SocketAddr::is_ipv6);
                has_keys || self.looked_up().await.is_ok_and(has_only_ipv6)
            }
        }
    }

    pub fn host(&self) -> String {
        match self {
            NodeAddress::At(address) => address.ip().to_string(),
            NodeAddress::Named { host, .. } => host.clone(),
        }
    }

    /// What people call the node: its host, and its port if that is not the usual one.
    pub fn short(&self) -> String {
        if self.port() == DEFAULT_PORT { self.host() } else { self.to_string() }
    }

    /// Whether a user who types `name` means this node.
    pub fn is_called(&self, name: &str) -> bool {
        name.eq_ignore_ascii_case(&self.host()) || name.eq_ignore_ascii_case(&self.to_string())
    }

    /// Blocks for some seconds if DNS does not respond. If the name has several addresses, a link to the returned one
    /// tries them all.
    pub fn resolve_blocking(&self) -> Result<SocketAddr, LookupError> {
        dial::record(&self.to_string(), &self.found_addresses()?)
            .ok_or_else(|| self.not_found("no address found".into()))
    }

    fn found_addresses(&self) -> Result<Vec<SocketAddr>, LookupError> {
        match self {
            NodeAddress::At(address) => Ok(vec![*address]),
            NodeAddress::Named { host, port } => {
                let found = (host.as_str(), *port).to_socket_addrs().map_err(|why| self.not_found(reason(&why)))?;
                Ok(found.collect())
            }
        }
    }

    fn not_found(&self, why: String) -> LookupError {
        LookupError { host: self.host(), why }
    }

    pub async fn looked_up(&self) -> Result<SocketAddr, LookupError> {
        let owned = self.clone();
        match self {
            NodeAddress::At(address) => Ok(*address),
            NodeAddress::Named { host, .. } => {
                let found = tokio::task::spawn_blocking(move || owned.resolve_blocking()).await;
                found.unwrap_or_else(|e| Err(LookupError { host: host.clone(), why: e.to_string() }))
            }
        }
    }
}

/// The message of the system's resolver, without the prefix that the standard library adds.
fn reason(error: &std::io::Error) -> String {
    let text = error.to_string();
    text.rsplit(": ").next().unwrap_or(&text).to_owned()
}

/// A cache of resolved names, for callers that cannot wait. Names in use are refreshed in the background.
#[derive(Clone, Default)]
pub struct Resolver {
    names: Arc<Mutex<BTreeMap<NodeAddress, CachedLookup>>>,
}

#[derive(Default)]
struct CachedLookup {
    /// The result of the last successful lookup.
    address: Option<SocketAddr>,
    /// When the last lookup ended.
    looked_up_at: Option<Instant>,
    failed: bool,
    in_progress: bool,
}

impl CachedLookup {
    fn is_due(&self) -> bool {
        let age_max = if self.failed { RETRY_AFTER } else { REFRESH_AFTER };
        !self.in_progress && self.looked_up_at.is_none_or(|at| at.elapsed() >= age_max)
    }
}

impl Resolver {
    /// The last known IP address of a node. Starts a lookup in the background if one is due, so it must be called
    /// within a tokio runtime.
    pub fn address(&self, of: &NodeAddress) -> Option<SocketAddr> {
        if let NodeAddress::At(address) = of {
            return Some(*address);
        }
        let mut names = self.names.lock();
        let cached = names.entry(of.clone()).or_default();
        if cached.is_due() {
            cached.in_progress = true;
            tokio::spawn(self.clone().refresh(of.clone()));
        }
        cached.address
    }

    /// Like [`address`](Self::address), but waits for a lookup if no address is known yet.
    pub async fn looked_up(&self, of: &NodeAddress) -> Option<SocketAddr> {
        let is_known = || self.names.lock().get(of).is_some_and(|cached| cached.address.is_some());
        if matches!(of, NodeAddress::Named { .. }) && !is_known() {
            self.clone().refresh(of.clone()).await;
        }
        self.address(of)
    }

    /// After a failure, the previous address stays in use.
    async fn refresh(self, of: NodeAddress) {
        let result = of.looked_up().await;

        let mut names = self.names.lock();
        let cached = names.entry(of.clone()).or_default();
        // Only changes are logged: a new address, or the first failure in a row.
        let is_first_lookup = cached.looked_up_at.is_none();
        match &result {
            Ok(address) if !is_first_lookup && cached.address != Some(*address) => {
                tracing::info!("{of} is at {address} now");
            }
            Err(why) if !cached.failed => tracing::warn!("{why}"),
            _ => {}
        }

        let failed = result.is_err();
        let address = result.ok().or(cached.address);
        *cached = CachedLookup { address, looked_up_at: Some(Instant::now()), failed, in_progress: false };
    }
}

/// The addresses of several nodes, written as `HOST[:PORT][,…]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeList(pub Vec<NodeAddress>);

impl FromStr for NodeList {
    type Err = String;
    fn from_str(text: &str) -> Result<NodeList, String> {
        let mut parts: Vec<&str> =
            text.split(|c: char| c == ',' || c.is_whitespace()).filter(|part| !part.is_empty()).collect();
        // A list must name a node. Parsing an empty address gives the fitting error, "the host is missing".
        if parts.is_empty() {
            parts.push("");
        }
        let addresses = parts.into_iter().map(str::parse).collect::<Result<_, _>>()?;
        Ok(NodeList(addresses))
    }
}

impl fmt::Display for NodeList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(NodeAddress::to_string).collect::<Vec<_>>().join(","))
    }
}

impl NodeList {
    /// Users name several nodes in case one is down, so names that cannot be resolved are left out. Fails only if that
    /// leaves no address.
    pub fn resolve_blocking(&self) -> Result<Vec<SocketAddr>, LookupError> {
        let mut found = Vec::new();
        let mut last_error = None;
        for node in &self.0 {
            match node.found_addresses() {
                Ok(addresses) => found.extend(dial::record_given(&node.to_string(), &addresses)),
                Err(why) => last_error = Some(why),
            }
        }
        match last_error {
            Some(why) if found.is_empty() => Err(why),
            _ => Ok(found),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_address_is_an_ip_address_or_a_name_with_a_port() {
        let shown = |text: &str| text.parse::<NodeAddress>().map(|address| address.to_string());
        let good = [
            ("127.0.0.1:1", "127.0.0.1:1"),
            ("127.0.0.1", "127.0.0.1:7700"),
            ("::1", "[::1]:7700"),
            ("[::1]", "[::1]:7700"),
            ("[::1]:2", "[::1]:2"),
            ("keel1", "keel1:7700"),
            ("keel-1.example.org.:77", "keel-1.example.org.:77"),
        ];
        for (text, expected) in good {
            assert_eq!(shown(text).as_deref(), Ok(expected), "{text}");
        }
        for bad in ["", ":7700", "keel1:", "keel1:x", "keel1:70000", "a b", "a/b", "a,b", "[::1", &"a".repeat(254)] {
            assert!(bad.parse::<NodeAddress>().is_err(), "{bad}");
        }
    }

    #[test]
    fn a_node_with_a_name_listens_on_all_addresses() {
        let listens = |text: &str| text.parse::<NodeAddress>().unwrap().to_listen().to_string();
        let all = ["10.0.0.1", "localhost:3", "keel1"].map(listens);
        assert_eq!(all, ["10.0.0.1:7700", "127.0.0.1:3", "0.0.0.0:7700"]);
    }

    #[test]
    fn a_name_is_looked_up() {
        let address: NodeAddress = "localhost:3".parse().unwrap();
        assert_eq!(address.resolve_blocking(), Ok(([127, 0, 0, 1], 3).into()));
    }

    #[tokio::test]
    async fn a_name_is_looked_up_in_the_background() {
        let (resolver, address) = (Resolver::default(), "localhost:3".parse().unwrap());
        let deadline = Instant::now() + Duration::from_secs(60);
        while resolver.address(&address) != Some(([127, 0, 0, 1], 3).into()) {
            assert!(Instant::now() < deadline, "no lookup");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    #[test]
    fn a_node_list_accepts_addresses_and_names() {
        let list: NodeList = " 127.0.0.1, [::1]:2 localhost:3,\n".parse().unwrap();
        let addresses = ["127.0.0.1:7700", "[::1]:2", "127.0.0.1:3"].map(|address| address.parse().unwrap());
        assert_eq!(list.resolve_blocking(), Ok(addresses.to_vec()));
        assert!("127.0.0.1:x".parse::<NodeList>().unwrap_err().contains("HOST:PORT"));
    }
}
