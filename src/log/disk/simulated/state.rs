//! The content of a simulated disk: what the process sees, what is durable, and the changes between the two.
//!
//! A test may open the log on the disk several times, with a crash or a kill in between. Each such use is a *process*.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

/// The unit in which space is allocated, and in which a file becomes unreadable.
pub const BLOCK_BYTES: u64 = 4096;
/// A crash keeps or loses a sector as a whole.
const SECTOR_BYTES: u64 = 512;
const UNBOUNDED_FREE_BYTES: u64 = 1 << 50;

/// Calls and bytes so far, for the current process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Calls that change anything, including syncs.
    pub operations: u64,
    pub writes: u64,
    pub bytes_written: u64,
    pub syncs: u64,
    pub bytes_read: u64,
}

/// How often the requested faults have taken effect, for all processes on this disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fired {
    pub failed_writes: u64,
    pub failed_syncs: u64,
    /// Calls that failed with ENOSPC.
    pub full: u64,
    /// Calls that asked for the free space while the disk had a limited capacity. A process can find a full disk in
    /// this way too, without ever getting ENOSPC.
    pub free_space_reports: u64,
    /// Power failures during a change or a sync.
    pub halts: u64,
}

#[derive(Clone, Default)]
pub struct Inode {
    /// The content that the process sees.
    pub now: Vec<u8>,
    /// The content that certainly survives a crash.
    pub durable: Vec<u8>,
    /// Allocated blocks, as the process sees them.
    pub blocks: BTreeSet<u64>,
    pub unreadable: BTreeSet<u64>,
}

#[derive(Clone)]
pub enum Change {
    Write {
        inode: u64,
        offset: u64,
        bytes: Vec<u8>,
    },
    /// Allocate the first `bytes` of the file, and extend it to that length if it is shorter.
    Extend {
        inode: u64,
        bytes: u64,
    },
    Hole {
        inode: u64,
        offset: u64,
        bytes: u64,
    },
    Link {
        name: String,
        inode: u64,
    },
    /// The name `from` alone would not identify the file: a crash may keep the rename, but lose the earlier change that
    /// gave the file that name.
    Rename {
        from: String,
        to: String,
        inode: u64,
    },
    Unlink {
        name: String,
    },
}

#[derive(Clone, Copy)]
pub struct PlannedError {
    /// The number of calls that still succeed before the failure.
    pub after: u64,
    pub errno: i32,
}

#[derive(Clone, Default)]
pub struct DiskState {
    pub inodes: BTreeMap<u64, Inode>,
    /// The names that the process sees, with their inode numbers.
    pub names: BTreeMap<String, u64>,
    /// The names at the last sync of the directory.
    pub durable_names: BTreeMap<String, u64>,
    /// In the order of the calls.
    pub unsynced: Vec<Change>,
    pub counters: Counters,
    pub fired: Fired,
    /// The power has failed or the process was killed, so reads, changes and syncs fail.
    pub off: bool,
    /// The number of operations that still succeed before the power fails.
    pub operations_left: Option<u64>,
    pub failing_write: Option<PlannedError>,
    pub failing_sync: Option<PlannedError>,
    pub next_read_panics: bool,
    /// The most bytes that may be allocated.
    pub capacity: Option<u64>,
}

impl Change {
    /// The inode whose content changes; `None` for changes of names.
    pub fn inode(&self) -> Option<u64> {
        match self {
            Change::Write { inode, .. } | Change::Extend { inode, .. } | Change::Hole { inode, .. } => Some(*inode),
            _ => None,
        }
    }

    #[cfg(test)]
    pub fn pieces(&self) -> u32 {
        match self {
            Change::Write { offset, bytes, .. } => sectors(*offset, bytes).len() as u32,
            _ => 1,
        }
    }

    pub(crate) fn written_bytes(&self) -> u64 {
        match self {
            Change::Write { bytes, .. } => bytes.len() as u64,
            _ => 0,
        }
    }
}

fn write(content: &mut Vec<u8>, offset: u64, bytes: &[u8]) {
    let end = offset as usize + bytes.len();
    if content.len() < end {
        content.resize(end, 0);
    }
    content[offset as usize..end].copy_from_slice(bytes);
}

fn punch(content: &mut [u8], offset: u64, bytes: u64) {
    let start = (offset as usize).min(content.len());
    let end = ((offset + bytes) as usize).min(content.len());
    content[start..end].fill(0);
}

impl Inode {
    pub(crate) fn apply_durable(&mut self, change: &Change) {
        match change {
            Change::Write { offset, bytes, .. } => write(&mut self.durable, *offset, bytes),
            Change::Extend { bytes, .. } if self.durable.len() < *bytes as usize => {
                self.durable.resize(*bytes as usize, 0)
            }
            Change::Hole { offset, bytes, .. } => punch(&mut self.durable, *offset, *bytes),
            _ => {}
        }
    }

    pub fn allocate(&mut self, offset: u64, bytes: u64) {
        self.blocks.extend(blocks(offset, bytes));
    }

    pub(crate) fn check_readable(&self, mut blocks: Range<u64>) -> io::Result<()> {
        if blocks.any(|block| self.unreadable.contains(&block)) {
            Err(io::Error::from_raw_os_error(libc::EIO))
        } else {
            Ok(())
        }
    }

    /// A write that covers an unreadable block only in part fails, because Linux would have to read the rest of that
    /// block.
    pub(crate) fn prepare_overwrite(&mut self, offset: u64, bytes: u64) -> io::Result<()> {
        let complete = complete_blocks(offset, bytes);
        for block in blocks(offset, bytes).filter(|block| !complete.contains(block)) {
            self.check_readable(block..block + 1)?;
        }
        self.unreadable.retain(|block| !complete.contains(block));
        Ok(())
    }
}

/// The blocks that overlap this range.
pub fn blocks(offset: u64, bytes: u64) -> Range<u64> {
    offset / BLOCK_BYTES..(offset + bytes).div_ceil(BLOCK_BYTES)
}

fn complete_blocks(offset: u64, bytes: u64) -> Range<u64> {
    offset.div_ceil(BLOCK_BYTES)..(offset + bytes) / BLOCK_BYTES
}

/// The parts of a write, by sector, with their offsets.
pub fn sectors(offset: u64, bytes: &[u8]) -> Vec<(u64, &[u8])> {
    let mut pieces = Vec::new();
    let mut at = offset;
    let mut rest = bytes;
    while !rest.is_empty() {
        let length = ((SECTOR_BYTES - at % SECTOR_BYTES) as usize).min(rest.len());
        let (piece, next) = rest.split_at(length);
        pieces.push((at, piece));
        at += length as u64;
        rest = next;
    }
    pieces
}

pub fn apply_name(names: &mut BTreeMap<String, u64>, change: &Change) {
    match change {
        Change::Link { name, inode } => {
            names.insert(name.clone(), *inode);
        }
        Change::Unlink { name } => {
            names.remove(name);
        }
        Change::Rename { from, to, inode } => {
            if names.get(from) == Some(inode) {
                names.remove(from);
            }
            names.insert(to.clone(), *inode);
        }
        _ => {}
    }
}

pub fn power_failure() -> io::Error {
    io::Error::other("the simulated disk lost power")
}

pub fn switched_off() -> io::Error {
    io::Error::other("the simulated disk is off")
}

impl DiskState {
    pub(crate) fn next_process(&self) -> DiskState {
        DiskState {
            counters: Counters::default(),
            off: false,
            operations_left: None,
            failing_write: None,
            failing_sync: None,
            next_read_panics: false,
            ..self.clone()
        }
    }

    /// Returns whether the planned power failure happens during this operation.
    fn count_operation(&mut self) -> io::Result<bool> {
        if self.off {
            return Err(switched_off());
        }
        self.counters.operations += 1;
        match &mut self.operations_left {
            Some(0) => {
                self.off = true;
                self.fired.halts += 1;
                Ok(true)
            }
            Some(left) => {
                *left -= 1;
                Ok(false)
            }
            None => Ok(false),
        }
    }

    /// If the power fails during the change, the call fails, but the change may still survive the crash.
    pub fn change(&mut self, change: Change) -> io::Result<()> {
        let interrupted = self.count_operation()?;
        match &change {
            Change::Write { inode, offset, bytes } => {
                let inode = self.inodes.entry(*inode).or_default();
                write(&mut inode.now, *offset, bytes);
                inode.allocate(*offset, bytes.len() as u64);
            }
            Change::Extend { inode, bytes } => {
                let inode = self.inodes.entry(*inode).or_default();
                if inode.now.len() < *bytes as usize {
                    inode.now.resize(*bytes as usize, 0);
                }
                inode.allocate(0, *bytes);
            }
            Change::Hole { inode, offset, bytes } => {
                let inode = self.inodes.entry(*inode).or_default();
                punch(&mut inode.now, *offset, *bytes);
                for block in complete_blocks(*offset, *bytes) {
                    inode.blocks.remove(&block);
                }
            }
            change_of_name => apply_name(&mut self.names, change_of_name),
        }
        self.unsynced.push(change);
        if interrupted { Err(power_failure()) } else { Ok(()) }
    }

    /// A removed file takes no space, even if it is still open.
    fn used_bytes(&self) -> u64 {
        let inodes = self.names.values().filter_map(|inode| self.inodes.get(inode));
        inodes.map(|inode| inode.blocks.len() as u64 * BLOCK_BYTES).sum()
    }

    pub fn free_bytes(&self) -> u64 {
        self.capacity.map_or(UNBOUNDED_FREE_BYTES, |capacity| capacity.saturating_sub(self.used_bytes()))
    }

    pub fn check_space(&mut self, inode: u64, offset: u64, bytes: u64) -> io::Result<()> {
        let Some(capacity) = self.capacity else { return Ok(()) };
        let is_allocated = |block: &u64| self.inodes.get(&inode).is_some_and(|inode| inode.blocks.contains(block));
        let new_blocks = blocks(offset, bytes).filter(|block| !is_allocated(block)).count() as u64;
        if new_blocks > 0 && self.used_bytes() + new_blocks * BLOCK_BYTES > capacity {
            return Err(self.no_space());
        }
        Ok(())
    }

    pub fn check_name(&mut self, name: &str) -> io::Result<()> {
        if !self.names.contains_key(name) && self.free_bytes() < BLOCK_BYTES { Err(self.no_space()) } else { Ok(()) }
    }

    pub(crate) fn no_space(&mut self) -> io::Error {
        self.fired.full += 1;
        io::Error::from_raw_os_error(libc::ENOSPC)
    }

    pub(crate) fn check_write(&mut self) -> io::Result<()> {
        let result = count_down(&mut self.failing_write);
        if result.is_err() {
            self.fired.failed_writes += 1;
        }
        result
    }

    fn check_sync(&mut self) -> io::Result<()> {
        let result = count_down(&mut self.failing_sync);
        if result.is_err() {
            self.fired.failed_syncs += 1;
        }
        result
    }

    pub fn sync(&mut self, inode: u64) -> io::Result<()> {
        self.begin_sync()?;

        // The changes leave `unsynced` before the sync can fail. As on Linux, a failed sync thus forgets them, and no
        // later sync makes them durable.
        let unsynced = std::mem::take(&mut self.unsynced);
        let (of_file, others): (Vec<_>, Vec<_>) =
            unsynced.into_iter().partition(|change| change.inode() == Some(inode));
        self.unsynced = others;
        self.check_sync()?;

        let file = self.inodes.entry(inode).or_default();
        for change in &of_file {
            file.apply_durable(change);
        }
        Ok(())
    }

    /// Unlike a failed [`sync`](Self::sync), a failure here forgets no change.
    pub(crate) fn sync_names(&mut self) -> io::Result<()> {
        self.begin_sync()?;
        self.check_sync()?;
        self.durable_names = self.names.clone();
        self.unsynced.retain(|change| change.inode().is_some());
        Ok(())
    }

    fn begin_sync(&mut self) -> io::Result<()> {
        let interrupted = self.count_operation()?;
        if interrupted {
            return Err(power_failure());
        }
        self.counters.syncs += 1;
        Ok(())
    }
}

fn count_down(planned: &mut Option<PlannedError>) -> io::Result<()> {
    match planned {
        Some(PlannedError { after: 0, errno }) => {
            let error = io::Error::from_raw_os_error(*errno);
            *planned = None;
            Err(error)
        }
        Some(PlannedError { after, .. }) => {
            *after -= 1;
            Ok(())
        }
        None => Ok(()),
    }
}
