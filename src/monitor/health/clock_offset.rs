//! How far the clock of a node is from that of the machine that asks.

use keelfs_proxy::ClusterClient;
use serde::Serialize;
use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant, UNIX_EPOCH};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct ClockOffset {
    /// Negative: the node is behind.
    pub ahead_ms: i64,
    /// How far the measurement may be off: half of its round trip.
    pub error_ms: u64,
}

impl ClockOffset {
    /// `None`: the node does not respond.
    pub async fn measure(client: &ClusterClient, address: SocketAddr, deadline: Instant) -> Option<ClockOffset> {
        let begun = Instant::now();
        let own_time_at_start = UNIX_EPOCH.elapsed().unwrap_or_default();
        let nodes_time = client.clock_of(address, deadline).await?;
        // Assume that the node read its clock in the middle of the round trip.
        let half_trip = begun.elapsed() / 2;
        let ahead_ms = nodes_time.as_millis() as i64 - (own_time_at_start + half_trip).as_millis() as i64;
        Some(ClockOffset { ahead_ms, error_ms: half_trip.as_millis() as u64 })
    }

    /// Whether the two clocks certainly differ by more than this.
    pub fn exceeds(self, limit: Duration) -> bool {
        Duration::from_millis(self.ahead_ms.unsigned_abs().saturating_sub(self.error_ms)) > limit
    }

    /// The same node, compared with another node instead of this machine.
    pub(super) fn relative_to(self, other: ClockOffset) -> ClockOffset {
        ClockOffset { ahead_ms: self.ahead_ms - other.ahead_ms, error_ms: self.error_ms + other.error_ms }
    }
}

/// Words for the middle of a sentence that compares two clocks: `2.0 hours ahead of`, or `0.7 s behind`.
impl fmt::Display for ClockOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (amount, unit) = match self.ahead_ms.unsigned_abs() as f64 / 1e3 {
            seconds if seconds < 3600.0 => (seconds, "s"),
            seconds if seconds < 86_400.0 => (seconds / 3600.0, "hours"),
            seconds => (seconds / 86_400.0, "days"),
        };
        write!(f, "{amount:.1} {unit} {}", if self.ahead_ms > 0 { "ahead of" } else { "behind" })
    }
}
