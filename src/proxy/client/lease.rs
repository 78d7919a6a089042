//! The task that keeps a client's lease, under which it uses its [cache](super::cache).
//!
//! The task asks for a lease when a query finds none. Then it sends one `RenewLease` after the other. Each request
//! waits at the node until there is something to invalidate, or the lease must be extended. For example, another client
//! writes to a file. The node responds with the file's inode, and the client drops its answers about that file. The
//! client's next request confirms that, and only then can the write complete.

use super::ClusterClient;
use super::cache::{Cache, LeaseStatus, RenewalKind};
use super::idleness::Idleness;
use keelfs_protocol::{NameSession, TryError};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::sleep;

const RETRY_AFTER: Duration = Duration::from_millis(100);
const UNSUPPORTED_FOR: Duration = Duration::from_secs(5);
const NAMING_TIME: Duration = Duration::from_secs(10);

enum LeaseEnd {
    NotRenewed,
    /// The node has refused the request, as one of an earlier release does.
    Unsupported,
    /// An own change has got no reply.
    Abandoned,
    /// The client is idle, or has moved to another node.
    NoLongerNeeded,
}

impl LeaseEnd {
    fn pause_before_next_lease(self) -> Duration {
        match self {
            LeaseEnd::NotRenewed => RETRY_AFTER,
            LeaseEnd::Unsupported => UNSUPPORTED_FOR,
            LeaseEnd::Abandoned | LeaseEnd::NoLongerNeeded => Duration::ZERO,
        }
    }
}

/// Get a lease whenever `lease_wanted` is notified, and hold it. Ends if the cache was dropped, or if the client's node
/// is in this process.
pub(crate) async fn maintain(client: ClusterClient, cache: Weak<Cache>, lease_wanted: Arc<Notify>) {
    let mut idleness = Idleness::new(Instant::now());
    loop {
        lease_wanted.notified().await;
        let Some(cache) = cache.upgrade() else { return };
        let Some(node) = client.address() else { return };
        // Each lease gets a new number, because the node may still have its record of the previous lease, and would
        // take the same number as a renewal of that.
        let number = uuid::Uuid::new_v4().as_u128() as u64;
        idleness.begin_lease(Instant::now());
        let end = renew_while_needed(&client, &cache, node, number, &mut idleness).await;

        cache.end_lease();
        // Changes then need not wait for the lease to run out.
        client.give_lease_back(node, number).await;
        drop(cache);
        sleep(end.pause_before_next_lease()).await;
    }
}

async fn renew_while_needed(
    client: &ClusterClient,
    cache: &Cache,
    node: SocketAddr,
    number: u64,
    idleness: &mut Idleness,
) -> LeaseEnd {
    let mut kind = RenewalKind::First;
    // The cache has applied the invalidations up to this log index, which the next request confirms.
    let mut dropped_through = 0;
    let mut named_session = None;
    loop {
        let sent = Instant::now();
        let (renewal, cost) = match client.renew_lease(node, number, dropped_through).await {
            Ok((renewal, cost)) if renewal.lease_us > 0 => (renewal, cost),
            Err(TryError::Unsupported) => return LeaseEnd::Unsupported,
            Ok(_) | Err(_) => return LeaseEnd::NotRenewed,
        };
        idleness.record_renewal(&renewal.invalidation, cost);
        if cache.apply_renewal(node, &renewal, sent, kind) == LeaseStatus::Abandoned {
            return LeaseEnd::Abandoned;
        }
        // The next request confirms the invalidation, and so must wait.
        if let Some(delay) = cache.delay.get() {
            delay().await;
        }
        dropped_through = renewal.invalidation.through;
        kind = RenewalKind::Later;

        if cache.take_is_used() {
            idleness.record_use(sent);
        }
        if idleness.should_return_lease(Instant::now()) || client.address() != Some(node) {
            return LeaseEnd::NoLongerNeeded;
        }

        if let Some((session, first)) = cache.next_sequence()
            && named_session != Some(session)
        {
            named_session = Some(session);
            name_session(client.clone(), node, NameSession { client: number, session, first });
        }
    }
}

/// This only saves time, and nodes of earlier releases refuse the request. So nobody waits for the response.
fn name_session(client: ClusterClient, node: SocketAddr, request: NameSession) {
    tokio::spawn(async move { client.ask_at(node, |_| request, Instant::now() + NAMING_TIME).await });
}
