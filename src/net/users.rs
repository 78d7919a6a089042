//! Which users of this machine a port serves.
//!
//! A loopback address keeps other machines out, but no user of this machine. And a caller without a certificate may
//! read and change all files, whatever their modes are. So such a port serves only the users who could read the node's
//! data directory anyway.
//!
//! TCP does not tell who calls. But on loopback the caller's socket is in the same kernel, which finds it by its
//! addresses and reports its owner: see sock_diag(7). A kernel without the module `tcp_diag`, or a sandbox, has the
//! owner only in `/proc/net/tcp`. That is the second choice, because reading that file walks all sockets.

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with};
use std::fs;
use std::io::{Error, ErrorKind, Result};
use std::net::{IpAddr, SocketAddr};

// From linux/netlink.h, linux/sock_diag.h, linux/inet_diag.h and linux/in.h.
const NLM_F_REQUEST: u16 = 1;
const NLMSG_ERROR: u16 = 2;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const IPPROTO_TCP: u8 = 6;
const ALL_STATES: u32 = u32::MAX;
const INET_DIAG_NOCOOKIE: [u8; 8] = [0xff; 8];
/// The size of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
/// The size of `nlmsghdr` and `inet_diag_msg`, and the positions of the fields that are read.
const RESPONSE_BYTES: usize = 88;
const TYPE_AT: usize = 4;
const ERROR_AT: usize = 16;
const REMOTE_PORT_AT: usize = 22;
const UID_AT: usize = 80;
const INODE_AT: usize = 84;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Users {
    /// Whoever reaches the port. Callers must show a certificate, or the operator trusts them all.
    All,
    /// Root, and the user of this process. The port must be on a loopback address.
    Own,
}

impl Users {
    /// Fails unless the connection from `caller` to the port at `server` is that of such a user. The text of the error
    /// is meant for the caller.
    pub fn check(self, server: SocketAddr, caller: SocketAddr) -> Result<()> {
        if self == Users::All {
            return Ok(());
        }
        let found = reported_owner(caller, server).or_else(|_| listed_owner(caller, server));
        let found = found.map_err(|why| Error::other(format!("cannot find the caller's user in /proc/net: {why}")))?;
        let own = rustix::process::geteuid().as_raw();
        match found {
            Some(user) if user == 0 || user == own => Ok(()),
            Some(user) => {
                let served = if own == 0 { "root".into() } else { format!("root and user {own}") };
                let why = format!("without a certificate, this node serves only {served}, and not user {user}");
                Err(Error::new(ErrorKind::PermissionDenied, format!("{why}; use sudo, or a mount")))
            }
            None => Err(Error::new(ErrorKind::UnexpectedEof, "the caller has closed its socket")),
        }
    }
}

/// The user who has created the socket at `local` that is connected to `remote`. `None`: it was closed.
fn reported_owner(local: SocketAddr, remote: SocketAddr) -> Result<Option<u32>> {
    let kernel =
        socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, Some(netlink::SOCK_DIAG))?;
    send(&kernel, &request(local, remote), SendFlags::empty())?;
    // The kernel has responded within `send`.
    let mut response = [0; RESPONSE_BYTES];
    recv(&kernel, &mut response, RecvFlags::DONTWAIT)?;
    if u16::from_ne_bytes(field(&response, TYPE_AT)) == NLMSG_ERROR {
        return Err(Error::from_raw_os_error(-i32::from_ne_bytes(field(&response, ERROR_AT))));
    }

    // A closed socket has no inode, and is reported as root's. If it is gone altogether, the kernel reports a socket
    // that listens at `local` instead, and that has no remote port.
    let is_open = u32::from_ne_bytes(field(&response, INODE_AT)) != 0;
    let is_connected = u16::from_be_bytes(field(&response, REMOTE_PORT_AT)) == remote.port();
    Ok((is_open && is_connected).then(|| u32::from_ne_bytes(field(&response, UID_AT))))
}

fn request(local: SocketAddr, remote: SocketAddr) -> Vec<u8> {
    let family = if local.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let fields: &[&[u8]] = &[
        // `nlmsghdr`, without a sequence number and a sender
        &REQUEST_BYTES.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &[0; 8],
        // `inet_diag_req_v2`, without extensions
        &[family.as_raw() as u8, IPPROTO_TCP, 0, 0],
        &ALL_STATES.to_ne_bytes(),
        // `inet_diag_sockid`, without an interface
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &padded(local.ip()),
        &padded(remote.ip()),
        &[0; 4],
        &INET_DIAG_NOCOOKIE,
    ];
    fields.concat()
}

fn padded(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(address) => address.octets(),
    }
}

fn field<const BYTES: usize>(response: &[u8; RESPONSE_BYTES], at: usize) -> [u8; BYTES] {
    std::array::from_fn(|offset| response[at + offset])
}

fn listed_owner(local: SocketAddr, remote: SocketAddr) -> Result<Option<u32>> {
    let owner_in = |table: &str, local: SocketAddr, remote: SocketAddr| {
        let wanted = [as_listed(local), as_listed(remote)];
        table.lines().find_map(|line| {
            let columns: Vec<_> = line.split_whitespace().collect();
            let [_, local, remote, _, _, _, _, uid, _, inode, ..] = columns[..] else { return None };
            if wanted == [local, remote] && inode != "0" { uid.parse().ok() } else { None }
        })
    };
    if let Some(user) = owner_in(&fs::read_to_string("/proc/net/tcp")?, local, remote) {
        return Ok(Some(user));
    }
    // A socket of IPv6 can call an address of IPv4 too. A kernel without IPv6 lacks this table.
    let table = fs::read_to_string("/proc/net/tcp6").unwrap_or_default();
    Ok(owner_in(&table, as_ipv6(local), as_ipv6(remote)))
}

/// An address as the tables have it: in words of 32 bits, each in the byte order of this machine.
fn as_listed(address: SocketAddr) -> String {
    let bytes = padded(address.ip());
    let count = if address.is_ipv4() { 1 } else { 4 };
    let words = bytes.as_chunks().0[..count].iter().map(|word| format!("{:08X}", u32::from_ne_bytes(*word)));
    format!("{}:{:04X}", String::from_iter(words), address.port())
}

fn as_ipv6(address: SocketAddr) -> SocketAddr {
    match address {
        SocketAddr::V4(address) => (address.ip().to_ipv6_mapped(), address.port()).into(),
        SocketAddr::V6(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn only_an_open_and_connected_socket_has_an_owner() {
        let own = rustix::process::geteuid().as_raw();
        // Other sockets can shift the lines of a table between two reads, and so hide one.
        let listed = |local, remote| (0..3).find_map(|_| listed_owner(local, remote).unwrap());
        let check = |server: SocketAddr, called: SocketAddr| {
            let stream = TcpStream::connect(called).unwrap();
            let caller = stream.local_addr().unwrap();
            let caller = SocketAddr::new(caller.ip().to_canonical(), caller.port());
            assert_eq!(reported_owner(caller, server).unwrap(), Some(own));
            assert_eq!(listed(caller, server), Some(own));
            drop(stream);
            for (local, remote) in [(caller, server), (server, SocketAddr::new(server.ip(), 1))] {
                assert_eq!(reported_owner(local, remote).unwrap(), None);
                assert_eq!(listed(local, remote), None);
            }
        };
        let ipv4 = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = ipv4.local_addr().unwrap();
        check(server, server);
        // A machine may lack IPv6.
        if let Ok(ipv6) = TcpListener::bind("[::1]:0") {
            check(server, as_ipv6(server));
            check(ipv6.local_addr().unwrap(), ipv6.local_addr().unwrap());
        }
    }
}
