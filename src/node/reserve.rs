//! The disk space that a data directory holds in reserve, and the marks that may need that space.
//!
//! A *mark* is a file whose existence makes every start fail. The node must be able to write a mark on a full disk too.
//! The same holds for the file `incarnation`, which each start rewrites. So the node keeps the *reserve*, a file that
//! it deletes to make room. A background task creates the reserve again as soon as there is space.

use keelfs_log::is_full;
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::Path;

const RESERVE: &str = "reserve";
/// Deleting the reserve must make room for a new file, and XFS creates a file only if there is space for the worst case
/// (`XFS_CREATE_SPACE_RES`), about 200 KiB.
const RESERVE_BYTES: u64 = 1 << 20;
/// How often a write is tried on a full disk. One retry is not enough, because the background task may take the freed
/// space for a new reserve before the retry.
const TRIES: usize = 4;

/// Create the reserve, unless it is complete. A failure is only logged, because a later call tries again.
pub(super) fn fill_reserve(data: &Path) {
    let reserve = data.join(RESERVE);
    if has_reserve(data) {
        return;
    }
    keelfs_base::telemetry::stalls::before_disk();
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(&reserve);
    let filled = file.and_then(|mut file| {
        file.write_all(&vec![0xff; RESERVE_BYTES as usize])?;
        file.sync_all()
    });
    match filled {
        Err(e) if is_full(&e) => tracing::debug!("no space for {} yet", reserve.display()),
        Err(e) => tracing::warn!("cannot create {}: {e}", reserve.display()),
        Ok(()) => {}
    }
}

pub(super) fn has_reserve(data: &Path) -> bool {
    data.join(RESERVE).metadata().is_ok_and(|metadata| metadata.len() >= RESERVE_BYTES)
}

/// Create the mark `name`, with the reason `why` as its content. A failure to write is only logged, because the node
/// ends in any case.
pub(super) fn write_mark(data: &Path, name: &str, why: &str) {
    let path = data.join(name);
    let write = || {
        let mut file = std::fs::File::create(&path)?;
        // The name alone makes a start fail, so it is made durable first, in case the content cannot be written.
        keelfs_base::durable::sync_name(&path)?;
        file.write_all(why.as_bytes())?;
        file.sync_all()
    };
    if let Err(e) = with_reserve(data, write) {
        tracing::error!("cannot write {}, so the next start will not be refused: {e}", path.display());
    }
}

/// Fails if there is no reserve.
pub(super) fn release_reserve(data: &Path) -> std::io::Result<()> {
    std::fs::remove_file(data.join(RESERVE))?;
    keelfs_base::durable::sync_name(&data.join(RESERVE))
}

fn with_reserve(data: &Path, mut write: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    for _ in 1..TRIES {
        match write() {
            // A failure does not end the tries, because the background task may create a new reserve meanwhile.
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
