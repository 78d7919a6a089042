//! Keeps a node whose state has diverged from starting again.
//!
//! The nodes regularly compare hashes of their states. A node whose hash differs from that of the majority has
//! *diverged*, and ends. Its newest Raft snapshot may contain the wrong state too, so after a restart the node would
//! serve that state until the next comparison. Therefore the node leaves a *mark*: a file in its data directory, which
//! contains the reason, and makes every start fail.

use super::exit::{Exit, ExitError};
use super::reserve::write_mark;
use std::path::Path;

/// The name of the mark in the data directory. Elsewhere, "fenced" describes a program that has lost a lock, which is
/// unrelated.
const MARK: &str = "fenced";

/// Mark this data directory as that of a diverged node.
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

/// The message for the operator.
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
