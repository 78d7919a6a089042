//! When each object was last touched, so that the [cache](super::cache) can tell whether an answer is outdated.
//!
//! The times come from the cache's *logical clock*, a counter that rises with each invalidation and at the end of each
//! own change.
//!
//! For the changes of other clients, a node names only the touched objects. For its own writes, a client also knows the
//! ranges. So an own write outdates the attributes of its file, but of the content only the blocks that it covers.
//!
//! Memory is bounded: when too many times are stored, they are dropped, and everything counts as touched at that time.

use keelfs_base::bugs::{self, Bug};
use keelfs_fs::{Command, Ino, Object};
use keelfs_protocol::FileRange;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::Hash;

/// The unit in which own writes are tracked. It is the smallest page of common databases.
const BLOCK_BYTES: u64 = 4096;

/// What a command of this client touches.
#[derive(Clone)]
pub(crate) enum Touch {
    Object(Object),
    /// The attributes of a file, and these bytes. The file may grow.
    Write(FileRange),
}

impl Touch {
    /// For a few commands, such as the end of a session, the result depends on the state, and the list is empty. That
    /// is safe, because the node sends the invalidation for such a command to its sender too.
    pub(crate) fn of(command: &Command) -> Vec<Touch> {
        match *command {
            Command::Write { ino, offset, length } => vec![Touch::Write(FileRange { ino, offset, length })],
            // An append changes no existing bytes. It still outdates the file's attributes, and with them each cached
            // read that was cut short by the end of the file.
            Command::Append { ino, .. } => vec![Touch::Write(FileRange { ino, offset: 0, length: 0 })],
            _ => command.touched().unwrap_or_default().into_iter().map(Touch::Object).collect(),
        }
    }

    pub(crate) fn object(&self) -> Object {
        match self {
            Touch::Object(object) => object.clone(),
            Touch::Write(range) => Object::Inode(range.ino),
        }
    }
}

/// A file, and the number of one of its blocks.
type Block = (Ino, u64);

pub(crate) struct Changes {
    pub(super) now: u64,
    /// The limit for the stored times of objects and files together. The times of blocks have the same limit again.
    items_max: usize,
    /// The objects that anything but an own write has touched.
    objects: ChangeTimes<Object>,
    /// The files that own writes have changed.
    files: ChangeTimes<Ino>,
    /// The blocks that own writes have covered.
    blocks: ChangeTimes<Block>,
}

impl Changes {
    pub(super) fn new(items_max: usize) -> Changes {
        Changes {
            now: 0,
            items_max,
            objects: ChangeTimes::new(),
            files: ChangeTimes::new(),
            blocks: ChangeTimes::new(),
        }
    }

    /// If so, the cache must call [`Changes::touch_all`]. Blocks do not count here, because [`Changes::end`] limits
    /// them.
    pub(super) fn is_full(&self) -> bool {
        self.objects.last.len() + self.files.last.len() >= self.items_max
    }

    pub(super) fn touch(&mut self, objects: &[Object]) {
        self.now += 1;
        self.objects.last.extend(objects.iter().map(|object| (object.clone(), self.now)));
    }

    /// Outdate all answers so far, and forget the times of single items.
    pub(super) fn touch_all(&mut self) {
        self.now += 1;
        self.objects.change_all(self.now);
        self.files.change_all(self.now);
        self.blocks.change_all(self.now);
    }

    /// Record the start of an own change. Until [`Changes::end`], all answers about what it touches are outdated.
    pub(super) fn begin(&mut self, touches: &[Touch]) {
        for touch in touches {
            match touch {
                Touch::Object(object) => self.objects.begin(object.clone()),
                Touch::Write(range) => {
                    self.files.begin(range.ino);
                    for block in written_blocks(*range) {
                        self.blocks.begin(block);
                    }
                }
            }
        }
    }

    /// Answers that are requested from now on are valid again.
    pub(super) fn end(&mut self, touches: &[Touch]) {
        self.now += 1;
        for touch in touches {
            match touch {
                Touch::Object(object) => self.objects.end(object.clone(), self.now),
                Touch::Write(range) => {
                    self.files.end(range.ino, self.now);
                    for block in written_blocks(*range) {
                        self.blocks.end(block, self.now);
                    }
                }
            }
        }
        // Files without an own write keep their cached contents, because `is_written` checks `files` before `blocks`.
        if self.blocks.last.len() >= self.items_max {
            self.blocks.change_all(self.now);
        }
    }

    pub(super) fn are_untouched(&self, objects: &[Object], since: u64) -> bool {
        let is_written = |object: &Object| matches!(object, Object::Inode(ino) if self.files.has_changed(ino, since));
        self.are_untouched_except_by_own_writes(objects, since) && !objects.iter().any(is_written)
    }

    pub(super) fn are_untouched_except_by_own_writes(&self, objects: &[Object], since: u64) -> bool {
        // `touch_all` outdates every answer, even if its list of objects is empty.
        let has_all_changed = self.objects.all_changed_at > since;
        !has_all_changed && !objects.iter().any(|object| self.objects.has_changed(object, since))
    }

    /// As [`Changes::are_untouched`], but own changes that are still in flight do not count.
    pub(super) fn are_untouched_but_in_flight(&self, objects: &[Object], since: u64) -> bool {
        let is_written = |object: &Object| matches!(object, Object::Inode(ino) if self.files.last_change(ino) > since);
        !objects.iter().any(|object| self.objects.last_change(object) > since || is_written(object))
    }

    pub(super) fn has_write_in_flight(&self, file: Ino) -> bool {
        self.files.in_flight.contains_key(&file)
    }

    /// Whether an own write may have changed these bytes since this time.
    pub(super) fn is_written(&self, range: FileRange, since: u64) -> bool {
        if !self.files.has_changed(&range.ino, since) {
            return false;
        }
        blocks(range).any(|block| self.blocks.has_changed(&block, since))
    }
}

fn blocks(range: FileRange) -> impl Iterator<Item = Block> {
    let numbers = range.offset / BLOCK_BYTES..range.end().div_ceil(BLOCK_BYTES);
    numbers.map(move |number| (range.ino, number))
}

fn written_blocks(range: FileRange) -> impl Iterator<Item = Block> {
    blocks(range).take(if bugs::is_enabled(Bug::WrittenBlockKept) { 1 } else { usize::MAX })
}

struct ChangeTimes<T> {
    /// When the times of single items were last dropped. Every item counts as changed at that time.
    all_changed_at: u64,
    last: HashMap<T, u64>,
    /// How many own changes of each item are in flight.
    in_flight: HashMap<T, usize>,
}

impl<T: Clone + Eq + Hash> ChangeTimes<T> {
    fn new() -> ChangeTimes<T> {
        ChangeTimes { all_changed_at: 0, last: HashMap::default(), in_flight: HashMap::default() }
    }

    fn has_changed(&self, item: &T, since: u64) -> bool {
        self.last_change(item) > since || self.in_flight.contains_key(item)
    }

    fn last_change(&self, item: &T) -> u64 {
        self.last.get(item).copied().unwrap_or(self.all_changed_at)
    }

    fn change_all(&mut self, now: u64) {
        self.last.clear();
        self.all_changed_at = now;
    }

    fn begin(&mut self, item: T) {
        *self.in_flight.entry(item).or_default() += 1;
    }

    fn end(&mut self, item: T, now: u64) {
        if let Entry::Occupied(mut count) = self.in_flight.entry(item.clone()) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        self.last.insert(item, now);
    }
}
