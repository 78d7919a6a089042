//! A disk in memory for tests. It can lose, tear and reorder unsynced writes, fail, fill up, and become damaged.
//!
//! A real disk cannot be made to lose power at a chosen write. For example, a test appends entries, lets the power fail
//! during the fifth change ([`SimulatedDisk::halt_after`]), and opens the log again on the result of
//! [`SimulatedDisk::crash`]. All acknowledged entries must still be there.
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

/// An open file of a simulated disk.
struct SimulatedFile {
    state: Arc<Mutex<DiskState>>,
    inode: u64,
}

impl SimulatedDisk {
    pub fn new() -> SimulatedDisk {
        SimulatedDisk::default()
    }

    /// Simulate a power failure. Returns a new disk with everything that was synced, and what `survival` selects of the
    /// rest. This disk is switched off.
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

    /// An independent disk with everything that was written, synced or not. Unlike [`kill`](Self::kill), this leaves
    /// the original on, so a test can damage many copies of one disk in different ways.
    pub fn copy(&self) -> SimulatedDisk {
        SimulatedDisk { state: Arc::new(Mutex::new(self.state.lock().next_process())) }
    }

    /// After `operations` more changes or syncs, the power fails during the next one.
    pub fn halt_after(&self, operations: u64) {
        self.state.lock().operations_left = Some(operations);
    }

    /// Whether the power has failed, or the process that used this disk was killed.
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
            // `now` is the content that the process reads.
            for content in [&mut inode.now, &mut inode.durable] {
                if let Some(byte) = content.get_mut(offset as usize) {
                    *byte ^= 1 << (bit % 8);
                    is_flipped = true;
                }
            }
            is_flipped
        })
    }

    /// Make the blocks of this range unreadable: reads fail with EIO. So do writes to a part of such a block, because
    /// Linux would have to read the rest; a write to the whole block makes it readable again. False if there is no such
    /// file.
    #[cfg(test)]
    pub(crate) fn make_unreadable(&self, name: &str, offset: u64, bytes: u64) -> bool {
        self.with_inode(name, |inode| {
            inode.unreadable.extend(blocks(offset, bytes));
            true
        })
    }

    /// Change a file, and return the result of `change`. False if the file does not exist.
    fn with_inode(&self, name: &str, change: impl FnOnce(&mut Inode) -> bool) -> bool {
        let mut state = self.state.lock();
        let Some(number) = state.names.get(name).copied() else { return false };
        let Some(inode) = state.inodes.get_mut(&number) else { return false };
        change(inode)
    }

    pub fn counters(&self) -> Counters {
        self.state.lock().counters
    }

    /// How often the faults that a test has injected, as with [`fail_write_after`](Self::fail_write_after), have taken
    /// effect.
    pub fn fired(&self) -> Fired {
        self.state.lock().fired
    }

    /// Written bytes that are not synced yet.
    pub fn unsynced_bytes(&self) -> u64 {
        self.state.lock().unsynced.iter().map(Change::written_bytes).sum()
    }

    /// Number of unsynced changes, where each sector of a write counts. Each may survive a crash without the others.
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
        // The name always gets a new inode, with the next unused number. So an existing file is replaced instead of
        // truncated, which is equivalent unless a process has the file open.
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
        // A limited capacity is an injected fault. It can take effect without any ENOSPC, because the caller may see
        // here that the disk is full, and then not write. So this call counts as an effect of the fault too.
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
        // As on XFS, the whole range must fit into the free space, even if the file has some of its blocks already.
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
        // This fails if the write covers only a part of an unreadable block (see `make_unreadable`).
        state.inodes.entry(self.inode).or_default().prepare_overwrite(offset, bytes.len() as u64)?;
        state.counters.writes += 1;
        state.counters.bytes_written += bytes.len() as u64;

        // A write that is planned to fail still writes its first half.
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
        // As on XFS, punching a hole needs a free block.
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
