//! A program that reads and writes all over one file, as a database does. Its reads pass queued writes, and come from a
//! cache that outlasts its writes. Each must still return what a plain array of bytes has.

use crate::os::Rng;
use bytes::Bytes;
use keelfs_fs::{AttributeChanges, Command, Credentials, Ino};
use keelfs_proxy::{Failure, Proxy};
use std::ops::Range;
use std::time::Instant;

const BLOCK_BYTES: u64 = 4096;

pub struct Database {
    file: Ino,
    content: Vec<u8>,
}

impl Database {
    /// `file` is empty.
    pub fn new(file: Ino) -> Database {
        Database { file, content: Vec::new() }
    }

    /// Make one change, rarely through the `other` client. After a failure, the content is unknown.
    pub async fn change(&mut self, own: &Proxy, other: &Proxy, rng: &mut Rng, end: Instant) -> Result<(), Failure> {
        let ino = self.file;
        let range = near_border(rng);
        let offset = range.start as u64;
        let length = range.len() as u32;
        let data = Bytes::from(vec![rng.any() as u8; range.len()]);
        let (proxy, command, body) = match rng.below(40) {
            0 => {
                self.content.resize(range.start, 0);
                let changes = AttributeChanges { size: Some(offset), ..AttributeChanges::default() };
                (own, Command::SetAttributes { ino, changes }, Bytes::new())
            }
            1..4 => {
                self.content.extend_from_slice(&data);
                (own, Command::Append { ino, length }, data)
            }
            choice => {
                self.content.resize(self.content.len().max(range.end), 0);
                self.content[range].copy_from_slice(&data);
                (if choice == 4 { other } else { own }, Command::Write { ino, offset, length }, data)
            }
        };
        proxy.submit(Credentials::default(), command, body, end).await.map(drop)
    }

    /// Read once. Returns the range if its bytes are wrong.
    pub async fn wrong_read(&self, own: &Proxy, rng: &mut Rng, end: Instant) -> Option<Range<usize>> {
        let range = near_border(rng);
        let bytes = own.read(self.file, range.start as u64, range.len() as u32, end).await.ok()?;
        let size = self.content.len();
        let expected = &self.content[range.start.min(size)..range.end.min(size)];
        (bytes != expected).then_some(range)
    }
}

/// A whole block, or a few bytes before, across or after the border of two blocks.
fn near_border(rng: &mut Rng) -> Range<usize> {
    let border = (1 + rng.below(5)) * BLOCK_BYTES;
    if rng.chance(25) {
        return border as usize..(border + BLOCK_BYTES) as usize;
    }
    let start = border - 8 + 4 * rng.below(4);
    let length = 4 + 4 * rng.below(3);
    start as usize..(start + length) as usize
}
