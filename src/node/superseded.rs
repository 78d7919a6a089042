//! Keeps a node from starting again after it has learnt that its cluster was replaced.
//!
//! `keelfs recover` makes a new cluster from one node after the majority was lost. If the lost nodes return after all,
//! a majority of them could serve the outdated tree whenever the new cluster is out of reach. So an old node that has
//! once met the new cluster ends, and leaves a [mark](super::reserve).

use super::exit::{Exit, ExitError};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

const SUPERSEDED: &str = "superseded";

/// Mark this data directory, and return the error with which the node ends.
pub(super) fn mark(data: &Path, why: &str) -> ExitError {
    super::reserve::write_mark(data, SUPERSEDED, why);
    error(data, why)
}

/// Fails if this data directory has the mark, or if an error hides whether it has.
pub(super) fn check(data: &Path) -> Result<(), ExitError> {
    match fs::read(data.join(SUPERSEDED)) {
        Ok(why) => Err(error(data, &String::from_utf8_lossy(&why))),
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
        Err(e) => Err(ExitError::setup(format!("cannot read {}: {e}", data.join(SUPERSEDED).display()))),
    }
}

/// Remove the mark, because the node begins a cluster of its own.
pub(super) fn remove(data: &Path) -> io::Result<()> {
    match fs::remove_file(data.join(SUPERSEDED)) {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn error(data: &Path, why: &str) -> ExitError {
    let message = format!("{why}. This node must not serve any more; its data stays in {}", data.display());
    ExitError::new(Exit::Damaged, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn on_a_full_disk_the_reserve_is_released_for_the_mark() {
        let data = tempfile::tempdir().unwrap();
        let reserve = data.path().join("reserve");
        // The mark links to the reserve, and the reserve to /dev/full. So writing the mark fails for lack of space,
        // until the reserve is deleted.
        std::os::unix::fs::symlink("/dev/full", &reserve).unwrap();
        std::os::unix::fs::symlink(&reserve, data.path().join(SUPERSEDED)).unwrap();
        mark(data.path(), "replaced");
        assert!(!reserve.is_symlink() && check(data.path()).unwrap_err().message.starts_with("replaced"));
    }
}
