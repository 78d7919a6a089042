//! A disk in memory for tests. It can lose, tear and reorder unsynced writes, fail, fill up, and become damaged.
//!
//! The disk is deterministic: what survives a crash follows from a [`Survival`] that the caller gives. A crash returns
//! a new disk with what survived, and switches the old disk *off*: its reads and writes fail from then on. So threads
//! of the crashed process that still run cannot change what the next process finds.
//!
//! Deliberately absent: time. Whoever simulates the clock also simulates slow disks.

mod crash;
mod state;

use std::io::{self, IoSlice};
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Disk, DiskFile};

pub use crash::Survival;
use state::{BLOCK_BYTES, Change, DiskState, Inode, PlannedError, blocks, switched_off};
pub use state::{Counters, Fired};

/// A simulated disk; clones share it.
#[derive(Clone, Default)]
pub struct SimulatedDisk {
    state: Arc<Mutex<DiskState>>,
}

struct SimulatedFile {
    state: Arc<Mutex<DiskState>>,
    inode: u64,
}

impl SimulatedDisk {
    pub fn new() -> SimulatedDisk {
        SimulatedDisk::default()
    }

    /// Simulate a power failure. Returns a new disk with everything that was synced, and what `survival` selects of the
    /// rest.
    pub fn crash(&self, survival: Survival) -> SimulatedDisk {
        let mut state = self.state.lock();
        state.off = true;
        SimulatedDisk { state: Arc::new(Mutex::new(state.after_crash(survival))) }
    }

    /// Simulate the death of the process alone. Returns a new disk with everything that was written, synced or not.
    /// This disk is switched off.
    pub fn kill(&self) -> SimulatedDisk {
        let mut state = self.state.lock();
        let next = state.next_process();
        state.off = true;
        SimulatedDisk { state: Arc::new(Mutex::new(next)) }
    }

    /// Like [`kill`](Self::kill), but leaves the original on.
    pub fn copy(&self) -> SimulatedDisk {
        SimulatedDisk { state: Arc::new(Mutex::new(self.state.lock().next_process())) }
    }

    /// After `operations` more changes or syncs, the power fails during the next one.
    pub fn halt_after(&self, operations: u64) {
        self.state.lock().operations_left = Some(operations);
    }

    pub fn is_off(&self) -> bool {
        self.state.lock().off
    }

    /// After `writes` more writes, the next one writes only half of its bytes and fails with this error number.
    pub fn fail_write_after(&self, writes: u64, errno: i32) {
        self.state.lock().failing_write = Some(PlannedError { after: writes, errno });
    }

    /// After `syncs` more syncs, the next one fails with this error number. As on Linux, the unsynced data then stays
    /// visible, later syncs succeed without writing it, and a crash loses it.
    pub fn fail_sync_after(&self, syncs: u64, errno: i32) {
        self.state.lock().failing_sync = Some(PlannedError { after: syncs, errno });
    }

    /// Make the next read panic, as a bug in its caller would.
    #[doc(hidden)]
    pub fn panic_in_next_read(&self) {
        self.state.lock().next_read_panics = true;
    }

    /// Limit the allocated bytes; beyond the limit, calls fail with ENOSPC. `None` removes the limit.
    ///
    /// The disk is as strict as XFS. A new name needs a free block, because the directory may grow. Punching a hole
    /// needs a free block too. Allocating a range needs free space for all of it, even if the file has its blocks
    /// already.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state.lock().capacity = bytes;
    }

    /// Flip one bit of a file, in the durable content and in what the process reads. False if there is no such byte.
    pub fn flip_bit(&self, name: &str, offset: u64, bit: u8) -> bool {
        self.with_inode(name, |inode| {
            let mut is_flipped = false;
            for content in [&mut inode.now, &mut inode.durable] {
                if let Some(byte) = content.get_mut(offset as usize) {
                    *byte ^= 1 << (bit % 8);
                    is_flipped = true;
                }
            }
            is_flipped
        })
    }

    /// Make reads of the blocks of this range fail with EIO, until they are overwritten completely. False if there is
    /// no such file.
    #[cfg(test)]
    pub(crate) fn make_unreadable(&self, name: &str, offset: u64, bytes: u64) -> bool {
        self.with_inode(name, |inode| {
            inode.unreadable.extend(blocks(offset, bytes));
            true
        })
    }

    /// False if the file does not exist.
    fn with_inode(&self, name: &str, change: impl FnOnce(&mut Inode) -> bool) -> bool {
        let mut state = self.state.lock();
        let Some(number) = state.names.get(name).copied() else { return false };
        let Some(inode) = state.inodes.get_mut(&number) else { return false };
        change(inode)
    }

    pub fn counters(&self) -> Counters {
        self.state.lock().counters
    }

    pub fn fired(&self) -> Fired {
        self.state.lock().fired
    }

    pub fn unsynced_bytes(&self) -> u64 {
        self.state.lock().unsynced.iter().map(Change::written_bytes).sum()
    }

    #[cfg(test)]
    pub(crate) fn unsynced_pieces(&self) -> u32 {
        self.state.lock().unsynced.iter().map(Change::pieces).sum()
    }

    /// The whole content of a file, as the process sees it.
    pub fn content(&self, name: &str) -> Option<Vec<u8>> {
        let state = self.state.lock();
        state.inodes.get(state.names.get(name)?).map(|inode| inode.now.clone())
    }
}

impl Disk for SimulatedDisk {
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let state = self.state.lock();
        let inode = *state.names.get(name).ok_or(io::ErrorKind::NotFound)?;
        Ok(Arc::new(SimulatedFile { state: self.state.clone(), inode }))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state.lock();
        state.check_name(name)?;
        // An existing file is replaced instead of truncated, which is equivalent unless a process has the file open.
        let inode = state.inodes.last_key_value().map_or(1, |(last, _)| last + 1);
        state.inodes.insert(inode, Inode::default());
        state.change(Change::Link { name: name.into(), inode })?;
        Ok(Arc::new(SimulatedFile { state: self.state.clone(), inode }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state.lock();
        let inode = *state.names.get(from).ok_or(io::ErrorKind::NotFound)?;
        state.check_name(to)?;
        state.change(Change::Rename { from: from.into(), to: to.into(), inode })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.state.lock();
        if !state.names.contains_key(name) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.change(Change::Unlink { name: name.into() })
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.state.lock().names.keys().cloned().collect())
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.state.lock().sync_names()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let mut state = self.state.lock();
        if state.capacity.is_some() {
            state.fired.free_space_reports += 1;
        }
        Ok(state.free_bytes())
    }

    fn path_of(&self, name: &str) -> String {
        name.into()
    }
}

impl DiskFile for SimulatedFile {
    fn preallocate(&self, bytes: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.free_bytes() < bytes {
            return Err(state.no_space());
        }
        state.change(Change::Extend { inode: self.inode, bytes })
    }

    fn write_at(&self, offset: u64, slices: &mut [IoSlice<'_>]) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(slices.iter().map(|slice| slice.len()).sum());
        for slice in slices.iter() {
            bytes.extend_from_slice(slice);
        }

        let mut state = self.state.lock();
        state.check_space(self.inode, offset, bytes.len() as u64)?;
        state.inodes.entry(self.inode).or_default().prepare_overwrite(offset, bytes.len() as u64)?;
        state.counters.writes += 1;
        state.counters.bytes_written += bytes.len() as u64;

        let result = state.check_write();
        if result.is_err() {
            bytes.truncate(bytes.len() / 2);
        }
        state.change(Change::Write { inode: self.inode, offset, bytes })?;
        result
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.off {
            return Err(switched_off());
        }
        if std::mem::take(&mut state.next_read_panics) {
            panic!("a planned panic of the simulated disk");
        }
        state.counters.bytes_read += buffer.len() as u64;
        let inode = state.inodes.get(&self.inode).ok_or(io::ErrorKind::NotFound)?;
        inode.check_readable(blocks(offset, buffer.len() as u64))?;
        let range = offset as usize..offset as usize + buffer.len();
        buffer.copy_from_slice(inode.now.get(range).ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.state.lock().sync(self.inode)
    }

    fn punch_hole(&self, offset: u64, bytes: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.free_bytes() < BLOCK_BYTES {
            return Err(state.no_space());
        }
        state.change(Change::Hole { inode: self.inode, offset, bytes })
    }

    fn length(&self) -> io::Result<u64> {
        let state = self.state.lock();
        let inode = state.inodes.get(&self.inode).ok_or(io::ErrorKind::NotFound)?;
        Ok(inode.now.len() as u64)
    }

    fn allocated(&self) -> io::Result<u64> {
        let state = self.state.lock();
        let inode = state.inodes.get(&self.inode).ok_or(io::ErrorKind::NotFound)?;
        Ok(inode.blocks.len() as u64 * BLOCK_BYTES)
    }
}
