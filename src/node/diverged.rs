//! Keeps a node whose state has diverged from starting again, by a [mark](super::reserve).
//!
//! The node's newest Raft snapshot may contain the wrong state too, so after a restart the node would serve that state
//! until the next comparison.

use super::exit::{Exit, ExitError};
use super::reserve::write_mark;
use std::path::Path;

/// The name of the mark. It has nothing to do with fenced programs.
const MARK: &str = "fenced";

pub(super) fn mark(data: &Path, why: &str) {
    write_mark(data, MARK, why);
}

/// Fails if this data directory has the mark.
pub(super) fn check(data: &Path) -> Result<(), ExitError> {
    let file = data.join(MARK);
    let why = match std::fs::read(&file) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(e) => return Err(ExitError::failed(format!("cannot read {}: {e}", file.display()))),
    };
    Err(ExitError::new(Exit::Damaged, message(data, &why)))
}

pub(super) fn message(data: &Path, why: &str) -> String {
    format!(
        "{why}. Keep {} for an analysis; while the file {MARK} is in it, \
         no node starts from it",
        data.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marked_directory_is_refused_with_the_reason() {
        let data = tempfile::tempdir().unwrap();
        check(data.path()).unwrap();
        mark(data.path(), "it has diverged at entry 7");
        let refused = check(data.path()).unwrap_err();
        assert_eq!(refused.exit, Exit::Damaged);
        assert!(refused.message.contains("entry 7") && refused.message.contains("for an analysis"), "{refused}");
    }
}
