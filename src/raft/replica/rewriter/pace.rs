//! The pause after a rewrite.
//!
//! Rewrites compete with the writes of clients, which must keep most of the bandwidth. So only one rewrite is in
//! flight, and a pause usually follows it.
//!
//! With a pause after every rewrite, a program could fragment a *busy* file, one that is being written, faster than the
//! leader defragments it. So each byte that clients write earns one byte of *credit*, which a rewrite of a busy file
//! spends to skip its pause.
//!
//! | the rewrite | the pause, as a multiple of the time that the rewrite took |
//! |---|---|
//! | is of a busy file, and the credit covers its bytes | 0 |
//! | otherwise, if it is urgent ([`Pace::is_urgent`]), or no client writes | 1 |
//! | otherwise | [`YIELDING_PAUSE_FACTOR`] |

use super::task::Rewriter;

const YIELDING_PAUSE_FACTOR: u32 = 4;
/// The *gain* of a rewrite is the bytes that it frees, plus a fixed amount for each extent that it saves. A rewrite is
/// *urgent* if it gains so many bytes for each hundred that it writes.
pub(super) const URGENT_GAIN_PERCENT: i64 = 150;
const CREDIT_BYTES_MAX: u64 = 256 << 20;

#[derive(Clone, Copy)]
pub(super) struct Pace {
    /// The rewrite gains much ([`URGENT_GAIN_PERCENT`]), or belongs to an evacuation.
    pub(super) is_urgent: bool,
    pub(super) is_busy: bool,
}

impl Pace {
    pub(super) const EVACUATION: Pace = Pace { is_urgent: true, is_busy: false };
}

impl Rewriter<'_> {
    /// Update the credit after a rewrite of so many bytes, and return the factor of the table above.
    pub(super) fn pause_factor(&mut self, bytes: u64, Pace { is_urgent, is_busy }: Pace) -> u32 {
        let log = &self.replica.parts.log;
        let applied = self.replica.state().applied();
        let previous = std::mem::replace(&mut self.last_rewrite, applied);
        // One of the entries from `previous` to `applied` is this rewrite, and the others count as written by clients.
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
