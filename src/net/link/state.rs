//! What the clones of a link share, including its failed connection attempts.

use keelfs_base::limits::{FRAME_BODY_BYTES_MAX, FRAME_HEADER_BYTES_MAX};
use keelfs_base::telemetry::repeated::Repeated;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, Semaphore};

use super::arrivals::Arrivals;
use super::connection::Connection;
use crate::identity::{AdmissionCheck, Identity, NodeId};
use crate::message::{NetError, Purpose};

/// The most bytes of requests in flight on one link: queued, or sent and waiting for their responses.
pub(super) const IN_FLIGHT_BYTES_MAX: usize = 32 << 20;
/// A refused handshake usually happens again. So the next attempt comes after a pause, which doubles up to the maximum.
/// Calls fail at once until then.
const REFUSED_PAUSE: Duration = Duration::from_millis(100);
const REFUSED_PAUSE_MAX: Duration = Duration::from_secs(5);

// A request larger than `IN_FLIGHT_BYTES_MAX` would wait for space forever.
const _: () = assert!(IN_FLIGHT_BYTES_MAX > 2 * (FRAME_HEADER_BYTES_MAX + FRAME_BODY_BYTES_MAX));

pub(super) struct LinkState {
    pub(super) own: Identity,
    pub(super) address: SocketAddr,
    pub(super) expected: Option<NodeId>,
    pub(super) purpose: Purpose,
    /// Only on a link between nodes.
    pub(super) admission: Option<Arc<dyn AdmissionCheck>>,
    /// `None`: not connected.
    pub(super) connection: Arc<tokio::sync::Mutex<Option<Connection>>>,
    pub(super) failures: Mutex<Failures>,
    pub(super) refused: Repeated,
    /// One permit for each byte of the requests in flight.
    pub(super) in_flight: Arc<Semaphore>,
    pub(super) arrivals: Arc<Arrivals>,
    /// Ends the task of the connection.
    pub(super) abort: Arc<Notify>,
}

/// Failed connection attempts.
#[derive(Default)]
pub(super) struct Failures {
    count: u64,
    last: Option<NetError>,
    /// Refused handshakes in a row.
    refused_handshakes: u32,
    /// No new attempt before this time.
    retry_at: Option<Instant>,
}

/// How many attempts had failed when a call began to wait for the lock of [`LinkState::connection`].
pub(super) struct FailuresBefore(u64);

impl LinkState {
    pub(super) fn new(
        own: Identity,
        address: SocketAddr,
        expected: Option<NodeId>,
        purpose: Purpose,
        admission: Option<Arc<dyn AdmissionCheck>>,
    ) -> LinkState {
        LinkState {
            own,
            address,
            expected,
            purpose,
            admission,
            connection: Arc::default(),
            failures: Mutex::default(),
            refused: Repeated::default(),
            in_flight: Arc::new(Semaphore::new(IN_FLIGHT_BYTES_MAX)),
            arrivals: Arc::default(),
            abort: Arc::default(),
        }
    }

    pub(super) fn failures_so_far(&self) -> FailuresBefore {
        FailuresBefore(self.failures.lock().count)
    }

    /// Fail with the error of the last connection attempt, if this call should not make an attempt of its own.
    pub(super) fn check_may_connect(&self, before: FailuresBefore) -> Result<(), NetError> {
        let failures = self.failures.lock();
        let is_paused = failures.retry_at.is_some_and(|at| Instant::now() < at);
        // If each waiting call made its own attempt, they would time out one after the other.
        let has_failed_during_wait = failures.count != before.0;
        match &failures.last {
            Some(why) if has_failed_during_wait || is_paused => Err(why.clone()),
            _ => Ok(()),
        }
    }

    pub(super) fn reset_pause(&self) {
        self.failures.lock().refused_handshakes = 0;
    }

    pub(super) fn record_failure(&self, why: &NetError) {
        let mut failures = self.failures.lock();
        failures.count += 1;
        failures.last = Some(why.clone());
        if !why.is_failed_handshake() {
            failures.retry_at = None;
            failures.refused_handshakes = 0;
            return;
        }

        // The limit on the doublings prevents an overflow.
        let doublings = failures.refused_handshakes.min(16);
        let pause = REFUSED_PAUSE.saturating_mul(1 << doublings).min(REFUSED_PAUSE_MAX);
        failures.retry_at = Some(Instant::now() + pause);
        failures.refused_handshakes += 1;

        // A node has several links to each peer, and all would log the same. So only the `Control` link does.
        let is_between_nodes = self.admission.is_some();
        if is_between_nodes && self.purpose == Purpose::Control {
            // All refused handshakes of this link count as repetitions of one message, whatever their reasons.
            let kind_of_message = "";
            self.refused.warn(kind_of_message, why);
        }
    }
}
