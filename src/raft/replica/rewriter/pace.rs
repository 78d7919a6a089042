//! The pause after a rewrite.
//!
//! Clients must keep most of the bandwidth. So only one rewrite is in flight, and a pause usually follows it:
//!
//! | the rewrite | the pause, as a multiple of the time that the rewrite took |
//! |---|---|
//! | is of a file that is being written, and the credit covers it ([`CREDIT_BYTES_MAX`]) | 0 |
//! | otherwise, if it is urgent ([`URGENT_GAIN_PERCENT`]) or an evacuation, or no client writes | 1 |
//! | otherwise | [`YIELDING_PAUSE_FACTOR`] |

use super::task::Rewriter;

/// The factor of the long pause, which leaves the bandwidth to clients that write.
const YIELDING_PAUSE_FACTOR: u32 = 4;
/// The *gain* of a rewrite is the bytes that it frees, plus a fixed amount for each extent that it saves. A rewrite is
/// *urgent* if it gains so many bytes for each hundred that it writes.
pub(super) const URGENT_GAIN_PERCENT: i64 = 150;
/// With a pause after each rewrite, a program could fragment its file faster than the leader defragments it. So each
/// byte that clients write earns a *credit*: one byte of a busy file may be rewritten without a pause. At most so much
/// credit is saved up.
const CREDIT_BYTES_MAX: u64 = 256 << 20;

/// What decides the pause after a rewrite.
#[derive(Clone, Copy)]
pub(super) struct Pace {
    /// See [`URGENT_GAIN_PERCENT`].
    pub(super) is_urgent: bool,
    /// The file is being written.
    pub(super) is_busy: bool,
}

impl Rewriter<'_> {
    /// Update the credit after a rewrite of so many bytes. Returns the length of the pause after the rewrite, as a
    /// multiple of the time that the rewrite took.
    pub(super) fn pause_factor(&mut self, bytes: u64, Pace { is_urgent, is_busy }: Pace) -> u32 {
        let log = &self.replica.parts.log;
        let applied = self.replica.state().applied();
        let previous = std::mem::replace(&mut self.last_rewrite, applied);
        // What the log has gained between the two rewrites, apart from this rewrite, was written by clients.
        let since_previous = log.bytes_since(previous.0);
        let since_applied = log.bytes_since(applied.0);
        let bytes_of_clients = since_previous.saturating_sub(since_applied + bytes);
        self.credit_bytes = CREDIT_BYTES_MAX.min(self.credit_bytes + bytes_of_clients);
        if is_busy && self.credit_bytes >= bytes {
            self.credit_bytes -= bytes;
            return 0;
        }
        // Without clients, this rewrite would be the only entry since the previous one.
        let do_clients_write = applied.0 > previous.0 + 1;
        if do_clients_write && !is_urgent { YIELDING_PAUSE_FACTOR } else { 1 }
    }
}
