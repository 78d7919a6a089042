// The one source of ports for nodes in tests. Unit tests and examples in `src` include this file.
//
// A node binds its port itself, and again after each restart. So the ports lie below the range from which the kernel
// assigns ports, in blocks. A test claims a block, against all processes, by listening on the block's last port.

use std::cell::RefCell;
use std::hash::{BuildHasher, RandomState};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

const FIRST_PORT: u16 = 12_000;
const BLOCKS: u16 = 300;
const BLOCK_PORTS: u16 = 50;

thread_local! {
    static CLAIMS: RefCell<Vec<TcpListener>> = const { RefCell::new(Vec::new()) };
}

/// The first of 49 free ports in a row. They belong to the calling thread, which must be that of the test, until it ends.
pub fn free_ports() -> u16 {
    // Not the block that was just returned: a mount that is ending may still call its former nodes.
    let first_block = RandomState::new().hash_one(()) as u16 % BLOCKS;
    for block in (first_block..BLOCKS).chain(0..first_block) {
        let first = FIRST_PORT + block * BLOCK_PORTS;
        let last = first + BLOCK_PORTS - 1;
        let Ok(claim) = TcpListener::bind(on_loopback(last)) else { continue };
        if (first..last).all(is_free) {
            CLAIMS.with_borrow_mut(|claims| claims.push(claim));
            return first;
        }
    }
    panic!("no block of ports from {FIRST_PORT} on is free");
}

/// Like [`free_ports`], for one address.
pub fn free_address() -> SocketAddr {
    on_loopback(free_ports())
}

/// A program that another test starts holds a copy of the probe for a moment. So the probe must not listen: its copy
/// would keep the port from the node.
fn is_free(port: u16) -> bool {
    let probe = tokio::net::TcpSocket::new_v4().expect("a socket");
    probe.set_reuseaddr(true).expect("an option");
    probe.bind(on_loopback(port)).is_ok()
}

fn on_loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}
