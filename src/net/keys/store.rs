//! The file `ledger`, which keeps the [`Ledger`] across restarts. Without the file, a machine that restarts would
//! accept revoked certificates again until it has asked a node.
//!
//! A node keeps the whole ledger in its data directory. Other processes keep only the revocations, in their certificate
//! directory. The file has a line that names the format, the CRC-32C of the rest, and the entries.

use super::files::{Result, failed};
use super::ledger::{Entry, Ledger, LedgerPart};
use keelfs_base::{codec, durable};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const LEDGER: &str = "ledger";
const FORMAT_LINE: &[u8] = b"keelfs-ledger-1\n";

#[derive(Clone)]
pub(super) struct LedgerFile {
    pub(super) directory: PathBuf,
    pub(super) part: LedgerPart,
    /// The [digest](Ledger::digest) of `part` when it was last loaded or saved, or 0, the digest of an empty ledger.
    pub(super) saved_digest: u64,
}

impl LedgerFile {
    /// Blocks until the new file is durable.
    pub(super) fn write(&self, ledger: &Ledger) -> Result<()> {
        match self.part {
            LedgerPart::All => write(&self.directory, &ledger.entries(LedgerPart::All)),
            LedgerPart::Revocations => write_shared(&self.directory, ledger.clone()),
        }
    }
}

/// Several processes use a certificate directory, and each may have learned other revocations. So the file is merged
/// with `ledger`, under a lock.
fn write_shared(directory: &Path, mut ledger: Ledger) -> Result<()> {
    // Otherwise a command that runs as root would leave a file that belongs to root in the certificate directory of an
    // ordinary user.
    let owner = directory.metadata().map_err(|why| failed("read", directory, &why))?.uid();
    if owner != rustix::process::geteuid().as_raw() {
        return Err(failed("write to", directory, &"it belongs to another user"));
    }
    // Do not wait for the lock. Revocations that are not saved now are fetched from a node again by the next process.
    let lock = durable::try_lock(directory).map_err(|why| failed("lock", directory, &why))?;
    let _lock = lock.ok_or_else(|| failed("lock", directory, &"another process writes there"))?;

    for entry in read(directory)? {
        // The ledger refuses the entries of a CA that is no longer trusted. They vanish from the file.
        let _ = ledger.add(entry);
    }
    write(directory, &ledger.entries(LedgerPart::Revocations))
}

fn write(directory: &Path, entries: &Vec<Entry>) -> Result<()> {
    let file = directory.join(LEDGER);
    let encoded = codec::encode(LEDGER, entries).map_err(|why| failed("write", &file, &why))?;
    let bytes = [FORMAT_LINE, &crc32c::crc32c(&encoded).to_le_bytes(), &encoded].concat();
    durable::replace(&file, &bytes, 0o644).map_err(|why| failed("write", &file, &why))
}

/// A missing file has no entries. A damaged file is an error, because revoked certificates would work again.
pub(super) fn read(directory: &Path) -> Result<Vec<Entry>> {
    let file = directory.join(LEDGER);
    let damaged = "it is damaged. Delete it: this machine then learns the revocations from the other nodes";
    match std::fs::read(&file) {
        Ok(bytes) => decode(&bytes).ok_or_else(|| failed("use", &file, &damaged)),
        Err(why) if why.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(why) => Err(failed("read", &file, &why)),
    }
}

fn decode(bytes: &[u8]) -> Option<Vec<Entry>> {
    let (checksum, entries) = bytes.strip_prefix(FORMAT_LINE)?.split_first_chunk()?;
    if u32::from_le_bytes(*checksum) != crc32c::crc32c(entries) {
        return None;
    }
    codec::decode(LEDGER, entries).ok()
}
