//! One function for each decoder of untrusted bytes. None may panic, hang or allocate without bound, whatever its input
//! is. The property tests in this directory and the fuzz targets in `.fuzz/` call them. Most return whether the input
//! was valid.

use bytes::Bytes;
use keelfs_fs::{Ino, XattrMode, syntax};
use keelfs_log::disk::Disk;
use keelfs_log::simulated::SimulatedDisk;
use keelfs_log::{Log, Options, Threading};
use keelfs_net::Message;
use std::io::IoSlice;
use std::sync::Arc;

thread_local! {
    static RUNTIME: tokio::runtime::Runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
}

/// The first bytes on a connection.
pub fn frame(bytes: &[u8]) -> bool {
    RUNTIME.with(|runtime| runtime.block_on(keelfs_net::fuzz_frame(bytes)))
}

/// The message of a valid frame. The input is the kind, a byte that sets where the rest is split, the header and the
/// body.
pub fn message(bytes: &[u8]) -> bool {
    let [kind, cut, rest @ ..] = bytes else { return false };
    let (header, body) = rest.split_at(rest.len() * usize::from(*cut) / 255);
    let message = Message { kind: *kind, header: Bytes::copy_from_slice(header), body: Bytes::copy_from_slice(body) };
    keelfs_raft::fuzz_message(&message) | keelfs_protocol::fuzz_message(&message)
}

/// The command of a log entry.
pub fn command(bytes: &[u8]) -> bool {
    keelfs_raft::fuzz_command(&Bytes::copy_from_slice(bytes), 5)
}

/// A segment of the log, with the file name that its header claims. Opens the log and reads everything in it.
pub fn segment(bytes: &[u8]) -> bool {
    let sequence = bytes.get(12..16).and_then(|bytes| bytes.try_into().ok()).map_or(1, u32::from_le_bytes);
    log(&format!("{sequence:016}.seg"), bytes)
}

/// A snapshot file together with an empty log.
pub fn snapshot(bytes: &[u8]) -> bool {
    log("snapshot-00000000000000000001", bytes)
}

fn log(name: &str, bytes: &[u8]) -> bool {
    let disk = SimulatedDisk::new();
    let options = |seed| Options { segment_bytes: 96 << 10, cache_bytes: 0, seed, threading: Threading::Pumped };
    if name.starts_with("snapshot") {
        drop(Log::open_on(Arc::new(disk.clone()), options(1)));
    }
    let file = disk.create(name).expect("a file");
    file.write_at(0, &mut [IoSlice::new(bytes)]).expect("a write");
    let Ok(log) = Log::open_on(Arc::new(disk), options(2)) else { return false };
    let mut valid =
        log.open_snapshot().is_ok_and(|reader| reader.is_none_or(|reader| reader.into_iter().all(|i| i.is_ok())));
    let _ = (log.vote(), log.committed(), log.state(), log.verify_snapshot());
    let first = log.state().last_purged.map_or(0, |purged| purged.index.saturating_add(1));
    valid &= log.entries(first, u64::MAX, 1 << 20, true).is_ok();
    let mut next = log.next_stored(0);
    for _ in 0..100 {
        let Some(index) = next else { break };
        valid &= log.verify(index).is_ok();
        let _ = log.read_body(index, 0, log.body_length(index).unwrap_or(0));
        next = index.checked_add(1).and_then(|from| log.next_stored(from));
    }
    while log.pump() {}
    valid
}

/// The value of an attribute. The first byte selects the attribute.
pub fn attribute(bytes: &[u8]) -> bool {
    const NAMES: [&str; 8] = ["cas", "replace-if", "ttl", "expires", "default-ttl", "ephemeral", "version", "x"];
    let Some((which, value)) = bytes.split_first() else { return false };
    let name = format!("user.keelfs.{}", NAMES[usize::from(*which) % NAMES.len()]);
    syntax::set_attribute(Ino(2), name.as_bytes(), value, XattrMode::Any).is_ok()
}

/// Bytes of a cs733 client, in pieces whose length is the first byte. Returns the number of requests and errors.
pub fn cs733(bytes: &[u8]) -> usize {
    let Some((piece, rest)) = bytes.split_first() else { return 0 };
    keelfs_gateway::fuzz_requests(rest.chunks(usize::from(*piece).max(1)))
}
