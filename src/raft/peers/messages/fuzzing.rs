//! The decoders of the messages between nodes, behind one function that fuzz tests call. No bytes from the network may
//! make a decoder panic.

use super::*;
use std::ops::Range;

/// Whether the message can be decoded as a request of its kind, or for some kinds as a response. A kind that is
/// not covered, such as [`INTRODUCE`], gives `false` like an unknown kind.
pub fn is_decodable(message: &Message) -> bool {
    fn is<T: DeserializeOwned>(message: &Message) -> bool {
        header::<T>(message).is_ok()
    }
    match message.kind {
        APPEND => append_request(message).is_ok(),
        VOTE | PRE_VOTE => is::<VoteRequest>(message),
        TRANSFER => is::<Transfer>(message),
        SNAPSHOT_BEGIN => header::<SnapshotBegin>(message).is_ok_and(|begin| begin.meta.snapshot_meta().is_ok()),
        SNAPSHOT_ITEMS => is::<SnapshotItems>(message) && items(message.body.clone()).is_ok(),
        SNAPSHOT_END | SNAPSHOT_PROGRESS | COVERED | HORIZON | LIVE_BYTES => is::<u64>(message),
        FETCH_BODIES => is::<Vec<u64>>(message) || is::<Vec<FetchedBody>>(message),
        DEAD_BODIES => is::<Vec<u64>>(message),
        FETCH_ENTRIES => {
            let entries = header(message).and_then(|packed| unpack(packed, message.body.clone()));
            is::<Range<u64>>(message) || entries.is_ok()
        }
        HASH_AT => is::<u64>(message) || is::<Option<u128>>(message),
        FETCH_STATE => is::<u64>(message) || is::<FetchedState>(message),
        FORMAT_READ => is::<u32>(message),
        TIME_PASSED => is::<u64>(message) || is::<Option<u64>>(message),
        _ => false,
    }
}
