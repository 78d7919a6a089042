//! Lists for people: which clients are connected, and which locks they hold or wait for.
//!
//! Each answer is one page, and is bounded in size and in work, whatever the tree looks like. The state may change
//! between two pages.

use crate::state::State;
use crate::state::locks::InodeLocks;
use crate::state::records::Session;
use crate::{Answer, Ino, LockEntry, LockStatus, LockedFile, Name, Refusal, SessionEntry, SessionId};
use bytes::Bytes;
use keelfs_base::limits::{
    LOCK_ANSWER_ENTRIES_MAX, LOCK_ANSWER_PATH_BYTES_MAX, LOCK_ANSWER_STEPS_MAX, SESSION_ANSWER_ENTRIES_MAX,
    SESSION_FILES_COUNTED_MAX, SYMLINK_BYTES_MAX,
};

/// The most paths of one file in an answer.
const PATHS_MAX: usize = 4;
/// The most names of one file that are examined.
const NAMES_MAX: usize = 100;
/// Programs cannot use longer paths either (`PATH_MAX`).
const PATH_BYTES_MAX: usize = SYMLINK_BYTES_MAX;
/// Each name takes at least two bytes with its slash, so a path with more names would be too long.
const LEVELS_MAX: usize = PATH_BYTES_MAX / 2;

/// How much an answer contains so far, and how much work it took.
#[derive(Default)]
struct Tally {
    locks: usize,
    path_bytes: usize,
    /// The work: one step for each examined inode, and one for each name on its paths.
    steps: usize,
}

impl Tally {
    fn is_full(&self, limit: usize) -> bool {
        let Tally { locks, path_bytes, steps } = *self;
        locks >= limit || path_bytes >= LOCK_ANSWER_PATH_BYTES_MAX || steps >= LOCK_ANSWER_STEPS_MAX
    }
}

enum Place {
    Outside,
    /// `paths` is empty if none of the inode's paths can be shown.
    Within {
        paths: Vec<Bytes>,
    },
}

/// A walk from one name of an inode towards the root.
struct Walk {
    /// The names that were passed, the lowest first.
    names: Vec<Name>,
    passes_directory: bool,
    reaches_root: bool,
}

impl State {
    pub(super) fn list_sessions(&self, after: SessionId, limit: u32) -> Vec<SessionEntry> {
        let limit = (limit as usize).min(SESSION_ANSWER_ENTRIES_MAX);
        let Some(first) = after.0.checked_add(1) else { return Vec::new() };
        let sessions = self.sessions.range(SessionId(first)..).take(limit);
        sessions.map(|(id, session)| self.session_entry(*id, session)).collect()
    }

    fn session_entry(&self, id: SessionId, session: &Session) -> SessionEntry {
        let own_keys = (id, Ino(0))..=(id, Ino(u64::MAX));
        SessionEntry {
            session: id,
            label: session.label.to_string(),
            idle_ns: self.cluster.0.saturating_sub(session.last_seen.0),
            locked: count(self.locks.inodes_of(id)),
            ephemeral: count(self.derived.ephemerals.range(own_keys.clone())),
            nameless: count(self.holds.range(own_keys)),
        }
    }

    pub(super) fn list_locks(&self, under: Ino, after: Ino, limit: u32) -> Result<Answer, Refusal> {
        self.inode(under)?;
        // With a limit of 0, a page would be full after the first examined inode, even if it had found no lock.
        let limit = (limit as usize).clamp(1, LOCK_ANSWER_ENTRIES_MAX);
        let mut files = Vec::new();
        let mut tally = Tally::default();
        let Some(first) = after.0.checked_add(1) else { return Ok(Answer::Locks { files, next: None }) };
        for (ino, locks) in self.locks.from(Ino(first)) {
            tally.steps = tally.steps.saturating_add(1);
            // An inode whose locks were all released keeps an item here, for its last fencing token.
            if !locks.held().is_empty() || !locks.waiting().is_empty() {
                files.extend(self.locked_file(ino, locks, under, &mut tally));
            }
            if tally.is_full(limit) {
                return Ok(Answer::Locks { files, next: Some(ino) });
            }
        }
        Ok(Answer::Locks { files, next: None })
    }

    /// `None` if the inode is not within `under`.
    fn locked_file(&self, ino: Ino, locks: &InodeLocks, under: Ino, tally: &mut Tally) -> Option<LockedFile> {
        let Place::Within { paths } = self.locate(ino, under, tally) else { return None };

        let held = locks
            .held()
            .iter()
            .map(|held| LockEntry { lock: held.lock, standing: LockStatus::Held { generation: held.generation } });
        let waiting = locks.waiting().iter().map(|lock| LockEntry { lock: *lock, standing: LockStatus::Waiting });
        let entries: Vec<LockEntry> = held.chain(waiting).collect();
        tally.locks = tally.locks.saturating_add(entries.len());
        tally.path_bytes = paths.iter().fold(tally.path_bytes, |sum, path| sum.saturating_add(path.len()));

        let inode = self.inode(ino).ok()?;
        let names = if inode.is_directory() { u32::from(inode.is_linked()) } else { inode.nlink };
        Some(LockedFile { ino, paths, names, locks: entries })
    }

    /// Every inode is within itself and within the root, even without a name. To bound the work, only the first
    /// [`NAMES_MAX`] names of a file count.
    fn locate(&self, ino: Ino, under: Ino, tally: &mut Tally) -> Place {
        let is_always_within = ino == under || under == Ino::ROOT;
        if ino == Ino::ROOT {
            return if is_always_within {
                Place::Within { paths: vec![Bytes::from_static(b"/")] }
            } else {
                Place::Outside
            };
        }

        let mut is_within = is_always_within;
        let mut paths = Vec::new();
        for (parent, name) in self.links_of(ino).take(NAMES_MAX) {
            let walk = self.walk_up(parent, name, under);
            tally.steps = tally.steps.saturating_add(walk.names.len());
            let is_name_within = is_always_within || walk.passes_directory;
            if !is_name_within {
                continue;
            }
            is_within = true;

            let path = walk.names.iter().rev().flat_map(|name| [b"/", name.as_bytes()].concat()).collect::<Bytes>();
            let is_usable = walk.reaches_root && path.len() <= PATH_BYTES_MAX;
            if is_usable && paths.len() < PATHS_MAX {
                paths.push(path);
            }
        }
        if is_within { Place::Within { paths } } else { Place::Outside }
    }

    fn walk_up(&self, parent: Ino, name: Name, directory: Ino) -> Walk {
        let mut names = vec![name];
        let mut at = parent;
        let mut passes_directory = at == directory;
        while at != Ino::ROOT && names.len() < LEVELS_MAX {
            let Some((above, directory_name)) = self.links_of(at).next() else { break };
            names.push(directory_name);
            at = above;
            passes_directory |= at == directory;
        }
        Walk { names, passes_directory, reaches_root: at == Ino::ROOT }
    }
}

fn count(files: impl Iterator) -> u32 {
    u32::try_from(files.take(SESSION_FILES_COUNTED_MAX).count()).unwrap_or(u32::MAX)
}
