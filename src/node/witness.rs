//! An empty file in the data directory says that its node is a witness. Subcommands can then recognise a witness
//! without asking the cluster, and even if the log is damaged.

use std::io;
use std::path::Path;

const FILE: &str = "witness";

pub fn is_marked(data: &Path) -> bool {
    data.join(FILE).exists()
}

pub(super) fn mark(data: &Path) -> io::Result<()> {
    keelfs_base::durable::replace(&data.join(FILE), b"", 0o600)
}
