//! The task that keeps the lease of a client with a [cache](super::cache).
//!
//! The task asks for a lease when a query finds none. Then it sends one `RenewLease` after the other. Each request
//! waits at the node until there is something to invalidate, or the lease must be extended. For example, another client
//! writes to a file. The node responds with the file's inode, and the client drops its answers about that file. The
//! client's next request confirms that, and only then can the write complete.
//!
//! The lease ends when the node does not renew it, when the client moves to another node or is idle, and when the
//! outcome of an own change is unknown. The cached answers are not used again after that.

use super::Client;
use super::cache::Cache;
use keelfs_protocol::{NameSession, TryError};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::sleep;

/// Each change in the cluster waits for each lease, but a client loses its whole cache with its lease. So a client
/// gives its lease back when it has not used its cache for `IDLE_TIME`, and has got `IDLE_INVALIDATIONS` invalidations
/// meanwhile.
const IDLE_TIME: Duration = Duration::from_secs(10);
const IDLE_INVALIDATIONS: u32 = 100;
/// With fewer invalidations, the lease costs only its renewals. Then the client gives it back after this idle time.
const QUIET_IDLE_TIME: Duration = Duration::from_secs(60 * 60);
/// The pause after the node has given no lease.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// The pause after a node of an earlier release has refused the request.
const UNSUPPORTED_FOR: Duration = Duration::from_secs(5);

/// Get a lease whenever one is `wanted`, and hold it. Runs until the cache is dropped.
pub(crate) async fn maintain(client: Client, cache: Weak<Cache>, wanted: Arc<Notify>) {
    loop {
        wanted.notified().await;
        let Some(cache) = cache.upgrade() else { return };
        let Some(node) = client.address() else { return };
        // Each lease has a new number, so that it does not replace what the node still knows of an earlier lease.
        let number = uuid::Uuid::new_v4().as_u128() as u64;
        let pause = hold(&client, &cache, node, number).await;

        cache.end();
        // Give the lease back, so that changes need not wait for it to run out.
        let _ = client.renew_lease(node, number, None).await;
        drop(cache);
        sleep(pause).await;
    }
}

/// Hold the lease with this number as long as it is used. Returns how long to wait before asking for the next lease.
async fn hold(client: &Client, cache: &Cache, node: SocketAddr, number: u64) -> Duration {
    let mut is_new = true;
    // The last invalidation that the cache has applied, which the next request confirms.
    let mut dropped = 0;
    let mut last_used = Instant::now();
    let mut invalidations_since_use = 0;
    let mut named_session = None;
    loop {
        let sent = Instant::now();
        let renewal = match client.renew_lease(node, number, Some(dropped)).await {
            Ok(renewal) => renewal,
            Err(TryError::Unsupported) => return UNSUPPORTED_FOR,
            Err(_) => return RETRY_AFTER,
        };
        if renewal.lease_us == 0 {
            return RETRY_AFTER;
        }

        let continues = cache.apply_renewal(node, &renewal, sent, is_new);
        if !continues {
            return Duration::ZERO;
        }
        if let Some(delay) = cache.delay.get() {
            delay().await;
        }
        dropped = renewal.invalidation.through;
        is_new = false;

        // Give the lease back if the client is idle, or has moved to another node.
        let was_used = cache.take_is_used();
        if was_used {
            last_used = sent;
            invalidations_since_use = 0;
        } else if renewal.invalidation.objects.is_none_or(|objects| !objects.is_empty()) {
            invalidations_since_use += 1;
        }
        let idle_time = if invalidations_since_use < IDLE_INVALIDATIONS { QUIET_IDLE_TIME } else { IDLE_TIME };
        if last_used.elapsed() >= idle_time || client.address() != Some(node) {
            return Duration::ZERO;
        }

        if let Some((session, first)) = cache.next_change()
            && named_session != Some(session)
        {
            named_session = Some(session);
            name_session(client.clone(), node, NameSession { client: number, session, first });
        }
    }
}

/// Tell the node that this client needs no invalidations for its own commands. That only saves time, and nodes of
/// earlier releases refuse the request. So nobody waits for the response.
fn name_session(client: Client, node: SocketAddr, request: NameSession) {
    tokio::spawn(async move { client.ask_at(node, |_| request, Instant::now() + IDLE_TIME).await });
}
