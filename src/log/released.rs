//! Method names of earlier releases, kept so that programs that use the library still compile. New code should avoid
//! them, and call the method to which each of them forwards.

use crate::{Log, SnapshotId, SnapshotReader, StagedSnapshot, StorageError};
use bytes::Bytes;
use std::io;

#[doc(hidden)]
impl StorageError {
    pub fn again(&self) -> StorageError {
        self.duplicate()
    }
}

#[doc(hidden)]
impl Log {
    pub fn note(&self) -> Option<Bytes> {
        self.read_clock_file()
    }

    pub fn write_note(&self, content: &[u8], durable: bool) -> io::Result<()> {
        self.write_clock_file(content, durable)
    }

    pub fn named_note(&self, name: &str) -> Option<Bytes> {
        self.read_sidecar(name).unwrap_or(None)
    }

    pub fn write_named_note(&self, name: &str, content: &[u8], durable: bool) -> io::Result<()> {
        self.write_sidecar(name, content, durable)
    }

    pub fn reach(&self) -> u64 {
        self.highest_index()
    }
}

#[doc(hidden)]
impl StagedSnapshot {
    pub fn what(&self) -> &SnapshotId {
        self.id()
    }

    pub fn place(self) -> Result<u64, StorageError> {
        self.publish()
    }
}

#[doc(hidden)]
impl SnapshotReader {
    pub fn what(&self) -> SnapshotId {
        self.id()
    }
}
