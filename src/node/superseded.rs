//! The mark that keeps a node from starting again after it has met the cluster that replaces its own.
//!
//! Without it, a majority of the old nodes would serve the old files again whenever the new cluster is out of reach.

use super::exit::{Exit, ExitError};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;

const SUPERSEDED: &str = "superseded";

/// Mark this data directory, and return the error with which the node ends.
pub(super) fn mark(data: &Path, why: &str) -> ExitError {
    let file = data.join(SUPERSEDED);
    let written =
        File::create(&file).and_then(|mut mark| mark.write_all(why.as_bytes()).and_then(|()| mark.sync_all()));
    if let Err(e) = written.and_then(|()| File::open(data)?.sync_all()) {
        tracing::error!("cannot write {}, so the next start will not be refused: {e}", file.display());
    }
    error(data, why)
}

/// Fails if this data directory has the mark, also if it cannot be read.
pub(super) fn check(data: &Path) -> Result<(), ExitError> {
    match fs::read(data.join(SUPERSEDED)) {
        Ok(why) => Err(error(data, &String::from_utf8_lossy(&why))),
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
        Err(e) => Err(ExitError::setup(format!("cannot read {}: {e}", data.join(SUPERSEDED).display()))),
    }
}

/// The node begins a cluster of its own.
pub(super) fn remove(data: &Path) -> io::Result<()> {
    fs::remove_file(data.join(SUPERSEDED)).or_else(|e| if e.kind() == ErrorKind::NotFound { Ok(()) } else { Err(e) })
}

fn error(data: &Path, why: &str) -> ExitError {
    let message = format!(
        "{why}. This node must not serve any more; its data stays in {}. Move that away, and add this machine to the new cluster \
         with `keelfs join`",
        data.display()
    );
    ExitError::new(Exit::Damaged, message)
}
