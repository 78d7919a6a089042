//! Sidecar files: files of a few bytes beside the log, which are overwritten in place.
//!
//! They store small facts that are no part of Raft, such as the progress of the scrub. A file holds the length of its
//! content, a checksum over length and content, and the content.
//!
//! A sidecar file may be lost, and after a power failure an older version may be back. So it must hold only what a node
//! can do without.

use super::Log;
use bytes::Bytes;
use std::io::{self, ErrorKind, IoSlice};

const CLOCK: &str = "clock";
/// Small enough that the whole file fits in one sector, which a disk writes completely or not at all.
const CONTENT_BYTES_MAX: usize = 256;
const HEAD_BYTES: usize = 8;

impl Log {
    /// `None` if the file is missing or damaged.
    pub fn read_clock_file(&self) -> Option<Bytes> {
        self.read_sidecar(CLOCK).unwrap_or(None)
    }

    pub fn write_clock_file(&self, content: &[u8], durable: bool) -> io::Result<()> {
        self.write_sidecar(CLOCK, content, durable)
    }

    /// `None` if the file is missing, and an error if it is damaged.
    pub fn read_sidecar(&self, name: &str) -> io::Result<Option<Bytes>> {
        let file = match self.shared.disk.open(name) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let file_bytes = file.length()?.min((HEAD_BYTES + CONTENT_BYTES_MAX) as u64);
        let mut bytes = vec![0; file_bytes as usize];
        file.read_at(0, &mut bytes)?;
        let content =
            verified_content(&bytes).ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "it is damaged"))?;
        Ok(Some(Bytes::copy_from_slice(content)))
    }

    /// Unless `durable` is set, the previous content may be back after a power failure.
    pub fn write_sidecar(&self, name: &str, content: &[u8], durable: bool) -> io::Result<()> {
        if content.len() > CONTENT_BYTES_MAX {
            let why = format!("a note of {} bytes, at most {CONTENT_BYTES_MAX} are allowed", content.len());
            return Err(io::Error::other(why));
        }

        let disk = &self.shared.disk;
        let (file, is_new) = match disk.open(name) {
            Ok(file) => (file, false),
            // Usually the file is missing. If it exists, `create` empties it, which loses only the content to replace.
            Err(_) => (disk.create(name)?, true),
        };
        let length = (content.len() as u32).to_le_bytes();
        let bytes = [&length, &checksum(length, content), content].concat();
        file.write_at(0, &mut [IoSlice::new(&bytes)])?;

        if durable {
            file.sync_data()?;
        }
        // Only the write that creates the file syncs its name. It must do so even without `durable`, or a power failure
        // could lose the whole file after a later write that was meant to be durable.
        if is_new {
            disk.sync_dir()?;
        }
        Ok(())
    }
}

fn verified_content(bytes: &[u8]) -> Option<&[u8]> {
    // A write does not truncate the file, so the content may be followed by the rest of an earlier, longer one.
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    let (crc, rest) = rest.split_first_chunk::<4>()?;
    let content = rest.get(..u32::from_le_bytes(*length) as usize)?;
    (checksum(*length, content) == *crc).then_some(content)
}

fn checksum(length: [u8; 4], content: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(&length), content).to_le_bytes()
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
    fn the_last_intact_content_is_read_and_a_damaged_one_is_ignored() {
        let disk = SimulatedDisk::new();
        let log = open(&disk);
        assert_eq!(log.read_clock_file(), None);
        log.write_clock_file(b"a longer one", true).unwrap();
        log.write_clock_file(b"short", false).unwrap();
        assert_eq!(log.read_clock_file().as_deref(), Some(&b"short"[..]));
        assert_eq!(open(&disk.kill()).read_clock_file().as_deref(), Some(&b"short"[..]));
        let disk = disk.crash(Survival::Nothing);
        assert_eq!(open(&disk).read_clock_file().as_deref(), Some(&b"a longer one"[..]));
        assert!(disk.flip_bit(CLOCK, 10, 0));
        assert_eq!(open(&disk).read_clock_file(), None);
        assert!(log.write_clock_file(&[0; CONTENT_BYTES_MAX + 1], true).is_err());
    }
}
