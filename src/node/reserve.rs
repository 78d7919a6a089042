//! The disk space that a data directory holds in reserve, and the marks that may need that space.
//!
//! A node that has diverged, or whose cluster was replaced, leaves a *mark*: a file that refuses the next start. The
//! mark must be written on a full disk too, and so must the number of each start. So the node keeps a file that it can
//! delete to make room.

use crate::log::is_full;
use std::io::{self, Write};
use std::path::Path;

/// A file whose space is for marks, and for the next start, on a full disk.
pub(super) const RESERVE: &str = "reserve";
/// How often writing the mark is tried on a full disk. The released reserve can be filled again before the mark is
/// written.
const TRIES: usize = 4;

/// Create a file that refuses the next start. It is written in place, because an empty file refuses the start too. A
/// failure is only logged, because the node ends in any case.
pub(super) fn write_mark(data: &Path, name: &str, why: &str) {
    let path = data.join(name);
    let write = || {
        let mut file = std::fs::File::create(&path)?;
        crate::durable::sync_name(&path)?;
        file.write_all(why.as_bytes())?;
        file.sync_all()
    };
    if let Err(e) = with_reserve(data, write) {
        tracing::error!("cannot write {}, so the next start will not be refused: {e}", path.display());
    }
}

/// Release the disk space that this data directory holds in reserve. Fails if there is none.
pub(super) fn release_reserve(data: &Path) -> std::io::Result<()> {
    std::fs::remove_file(data.join(RESERVE))?;
    crate::durable::sync_name(&data.join(RESERVE))
}

/// Write, and release the reserve if the disk is full.
fn with_reserve(data: &Path, mut write: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    for _ in 1..TRIES {
        match write() {
            // The release fails while the reserve is being filled again; the next try may find the reserve.
            Err(e) if is_full(&e) => _ = release_reserve(data),
            done => return done,
        }
    }
    write()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn on_a_full_disk_the_reserve_makes_space_for_the_mark() {
        let data = tempfile::tempdir().unwrap();
        let reserve = data.path().join("reserve");
        let full = || io::Error::from_raw_os_error(libc::ENOSPC);
        // The reserve is filled again before the mark is written.
        let mut refills = 3;
        let write = || {
            let found = reserve.exists();
            if refills > 0 {
                refills -= 1;
                std::fs::write(&reserve, "blocks").unwrap();
                return Err(full());
            }
            if found { Err(full()) } else { Ok(()) }
        };
        with_reserve(data.path(), write).unwrap();
        assert!(!reserve.exists());
        let mut tried = 0;
        let never = || {
            tried += 1;
            Err(full())
        };
        assert!(is_full(&with_reserve(data.path(), never).unwrap_err()));
        assert_eq!(tried, TRIES);
    }
}
