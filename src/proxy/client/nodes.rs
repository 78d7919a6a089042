//! Which node a client asks: the *node in use*.
//!
//! The first address is the *preferred* one, usually the node on the client's own machine. When that node fails, the
//! client uses the next address. Some seconds later it returns to the preferred node, but only after that node has
//! answered a test query. Otherwise real requests would time out after each return to a node that hangs with its
//! connections open.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// How long after the preferred node has failed it is tested again.
const TEST_AFTER: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(crate) struct Nodes {
    /// The addresses that the client was started with.
    given: Vec<SocketAddr>,
    /// The given addresses and those of the members, in the order in which they are tried.
    addresses: Vec<SocketAddr>,
    /// The position in `addresses` of the address in use.
    position: usize,
    preferred_failed_at: Instant,
    /// The node that was used before the client returned to the preferred one. It is tried first if the preferred node
    /// fails again.
    alternative: Option<SocketAddr>,
}

impl Nodes {
    pub(crate) fn new(given: Vec<SocketAddr>) -> Nodes {
        Nodes { addresses: given.clone(), given, position: 0, preferred_failed_at: Instant::now(), alternative: None }
    }

    pub(crate) fn current(&self) -> Option<SocketAddr> {
        self.addresses.get(self.position).copied()
    }

    fn is_using_preferred(&self) -> bool {
        self.position == 0
    }

    pub(super) fn all(&self) -> Vec<SocketAddr> {
        self.addresses.clone()
    }

    /// All addresses, in the order in which they are tried from now on.
    pub(super) fn in_turn(&self) -> Vec<SocketAddr> {
        let mut addresses = self.all();
        addresses.rotate_left(self.position);
        addresses
    }

    /// Use the next node, unless another request has already left the `failed` node.
    pub(super) fn leave(&mut self, failed: SocketAddr) {
        if self.current() != Some(failed) {
            return;
        }
        let mut next = (self.position + 1) % self.addresses.len();
        if self.is_using_preferred() {
            self.preferred_failed_at = Instant::now();
            let alternative = self.alternative.take();
            next = alternative.and_then(|address| self.position_of(address)).unwrap_or(next);
        }
        self.position = next;
    }

    /// Use `substitute`, unless a request has already left the `failed` node.
    pub(super) fn replace(&mut self, failed: SocketAddr, substitute: SocketAddr) {
        if self.current() == Some(failed) {
            // `leave` records when the preferred node has failed.
            self.leave(failed);
            self.position = self.position_of(substitute).unwrap_or(self.position);
        }
    }

    fn position_of(&self, address: SocketAddr) -> Option<usize> {
        self.addresses.iter().position(|known| *known == address)
    }

    pub(super) fn preferred_due_for_test(&self) -> Option<SocketAddr> {
        let is_due = !self.is_using_preferred() && self.preferred_failed_at.elapsed() >= TEST_AFTER;
        if is_due { self.addresses.first().copied() } else { None }
    }

    pub(super) fn return_if_working(&mut self, node: SocketAddr, works: bool) {
        // During the test, the list or the node in use may have changed.
        let still_applies = self.preferred_due_for_test() == Some(node);
        if works && still_applies {
            self.alternative = self.current();
            self.position = 0;
        } else {
            // A result that no longer applies only puts off the next test.
            self.preferred_failed_at = Instant::now();
        }
    }

    /// The client stays at the node in use if that node is still listed, and otherwise goes to the preferred node.
    pub(super) fn set_members(&mut self, members: &BTreeSet<SocketAddr>) {
        let current = self.current();
        self.addresses = in_order(&self.given, members);
        self.position = current.and_then(|address| self.position_of(address)).unwrap_or(0);
    }
}

#[cfg(test)]
impl Nodes {
    /// As if the preferred node had failed long ago.
    pub(super) fn let_time_pass(&mut self) {
        self.preferred_failed_at -= TEST_AFTER;
    }
}

/// The order in which addresses are tried. If no given address belongs to a member, the client reaches the nodes
/// through other addresses than they use among themselves. Then the given addresses come first.
fn in_order(given: &[SocketAddr], members: &BTreeSet<SocketAddr>) -> Vec<SocketAddr> {
    let (given_members, given_others): (Vec<_>, Vec<_>) = given.iter().partition(|address| members.contains(address));
    let learned = members.iter().filter(|address| !given.contains(address)).copied();
    if given_members.is_empty() {
        given_others.into_iter().chain(learned).collect()
    } else {
        given_members.into_iter().chain(learned).chain(given_others).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(n: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, n], 7700))
    }

    #[test]
    fn new_members_are_used_and_former_ones_come_last() {
        let order = |given: &[u8], members: &[u8]| {
            let given: Vec<_> = given.iter().map(|n| at(*n)).collect();
            in_order(&given, &members.iter().map(|n| at(*n)).collect())
        };
        assert_eq!(order(&[2, 1, 3], &[1, 2, 4, 5]), [2, 1, 4, 5, 3].map(at));
        assert_eq!(order(&[8, 9], &[1, 2]), [8, 9, 1, 2].map(at), "other addresses of the same nodes");

        let mut nodes = Nodes::new([2, 1, 3].map(at).into());
        nodes.leave(at(2));
        nodes.leave(at(1));
        assert_eq!(nodes.current(), Some(at(3)));
        nodes.leave(at(1));
        assert_eq!(nodes.current(), Some(at(3)), "another request has left it already");
        nodes.set_members(&BTreeSet::from([at(3), at(4)]));
        assert_eq!(nodes.current(), Some(at(3)), "it stays at the node that works");
        nodes.set_members(&BTreeSet::from([at(4)]));
        (0..3).for_each(|_| nodes.leave(nodes.current().unwrap()));
        assert!([1, 2, 3, 4].map(at).contains(&nodes.current().unwrap()));
    }

    #[test]
    fn the_preferred_node_is_used_again_once_it_has_passed_a_test() {
        let mut nodes = Nodes::new([1, 2, 3].map(at).into());
        nodes.leave(at(1));
        nodes.leave(at(2));
        assert_eq!(nodes.preferred_due_for_test(), None, "it has just failed");
        nodes.let_time_pass();
        assert_eq!(nodes.preferred_due_for_test(), Some(at(1)));
        nodes.return_if_working(at(1), false);
        assert_eq!((nodes.current(), nodes.preferred_due_for_test()), (Some(at(3)), None));
        nodes.let_time_pass();
        nodes.return_if_working(at(1), true);
        assert_eq!(nodes.current(), Some(at(1)));
        nodes.leave(at(1));
        assert_eq!(nodes.current(), Some(at(3)), "back to the one that worked");
    }
}
