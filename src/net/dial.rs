//! Connects to a host name that has several IP addresses, of which only some may work.
//!
//! The rest of keelfs knows a node by one IP address, its *main address*, and uses that as the key of links and lists.
//! So a lookup records here which addresses the main one stands for, and [`connect`] tries them all, as in RFC 8305
//! ("Happy Eyeballs").
//!
//! All connections to one main address must reach the same node. Otherwise a client would cache one node's answers
//! under another node's lease. The name of a member means one node, but a name that a user gives may lead to several,
//! as with round robin in DNS. So such a name [never switches](record_given) between its addresses.
//!
//! An address that accepts connections may still lead to another node, as when a router forwards its port to the first
//! of two machines. So members get [distinct](distinct_addresses) main addresses, and a caller that meets the wrong
//! process tries the [other addresses](other_addresses).
//!
//! The records belong to the process, as the names do. Another process needs [all addresses](all_addresses).

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::{Error, ErrorKind, Result};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long an address may stay silent before the next one is dialed too.
const NEXT_AFTER: Duration = Duration::from_millis(250);
/// After one address has refused, the last address may stay silent for so long. The refusal says more than a timeout.
const REFUSED_AFTER: Duration = Duration::from_secs(1);
/// The time limit of a search that no caller waits for.
const SEARCH_TIME: Duration = Duration::from_secs(2);

/// The names that have several addresses, as `HOST:PORT`.
static NAMES: Mutex<BTreeMap<String, Host>> = Mutex::new(BTreeMap::new());

#[derive(Clone)]
struct Host {
    main: SocketAddr,
    /// In the order of preference.
    addresses: Vec<SocketAddr>,
    /// The address of the last connection.
    working: Option<SocketAddr>,
    /// All addresses certainly lead to the same node.
    is_one_node: bool,
}

impl Host {
    fn in_order(&self) -> Vec<SocketAddr> {
        let mut addresses = self.addresses.clone();
        addresses.sort_by_key(|address| (Some(*address) != self.working, *address != self.main));
        addresses
    }

    /// The only address that may be dialed, if there is one.
    fn pinned(&self) -> Option<SocketAddr> {
        self.working.filter(|_| !self.is_one_node)
    }

    fn has_exactly(&self, addresses: &[SocketAddr]) -> bool {
        self.addresses.len() == addresses.len() && addresses.iter().all(|address| self.addresses.contains(address))
    }
}

/// Record what a lookup of a member's name has found, and return its main address.
pub(super) fn record(name: &str, found: &[SocketAddr]) -> Option<SocketAddr> {
    let main = record_addresses(name, found);
    if let Some(host) = NAMES.lock().get_mut(name) {
        host.is_one_node = true;
    }
    main
}

/// Like [`record`], for a name that a user has given. One address of each protocol usually means one machine, so these
/// get one main address, which stays with the first that works. Further addresses count as further nodes.
pub(super) fn record_given(name: &str, found: &[SocketAddr]) -> Vec<SocketAddr> {
    let addresses = by_preference(found);
    match addresses[..] {
        [one, other] if one.is_ipv6() != other.is_ipv6() => Vec::from_iter(record_addresses(name, found)),
        _ => addresses,
    }
}

fn record_addresses(name: &str, found: &[SocketAddr]) -> Option<SocketAddr> {
    let addresses = by_preference(found);
    let mut names = NAMES.lock();
    let former = names.remove(name);
    let first = *addresses.first()?;
    if addresses.len() == 1 {
        return Some(first);
    }

    // Two machines behind one router may have the same IPv4 address, and differ only in IPv6.
    let is_taken = |address| names.values().any(|other| other.main == address && !other.has_exactly(&addresses));
    let former_main = former.as_ref().map(|host| host.main).filter(|main| addresses.contains(main));
    let first_free = addresses.iter().copied().find(|address| !is_taken(*address));
    let main = former_main.or(first_free).unwrap_or(first);
    let working = former.as_ref().and_then(|host| host.working).filter(|working| addresses.contains(working));
    let is_one_node = former.is_some_and(|host| host.is_one_node);
    names.insert(name.to_owned(), Host { main, addresses, working, is_one_node });
    Some(main)
}

/// IPv4 and IPv6 in turn, because often one protocol fails as a whole. IPv4 is first, because a node without a
/// certificate listens only there.
fn by_preference(found: &[SocketAddr]) -> Vec<SocketAddr> {
    let mut ranked: Vec<(usize, SocketAddr)> = Vec::new();
    for &address in found {
        // `/etc/hosts` may list an address twice.
        if ranked.iter().all(|(_, other)| *other != address) {
            let rank = ranked.iter().filter(|(_, other)| other.is_ipv6() == address.is_ipv6()).count();
            ranked.push((rank, address));
        }
    }
    ranked.sort_by_key(|(rank, address)| (*rank, address.is_ipv6()));
    ranked.into_iter().map(|(_, address)| address).collect()
}

fn host_at(main: SocketAddr) -> Option<Host> {
    NAMES.lock().values().find(|host| host.main == main).cloned()
}

/// The addresses that a link to this main address tries, in their order.
pub fn all_addresses(main: SocketAddr) -> Vec<SocketAddr> {
    host_at(main).map_or(vec![main], |host| host.in_order())
}

/// The addresses of the same node beside the one that [`connect`] has reached last.
pub(super) fn other_addresses(main: SocketAddr) -> Vec<SocketAddr> {
    let host = host_at(main).filter(|host| host.is_one_node);
    host.map_or_default(|host| host.in_order().split_off(1))
}

/// `members` has the name and the main address of each member. Returns their main addresses, after replacing each that
/// another member's name has too, where possible.
pub fn distinct_addresses(members: &[(impl ToString, SocketAddr)]) -> Vec<SocketAddr> {
    let mut names = NAMES.lock();
    let mut all = Vec::new();
    for (name, main) in members {
        all.extend(names.get(&name.to_string()).map_or_else(|| vec![*main], |host| host.addresses.clone()));
    }
    let is_shared = |address: &SocketAddr| all.iter().filter(|other| *other == address).count() > 1;

    let mut mains = Vec::new();
    for (name, main) in members {
        let Some(host) = names.get_mut(&name.to_string()) else {
            mains.push(*main);
            continue;
        };
        if is_shared(&host.main)
            && let Some(own) = host.addresses.iter().find(|address| !is_shared(address))
        {
            host.main = *own;
            host.working = None;
        }
        mains.push(host.main);
    }
    mains
}

pub(super) async fn connect(main: SocketAddr) -> Result<TcpStream> {
    let Some(host) = host_at(main) else { return TcpStream::connect(main).await };
    if let Some(pinned) = host.pinned() {
        return TcpStream::connect(pinned).await;
    }
    let connected = connect_to_first(main, host.in_order(), host.working).await;
    if connected.is_err() && host.working.is_some() {
        // The working address may have refused, which has ended the attempt. If a firewall was the reason, this search
        // finds the address for the next attempt.
        tokio::spawn(timeout(SEARCH_TIME, connect_to_first(main, host.in_order(), None)));
    }
    connected
}

/// Dial the addresses one after the other, without giving up the earlier ones, and record the first that connects.
///
/// A refusal at the address `working` is returned at once. It tells the followers that their leader's process has
/// ended, and they must not wait for a silent address to learn that.
async fn connect_to_first(
    main: SocketAddr,
    addresses: Vec<SocketAddr>,
    working: Option<SocketAddr>,
) -> Result<TcpStream> {
    let is_refusal = |error: &Error| error.kind() == ErrorKind::ConnectionRefused;
    let attempt = |address| async move { (address, TcpStream::connect(address).await) };
    let mut untried = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut failure: Option<Error> = None;
    loop {
        attempts.extend(untried.next().map(attempt));
        let are_all_dialed = untried.len() == 0;
        let patience = if are_all_dialed { REFUSED_AFTER } else { NEXT_AFTER };
        match timeout(patience, attempts.next()).await {
            Ok(Some((address, Ok(stream)))) => {
                // Another connection may have pinned another address meanwhile.
                let chosen = record_working(main, address);
                return if chosen == address { Ok(stream) } else { TcpStream::connect(chosen).await };
            }
            Ok(Some((address, Err(error)))) if is_refusal(&error) && Some(address) == working => return Err(error),
            Ok(Some((_, Err(error)))) if is_refusal(&error) || failure.is_none() => failure = Some(error),
            Ok(Some(_)) => {}
            Ok(None) => break,
            Err(_elapsed) if are_all_dialed && failure.as_ref().is_some_and(is_refusal) => break,
            Err(_elapsed) => {}
        }
    }
    Err(failure.unwrap_or_else(|| ErrorKind::AddrNotAvailable.into()))
}

/// Returns the address to use, which is another one if that is pinned.
fn record_working(main: SocketAddr, address: SocketAddr) -> SocketAddr {
    let mut names = NAMES.lock();
    let chosen = names.values().find(|host| host.main == main).and_then(Host::pinned).unwrap_or(address);
    for host in names.values_mut().filter(|host| host.main == main) {
        host.working = Some(chosen);
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    fn look_up(name: &str, found: &[SocketAddr]) -> SocketAddr {
        record(name, found).unwrap()
    }

    #[test]
    fn machines_that_share_an_address_get_different_main_addresses() {
        let [shared, one, two] = ["127.0.9.1:1", "[::1]:1", "[::1]:2"].map(|text| text.parse().unwrap());
        for _ in 0..2 {
            assert_eq!(look_up("one.test", &[one, shared, one]), shared);
            assert_eq!(look_up("two.test", &[two, shared]), two);
            assert_eq!(look_up("alias.test", &[shared, one]), shared);
        }
        assert_eq!([all_addresses(shared), all_addresses(two)], [[shared, one], [two, shared]]);
        assert_eq!(all_addresses(look_up("two.test", &[two])), [two], "the name has lost an address");
    }

    #[tokio::test]
    async fn a_given_name_never_leads_to_two_nodes() {
        let several = ["127.0.9.4:1", "127.0.9.5:1"].map(|text| text.parse().unwrap());
        assert_eq!(record_given("round-robin.test", &several), several);
        assert_eq!(all_addresses(several[0]), [several[0]]);

        let first = TcpListener::bind("127.0.9.6:0").await.unwrap();
        let second = TcpListener::bind("127.0.9.7:0").await.unwrap();
        let mapped = format!("[::ffff:127.0.9.7]:{}", second.local_addr().unwrap().port());
        let addresses = [first.local_addr().unwrap(), mapped.parse().unwrap()];
        let [main] = record_given("dual.test", &addresses)[..] else { panic!("one main address") };
        assert_eq!(connect(main).await.unwrap().peer_addr().unwrap(), addresses[0]);
        assert_eq!(record_working(main, addresses[1]), addresses[0]);
        drop(first);
        assert_eq!(connect(main).await.unwrap_err().kind(), ErrorKind::ConnectionRefused);
    }

    #[tokio::test]
    async fn the_working_address_is_dialed_first_until_it_refuses() {
        let first = TcpListener::bind("127.0.9.2:0").await.unwrap();
        let second = TcpListener::bind("127.0.9.3:0").await.unwrap();
        let addresses = [&first, &second].map(|listener| listener.local_addr().unwrap());
        let main = look_up("moving.test", &addresses);
        let reached = async || connect(main).await.map(|stream| stream.peer_addr().unwrap()).map_err(|e| e.kind());
        assert_eq!(reached().await, Ok(addresses[0]));

        drop(first);
        assert_eq!(reached().await, Err(ErrorKind::ConnectionRefused));
        while all_addresses(main)[0] != addresses[1] {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let _first = TcpListener::bind(addresses[0]).await.unwrap();
        assert_eq!(reached().await, Ok(addresses[1]));
    }
}
