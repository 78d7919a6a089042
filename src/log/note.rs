//! Notes: files of a few bytes beside the log, overwritten in place.
//!
//! A note may be lost, and after a power failure an older version may be back. So it holds only what a node can do without.

use super::Log;
use bytes::Bytes;
use std::io::{self, IoSlice};

const CLOCK: &str = "clock";
/// The note and its head fit in one sector, which a disk writes completely or not at all.
const NOTE_BYTES_MAX: usize = 256;
/// Bytes of the length of the note and of a checksum over length and note.
const HEAD_BYTES: usize = 8;

impl Log {
    /// The note about the clock.
    pub fn note(&self) -> Option<Bytes> {
        self.named_note(CLOCK)
    }

    pub fn write_note(&self, note: &[u8], durable: bool) -> io::Result<()> {
        self.write_named_note(CLOCK, note, durable)
    }

    /// `None` if it is missing or damaged.
    pub fn named_note(&self, name: &str) -> Option<Bytes> {
        let file = self.shared.disk.open(name).ok()?;
        let mut bytes = vec![0; file.length().ok()?.min((HEAD_BYTES + NOTE_BYTES_MAX) as u64) as usize];
        file.read_at(0, &mut bytes).ok()?;
        let (length, rest) = bytes.split_first_chunk::<4>()?;
        let (crc, rest) = rest.split_first_chunk::<4>()?;
        let note = rest.get(..u32::from_le_bytes(*length) as usize)?;
        (checksum(*length, note) == *crc).then(|| Bytes::copy_from_slice(note))
    }

    /// Overwrite a note. Unless `durable` is set, the previous one may be back after a power failure.
    pub fn write_named_note(&self, name: &str, note: &[u8], durable: bool) -> io::Result<()> {
        if note.len() > NOTE_BYTES_MAX {
            return Err(io::Error::other(format!(
                "a note of {} bytes, at most {NOTE_BYTES_MAX} are allowed",
                note.len()
            )));
        }
        let disk = &self.shared.disk;
        let (file, is_new) = match disk.open(name) {
            Ok(file) => (file, false),
            Err(_) => (disk.create(name)?, true),
        };
        let length = (note.len() as u32).to_le_bytes();
        let bytes = [&length, &checksum(length, note), note].concat();
        file.write_at(0, &mut [IoSlice::new(&bytes)])?;
        if durable {
            file.sync_data()?;
        }
        if is_new { disk.sync_dir() } else { Ok(()) }
    }
}

fn checksum(length: [u8; 4], note: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(&length), note).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::super::{Options, Threading};
    use super::*;
    use crate::disk::simulated::{SimulatedDisk, Survival};
    use std::sync::Arc;

    fn open(disk: &SimulatedDisk) -> Log {
        let options = Options { segment_bytes: 64 << 10, threading: Threading::Pumped, ..Options::default() };
        Log::open_on(Arc::new(disk.clone()), options).unwrap()
    }

    #[test]
    fn the_last_intact_note_is_read_and_a_damaged_one_is_ignored() {
        let disk = SimulatedDisk::new();
        let log = open(&disk);
        assert_eq!(log.note(), None);
        log.write_note(b"a longer one", true).unwrap();
        log.write_note(b"short", false).unwrap();
        assert_eq!(log.note().as_deref(), Some(&b"short"[..]));
        assert_eq!(open(&disk.kill()).note().as_deref(), Some(&b"short"[..]));
        let disk = disk.crash(Survival::Nothing);
        assert_eq!(open(&disk).note().as_deref(), Some(&b"a longer one"[..]));
        assert!(disk.flip_bit(CLOCK, 10, 0));
        assert_eq!(open(&disk).note(), None);
        assert!(log.write_note(&[0; NOTE_BYTES_MAX + 1], true).is_err());
    }
}
