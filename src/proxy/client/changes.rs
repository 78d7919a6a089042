//! What has changed since an answer was asked for. Time is counted in changes, not read from a clock.
//!
//! A node names only the objects that other clients have touched. Of its own writes, a client also knows the ranges. So
//! such a write outdates the attributes of its file, but of the content only the blocks that it covers.

use keelfs_base::bugs::{self, Bug};
use keelfs_fs::{Command, Ino, Object};
use keelfs_protocol::FileRange;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::Hash;

/// The smallest page of common databases.
const BLOCK_BYTES: u64 = 4096;

/// What a command of this client touches.
#[derive(Clone)]
pub(crate) enum Touch {
    Object(Object),
    /// The attributes of a file, and these bytes. The file may grow.
    Write(FileRange),
}

impl Touch {
    /// Empty also if only a node can tell.
    pub(crate) fn of(command: &Command) -> Vec<Touch> {
        match *command {
            Command::Write { ino, offset, length } => vec![Touch::Write(FileRange { ino, offset, length })],
            // An append changes no byte that the file has had.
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

pub(super) struct Changes {
    pub(super) now: u64,
    /// The most objects, and the most blocks, that are remembered.
    items_max: usize,
    objects: ChangeTimes<Object>,
    /// The files that own writes have changed, and the blocks that they have covered.
    files: ChangeTimes<Ino>,
    blocks: ChangeTimes<(Ino, u64)>,
}

impl Changes {
    pub(super) fn new(items_max: usize) -> Changes {
        Changes { now: 0, items_max, objects: ChangeTimes::new(), files: ChangeTimes::new(), blocks: ChangeTimes::new() }
    }

    /// Whether [`Changes::touch_all`] must make room.
    pub(super) fn is_full(&self) -> bool {
        self.objects.last.len() + self.files.last.len() >= self.items_max
    }

    pub(super) fn touch(&mut self, objects: &[Object]) {
        self.now += 1;
        self.objects.last.extend(objects.iter().map(|object| (object.clone(), self.now)));
    }

    pub(super) fn touch_all(&mut self) {
        self.now += 1;
        self.objects.change_all(self.now);
        self.files.change_all(self.now);
        self.blocks.change_all(self.now);
    }

    /// An own change begins. What it touches counts as changed at any time until [`Changes::end`].
    pub(super) fn begin(&mut self, touches: &[Touch]) {
        for touch in touches {
            match touch {
                Touch::Object(object) => self.objects.begin(object.clone()),
                Touch::Write(range) => {
                    self.files.begin(range.ino);
                    written_blocks(*range).for_each(|block| self.blocks.begin(block));
                }
            }
        }
    }

    pub(super) fn end(&mut self, touches: &[Touch]) {
        self.now += 1;
        for touch in touches {
            match touch {
                Touch::Object(object) => self.objects.end(object.clone(), self.now),
                Touch::Write(range) => {
                    self.files.end(range.ino, self.now);
                    written_blocks(*range).for_each(|block| self.blocks.end(block, self.now));
                }
            }
        }
        // This outdates only the contents of the files that were written.
        if self.blocks.last.len() >= self.items_max {
            self.blocks.change_all(self.now);
        }
    }

    /// Whether nothing has touched these objects since this time.
    pub(super) fn are_untouched(&self, objects: &[Object], since: u64) -> bool {
        let is_written = |object: &Object| matches!(object, Object::Inode(ino) if self.files.has_changed(ino, since));
        self.are_at_most_written(objects, since) && !objects.iter().any(is_written)
    }

    /// Whether nothing but own writes has touched these objects since this time.
    pub(super) fn are_at_most_written(&self, objects: &[Object], since: u64) -> bool {
        since >= self.objects.all && !objects.iter().any(|object| self.objects.has_changed(object, since))
    }

    pub(super) fn has_write_in_flight(&self, file: Ino) -> bool {
        self.files.in_flight.contains_key(&file)
    }

    /// Whether an own write may have changed these bytes since this time.
    pub(super) fn is_written(&self, range: FileRange, since: u64) -> bool {
        self.files.has_changed(&range.ino, since) && blocks(range).any(|block| self.blocks.has_changed(&block, since))
    }
}

fn blocks(range: FileRange) -> impl Iterator<Item = (Ino, u64)> {
    (range.offset / BLOCK_BYTES..range.end().div_ceil(BLOCK_BYTES)).map(move |number| (range.ino, number))
}

fn written_blocks(range: FileRange) -> impl Iterator<Item = (Ino, u64)> {
    blocks(range).take(if bugs::is_enabled(Bug::WrittenBlockKept) { 1 } else { usize::MAX })
}

/// When things of one kind have last changed.
struct ChangeTimes<T> {
    /// At this time, all of them count as changed.
    all: u64,
    last: HashMap<T, u64>,
    /// How many own changes of each are in flight.
    in_flight: HashMap<T, usize>,
}

impl<T: Clone + Eq + Hash> ChangeTimes<T> {
    fn new() -> ChangeTimes<T> {
        ChangeTimes { all: 0, last: HashMap::default(), in_flight: HashMap::default() }
    }

    fn has_changed(&self, item: &T, since: u64) -> bool {
        *self.last.get(item).unwrap_or(&self.all) > since || self.in_flight.contains_key(item)
    }

    fn change_all(&mut self, now: u64) {
        self.last.clear();
        self.all = now;
    }

    fn begin(&mut self, item: T) {
        *self.in_flight.entry(item).or_default() += 1;
    }

    fn end(&mut self, item: T, now: u64) {
        if let Entry::Occupied(mut changes) = self.in_flight.entry(item.clone()) {
            *changes.get_mut() -= 1;
            if *changes.get() == 0 {
                changes.remove();
            }
        }
        self.last.insert(item, now);
    }
}
