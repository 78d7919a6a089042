//! Contents that programs pass in parts, for a compare-and-swap that does not fit into one attribute.
//!
//! Decision: the parts stay in the memory of the mount. So a program needs no file beside the one that it changes, and
//! leaves nothing behind if it is killed.
//!
//! A content may be dropped at any time: if its program is silent, or the memory is used up. The program then gets
//! `EBUSY`, and starts again as after any other conflict.

use bytes::Bytes;
use fuser::Errno;
use keelfs_base::limits::{STAGED_BYTES_MAX, STAGED_CONTENT_BYTES_MAX, XATTR_VALUE_BYTES_MAX};
use keelfs_fs::Ino;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// How long a content is kept after its latest part.
const IDLE_TIME: Duration = Duration::from_secs(30);

/// The kernel does not say through which descriptor an attribute is set, so the program chooses an id.
#[derive(PartialEq, Eq, Hash)]
pub struct ContentKey {
    pub ino: Ino,
    pub uid: u32,
    pub id: Vec<u8>,
}

struct Content {
    bytes: Vec<u8>,
    last_part: Instant,
}

#[derive(Default)]
pub struct Staged {
    contents: Mutex<HashMap<ContentKey, Content>>,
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

    /// Add a part at the end of a content. The offset 0 begins a new content. An error drops the content.
    pub fn add(&self, key: ContentKey, offset: u64, part: &[u8]) -> Result<(), Errno> {
        let mut contents = self.contents.lock();
        let earlier = contents.remove(&key);
        let mut bytes = if offset == 0 { Vec::new() } else { of_length(earlier, offset)? };
        let length = bytes.len() + part.len();
        if length > STAGED_CONTENT_BYTES_MAX {
            return Err(Errno::EFBIG);
        }
        let used: usize = contents.values().map(|other| memory_bytes(other.bytes.len())).sum();
        if used + memory_bytes(length) > STAGED_BYTES_MAX {
            return Err(Errno::EBUSY);
        }
        bytes.extend_from_slice(part);
        contents.insert(key, Content { bytes, last_part: Instant::now() });
        Ok(())
    }

    /// Remove a content, which must have this length.
    pub fn take(&self, key: &ContentKey, length: u64) -> Result<Bytes, Errno> {
        of_length(self.contents.lock().remove(key), length).map(Bytes::from)
    }

    fn drop_idle(&self, now: Instant) {
        self.contents.lock().retain(|_, content| now.saturating_duration_since(content.last_part) < IDLE_TIME);
    }
}

fn of_length(content: Option<Content>, length: u64) -> Result<Vec<u8>, Errno> {
    let bytes = content.ok_or(Errno::EBUSY)?.bytes;
    if bytes.len() as u64 == length { Ok(bytes) } else { Err(Errno::EINVAL) }
}

/// The id may be as long as an attribute. This also limits the number of contents.
fn memory_bytes(length: usize) -> usize {
    length + XATTR_VALUE_BYTES_MAX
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
        assert_eq!(staged.take(&key(2), 3), Err(Errno::EBUSY));
        assert_eq!(staged.take(&key(1), 3), Ok("abc".into()));
        assert_eq!(staged.take(&key(1), 3), Err(Errno::EBUSY));
    }

    #[test]
    fn a_content_with_a_missing_part_is_dropped() {
        let staged = Staged::default();
        assert_eq!(staged.add(key(1), 0, b"ab"), Ok(()));
        assert_eq!(staged.add(key(1), 3, b"d"), Err(Errno::EINVAL));
        assert_eq!(staged.take(&key(1), 2), Err(Errno::EBUSY));
        assert_eq!(staged.add(key(1), 0, b"ab"), Ok(()));
        assert_eq!(staged.take(&key(1), 3), Err(Errno::EINVAL));
    }

    #[test]
    fn memory_is_limited_and_abandoned_contents_return_it() {
        let (staged, largest) = (Staged::default(), vec![0; STAGED_CONTENT_BYTES_MAX]);
        let added: Vec<_> = (0..4).map(|uid| staged.add(key(uid), 0, &largest)).collect();
        assert_eq!(added, [Ok(()), Ok(()), Ok(()), Err(Errno::EBUSY)]);
        staged.drop_idle(Instant::now() + IDLE_TIME);
        assert_eq!(staged.add(key(3), 0, &largest), Ok(()));
        assert_eq!(staged.add(key(3), largest.len() as u64, b"x"), Err(Errno::EFBIG));
    }
}
