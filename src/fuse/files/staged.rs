//! Contents that programs pass in parts (`user.keelfs.stage`), for a compare-and-swap that does not fit into one
//! attribute (`user.keelfs.cas-staged`).
//!
//! Decision: the parts stay in the memory of the mount. So a program needs no file beside the one that it changes, and
//! leaves nothing behind if it is killed.
//!
//! The mount drops an unfinished content if it is idle, or if its next part does not fit into the memory. The program
//! then gets `EBUSY`, and starts again as after a failed compare-and-swap.

use bytes::Bytes;
use fuser::Errno;
use keelfs_base::limits::{STAGED_BYTES_MAX, STAGED_CONTENT_BYTES_MAX, XATTR_VALUE_BYTES_MAX};
use keelfs_fs::Ino;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const IDLE_TIME: Duration = Duration::from_secs(30);

/// Several programs of one user may stage contents for one file, and the kernel does not say through which descriptor
/// an attribute is set. So each program chooses an id.
#[derive(PartialEq, Eq, Hash)]
pub struct ContentKey {
    pub ino: Ino,
    pub uid: u32,
    pub id: Vec<u8>,
}

struct Content {
    bytes: Vec<u8>,
    last_part: Instant,
    memory: OwnedSemaphorePermit,
}

pub struct Staged {
    contents: Mutex<HashMap<ContentKey, Content>>,
    /// One permit for each byte that the contents may use.
    memory: Arc<Semaphore>,
}

impl Default for Staged {
    fn default() -> Staged {
        Staged { contents: Mutex::default(), memory: Arc::new(Semaphore::new(STAGED_BYTES_MAX)) }
    }
}

impl Staged {
    pub fn start(runtime: &Handle) -> Arc<Staged> {
        let staged = Arc::<Staged>::default();
        let weak = Arc::downgrade(&staged);
        runtime.spawn(async move {
            loop {
                tokio::time::sleep(IDLE_TIME).await;
                let Some(staged) = weak.upgrade() else { return };
                staged.drop_idle(Instant::now());
            }
        });
        staged
    }

    /// `offset` must be the length of the content so far, or 0 to begin a new content. An error drops the content.
    pub fn add(&self, key: ContentKey, offset: u64, part: &[u8]) -> Result<(), Errno> {
        let now = Instant::now();
        let earlier = self.contents.lock().remove(&key);
        let mut content = if offset == 0 {
            // Make the memory of an abandoned content available first.
            drop(earlier);
            // The key's id takes memory too, up to the size of an attribute. Reserving this much also limits the number
            // of contents.
            Content { bytes: Vec::new(), last_part: now, memory: self.reserve(XATTR_VALUE_BYTES_MAX)? }
        } else {
            expect_length(earlier, offset)?
        };
        if content.bytes.len() + part.len() > STAGED_CONTENT_BYTES_MAX {
            return Err(Errno::EFBIG);
        }
        content.memory.merge(self.reserve(part.len())?);
        content.bytes.extend_from_slice(part);
        content.last_part = now;
        self.contents.lock().insert(key, content);
        Ok(())
    }

    /// The bytes count against the limit of memory until the returned permit is dropped.
    pub fn take(&self, key: &ContentKey, length: u64) -> Result<(Bytes, OwnedSemaphorePermit), Errno> {
        let Content { bytes, memory, .. } = expect_length(self.contents.lock().remove(key), length)?;
        Ok((bytes.into(), memory))
    }

    fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Errno> {
        if self.memory.available_permits() < bytes {
            self.drop_idle(Instant::now());
        }
        self.memory.clone().try_acquire_many_owned(bytes as u32).or(Err(Errno::EBUSY))
    }

    fn drop_idle(&self, now: Instant) {
        self.contents.lock().retain(|_, content| now.saturating_duration_since(content.last_part) < IDLE_TIME);
    }
}

fn expect_length(content: Option<Content>, length: u64) -> Result<Content, Errno> {
    let content = content.ok_or(Errno::EBUSY)?;
    if content.bytes.len() as u64 == length { Ok(content) } else { Err(Errno::EINVAL) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(uid: u32) -> ContentKey {
        ContentKey { ino: Ino(2), uid, id: b"id".into() }
    }

    #[test]
    fn a_content_is_taken_whole_and_once_by_its_own_user() {
        let staged = Staged::default();
        assert_eq!(staged.add(key(1), 0, b"abandoned"), Ok(()));
        assert_eq!(staged.add(key(1), 0, b"ab"), Ok(()));
        assert_eq!(staged.add(key(2), 2, b"xx"), Err(Errno::EBUSY));
        assert_eq!(staged.add(key(1), 2, b"c"), Ok(()));
        assert_eq!(staged.take(&key(2), 3).err(), Some(Errno::EBUSY));
        assert_eq!(staged.take(&key(1), 3).unwrap().0, "abc");
        assert_eq!(staged.take(&key(1), 3).err(), Some(Errno::EBUSY));
    }

    #[test]
    fn a_content_with_a_missing_part_is_dropped() {
        let staged = Staged::default();
        assert_eq!(staged.add(key(1), 0, b"ab"), Ok(()));
        assert_eq!(staged.add(key(1), 3, b"d"), Err(Errno::EINVAL));
        assert_eq!(staged.take(&key(1), 2).err(), Some(Errno::EBUSY));
        assert_eq!(staged.add(key(1), 0, b"ab"), Ok(()));
        assert_eq!(staged.take(&key(1), 3).err(), Some(Errno::EINVAL));
    }

    #[test]
    fn memory_is_limited_and_abandoned_contents_return_it() {
        let (staged, largest) = (Staged::default(), vec![0; STAGED_CONTENT_BYTES_MAX]);
        let added: Vec<_> = (0..4).map(|uid| staged.add(key(uid), 0, &largest)).collect();
        assert_eq!(added, [Ok(()), Ok(()), Ok(()), Err(Errno::EBUSY)]);
        let _in_swap = staged.take(&key(0), largest.len() as u64).unwrap();
        assert_eq!(staged.add(key(3), 0, &largest), Err(Errno::EBUSY));
        staged.drop_idle(Instant::now() + IDLE_TIME);
        assert_eq!(staged.add(key(3), 0, &largest), Ok(()));
        assert_eq!(staged.add(key(3), largest.len() as u64, b"x"), Err(Errno::EFBIG));
    }
}
