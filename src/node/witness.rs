//! A file in the data directory says that its node is a witness. Commands can then tell this without the cluster, and
//! without an intact log.

use std::io;
use std::path::Path;

const FILE: &str = "witness";

pub fn is_marked(data: &Path) -> bool {
    data.join(FILE).exists()
}

pub(super) fn mark(data: &Path) -> io::Result<()> {
    crate::durable::replace(&data.join(FILE), b"", 0o600)
}
