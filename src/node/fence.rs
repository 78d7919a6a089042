//! The mark that keeps a node whose state has diverged from starting again.
//!
//! The wrong state may be in the node's newest snapshot. Without the mark, the node would serve it after a start, until
//! the next comparison of the replicas.

use super::exit::{Exit, ExitError};
use crate::log::is_full;
use std::io::{self, Write};
use std::path::Path;

const FENCED: &str = "fenced";
/// A file whose space is for marks, and for the next start, on a full disk.
pub(super) const RESERVE: &str = "reserve";
/// How often writing the mark is tried on a full disk. The released reserve can be filled again before the mark is
/// written.
const TRIES: usize = 4;

/// Mark this data directory as fenced.
pub(super) fn mark(data: &Path, why: &str) {
    write_mark(data, FENCED, why);
}

/// Create a file that refuses the next start. It is written in place, because an empty one does that too. A failure is
/// only logged, because the node ends in any case.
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

/// Fails if this data directory is fenced.
pub(super) fn check(data: &Path) -> Result<(), ExitError> {
    let file = data.join(FENCED);
    let why = match std::fs::read(&file) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(e) => return Err(ExitError::failed(format!("cannot read {}: {e}", file.display()))),
    };
    Err(ExitError::new(Exit::Damaged, fenced_message(data, &why)))
}

/// The message for the operator.
pub(super) fn fenced_message(data: &Path, why: &str) -> String {
    format!(
        "{why}. Keep {} for an analysis; while the file {FENCED} is in it, \
         no node starts from it",
        data.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fenced_directory_is_refused_with_the_reason() {
        let data = tempfile::tempdir().unwrap();
        check(data.path()).unwrap();
        mark(data.path(), "it has diverged at entry 7");
        let refused = check(data.path()).unwrap_err();
        assert_eq!(refused.exit, Exit::Damaged);
        assert!(refused.message.contains("entry 7") && refused.message.contains("for an analysis"), "{refused}");
    }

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
