//! Keeps the lease of a client that keeps answers: asks its node again and again for what to drop.

use super::Client;
use super::cache::Cache;
use keelfs_protocol::{NameSession, TryError};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::sleep;

/// Each change waits for each lease, but a client loses its whole cache with its lease. So a client gives its lease back
/// when it has asked nothing for this time, and has been told of changes so often since.
const IDLE_TIME: Duration = Duration::from_secs(10);
const IDLE_INVALIDATIONS: u32 = 100;
/// The same in a quiet cluster, where a lease costs only its renewals.
const QUIET_IDLE_TIME: Duration = Duration::from_secs(60 * 60);
/// The pause after the node has given no lease.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// The pause after a node of an earlier release, which gives none.
const UNSUPPORTED_FOR: Duration = Duration::from_secs(5);

/// Keep the lease of a client until its cache is dropped.
pub(crate) async fn maintain(client: Client, cache: Weak<Cache>, wanted: Arc<Notify>) {
    loop {
        wanted.notified().await;
        let (Some(cache), Some(node)) = (cache.upgrade(), client.address()) else { return };
        // A node forgets nothing of an earlier lease if this one has a number of its own.
        let number = uuid::Uuid::new_v4().as_u128() as u64;
        let pause = hold(&client, &cache, node, number).await;
        cache.end();
        // What the client had is dropped, so the node need not wait for it.
        let _ = client.renew_lease(node, number, None).await;
        drop(cache);
        sleep(pause).await;
    }
}

/// Hold a lease of this node as long as it is used. Returns how long to wait before the next one.
async fn hold(client: &Client, cache: &Cache, node: SocketAddr, number: u64) -> Duration {
    let (mut dropped, mut is_new, mut last_used) = (0, true, Instant::now());
    let mut named = None;
    let mut invalidations = 0;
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
        if !cache.apply_renewal(node, &renewal, sent, is_new) {
            return Duration::ZERO;
        }
        if let Some(delay) = cache.delay.get() {
            delay().await;
        }
        (dropped, is_new) = (renewal.invalidation.through, false);
        if cache.was_used() {
            last_used = sent;
            invalidations = 0;
        } else if renewal.invalidation.objects.is_none_or(|objects| !objects.is_empty()) {
            invalidations += 1;
        }
        let idle_time = if invalidations < IDLE_INVALIDATIONS { QUIET_IDLE_TIME } else { IDLE_TIME };
        if last_used.elapsed() >= idle_time || client.address() != Some(node) {
            return Duration::ZERO;
        }
        if let Some((session, first)) = cache.next_change().filter(|(session, _)| named != Some(*session)) {
            named = Some(session);
            // This only saves time, and nodes of earlier releases refuse it.
            let (client, request) = (client.clone(), move |_| NameSession { client: number, session, first });
            tokio::spawn(async move { client.ask_at(node, request, Instant::now() + IDLE_TIME).await });
        }
    }
}
